package replica

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The state with which a lineage begins (rules J9 and J10). It is written while no node uses the store. Writing it
// again gives the same result, so an interrupted attempt is simply repeated.

// FirstState writes the state of a cluster that is formed, with or without a backup.
type FirstState struct {
	raiser       versionRaiser
	access       FirstAccess
	program      wire.Program // names the state machine, but has no commands yet
	admin        wire.User    // the record of access.Admin in the backup
	hasFirstUser bool         // whether the backup has a record of wire.FirstUser
	isRestore    bool         // whether there is a backup
}

// FirstAccess determines who may use a cluster that has just been formed.
type FirstAccess struct {
	Admin         string // the user who has formed it, and becomes an administrator
	AdminIssuedAt uint64 // when that user's certificate became valid, in seconds since 1970
	ConfirmUsers  bool   // whether the users of the backup have access at once
}

// NewFirstState returns a writer for the first state of a lineage.
func NewFirstState(store storage.Store, m *state.Machine, lineage epaxos.LineageID, a FirstAccess) *FirstState {
	own, _ := m.Program()
	return &FirstState{
		raiser: newVersionRaiser(store, m, lineage), access: a, admin: wire.User{Name: a.Admin},
		program: wire.Program{Machine: own.Machine},
	}
}

// Add writes an entry of a backup, and keeps its slices. The keys must ascend. It skips the members and the commands.
// Sessions and leases expire soon after the start (rule O8).
func (f *FirstState) Add(key, value []byte) error {
	if !f.isRestore {
		f.isRestore = true
		if err := f.raiser.beginLoad(); err != nil {
			return err
		}
	}
	if epaxos.Space(key[0]) != epaxos.SpaceControl {
		return f.raiser.add(key, value)
	}
	if string(key[1:]) == wire.ProgramKey {
		saved, err := wire.DecodeProgram(value)
		return cmp.Or(err, checkMachine(&f.program, &saved))
	}
	if !strings.HasPrefix(string(key[1:]), wire.UserPrefix) {
		return nil
	}
	u, err := wire.DecodeUser(value)
	if err != nil {
		return fmt.Errorf("key %q: %w", key[1:], err)
	}
	f.hasFirstUser = f.hasFirstUser || u.Name == wire.FirstUser
	if u.Name == f.access.Admin {
		f.admin = u
		return nil
	}
	return f.addUser(u, wire.AllCertificates)
}

// addUser writes a user. After a restore, the user's certificates from before unconfirmedBefore only work once an
// administrator has confirmed the users, unless FirstAccess.ConfirmUsers is set.
func (f *FirstState) addUser(u wire.User, unconfirmedBefore uint64) error {
	u.UnconfirmedBefore = 0
	if f.isRestore && !f.access.ConfirmUsers && !u.HasNoRights() {
		u.UnconfirmedBefore = unconfirmedBefore
	}
	return f.raiser.add(controlKey(wire.UserPrefix+u.Name), wire.AppendUser(nil, &u))
}

// Finish writes the administrator and the name of the state machine, and saves the rest.
func (f *FirstState) Finish() error {
	if err := f.raiser.endLoad(); err != nil {
		return err
	}
	if !f.hasFirstUser && f.access.Admin != wire.FirstUser { // without a record, this user is an administrator
		if err := f.addUser(wire.User{Name: wire.FirstUser, Admin: f.isRestore}, wire.AllCertificates); err != nil {
			return err
		}
	}
	f.admin.Admin, f.admin.Quota = true, 0
	if err := f.addUser(f.admin, f.access.AdminIssuedAt); err != nil {
		return err
	}
	if err := f.raiser.add(controlKey(wire.ProgramKey), wire.AppendProgram(nil, &f.program)); err != nil {
		return err
	}
	return f.raiser.finish()
}

func controlKey(name string) []byte { return append([]byte{byte(epaxos.SpaceControl)}, name...) }

// versionRaiser saves entries in batches, with versions above those of all earlier lineages.
type versionRaiser struct {
	store    storage.Store
	loader   storage.Loader // takes the batches instead of the store, unless it is nil
	machine  *state.Machine
	floor    uint64
	hasFloor bool // whether the tombstone floor was among the entries

	writes []storage.Write
	bytes  int
}

func newVersionRaiser(store storage.Store, m *state.Machine, lineage epaxos.LineageID) versionRaiser {
	return versionRaiser{store: store, machine: m, floor: lineage.VersionFloor()}
}

// beginLoad uses the faster way of a new store, if there is one. Until endLoad, the keys must ascend.
func (r *versionRaiser) beginLoad() (err error) {
	r.loader, err = r.store.Load()
	return err
}

func (r *versionRaiser) endLoad() error {
	if r.loader == nil {
		return nil
	}
	defer func() { r.loader = nil }()
	if err := r.save(); err != nil {
		return err
	}
	return r.loader.Finish()
}

// add queues an entry, and saves the batch if it is full.
func (r *versionRaiser) add(key, value []byte) error {
	if err := r.queue(key, value); err != nil || r.bytes < firstStateBatchBytes {
		return err
	}
	return r.save()
}

func (r *versionRaiser) queue(key, value []byte) (err error) {
	space := epaxos.Space(key[0])
	if r.machine.HasVersions() && (space == epaxos.SpaceState || space == epaxos.SpaceTombstones) {
		if value, err = r.machine.RaiseVersion(value, r.floor); err != nil {
			return fmt.Errorf("key %q: %w", key[1:], err)
		}
		r.hasFloor = r.hasFloor || space == epaxos.SpaceTombstones && len(key) == 1
	}
	r.writes = append(r.writes, storage.Write{Key: key, Value: value})
	r.bytes += len(key) + len(value) + storage.WriteBytesOverhead
	return nil
}

// finish saves the last batch, with the floor above which new keys start (rule X8).
func (r *versionRaiser) finish() error {
	if r.machine.HasVersions() && !r.hasFloor {
		if err := r.queue([]byte{byte(epaxos.SpaceTombstones)}, nil); err != nil {
			return err
		}
	}
	return r.save()
}

func (r *versionRaiser) save() error {
	writes := r.writes
	r.writes, r.bytes = nil, 0
	if r.loader != nil {
		return r.loader.Add(writes)
	}
	return r.store.Save(storage.Batch{Group: wire.AppendGroup(nil, &wire.Group{}), Writes: writes})
}
