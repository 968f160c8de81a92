// Package snapshots keeps earlier states of a replica readable. A snapshot is a command that interferes with all
// writes to the keys that its user may read, so it identifies a single state of them. Each replica that executes it
// pins this state in its store for some time (rules Q5 to Q7 in docs/internals/protocol).
package snapshots

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// While a snapshot is pinned, the store cannot free anything that is overwritten. So the Registry limits how many there
// are, how long they last, and how much may be written meanwhile. It remembers why it has dropped one, so that a client
// that still reads it gets a useful error. A user who may save backups counts as an administrator here (rule U18).

// Config limits the states that can be kept for reads by a replica. Zero values mean the defaults.
type Config struct {
	CountMax int // number of snapshots; default DefaultCountMax
	// SavedBytesMax limits how much can be saved after a snapshot was created, or after that of an administrator was
	// extended or read by a backup. If it is exceeded, the snapshot is dropped. While a snapshot exists, the store cannot
	// free the space of any data written since, even if it was overwritten. The default is DefaultSavedBytesMax.
	SavedBytesMax uint64
	// VersionBytesMax limits the later versions of one key, for snapshots and for the states that are kept for other
	// members (rule M17). The snapshots of restricted users may have at most 4 MiB. See VersionMeter. The default is
	// DefaultVersionBytesMax.
	VersionBytesMax int
	// HashKey chooses the counter for the versions of a key. Users must not be able to predict it, or they could end the
	// snapshots of others with a few keys that share one. The default, CRC-32, is for tests.
	HashKey func(key []byte) uint64
}

const (
	// DefaultCountMax is the default for the maximum number of snapshots per replica.
	DefaultCountMax = 16
	// DefaultSavedBytesMax is how much can be saved before a snapshot is dropped: 1 GiB.
	DefaultSavedBytesMax = 1 << 30
	// DefaultVersionBytesMax is the default for Config.VersionBytesMax.
	DefaultVersionBytesMax = 256 << 20
	// dropReasonsMax is the number of dropped snapshots for which the reason is remembered.
	dropReasonsMax = 64
)

var (
	// ErrTooMany means that this replica cannot keep another snapshot.
	ErrTooMany = wire.RefuseForNow(wire.CodeOverloaded,
		"the replica cannot keep more snapshots; release some, or wait until they expire")
	// ErrGone means that this replica does not have the state at a snapshot. It may still be available at other replicas.
	ErrGone = wire.Refuse(wire.CodeSnapshotGone, "the replica does not have the state at this snapshot")
	// ErrNotExecuted means that the replica has not executed the snapshot yet.
	ErrNotExecuted = wire.RefuseForNow(wire.CodeTimeout,
		"the replica has not executed this snapshot yet, or it does not exist")
)

// These are the reasons for which the replica drops snapshots.
var (
	ErrDiskFull      = fmt.Errorf("%w: the disk is too full to keep it", ErrGone)
	ErrStateReplaced = fmt.Errorf("%w: the replica has received a new state since", ErrGone)
	ErrProbation     = fmt.Errorf("%w: it was executed while the replica started", ErrGone)
)

var (
	errUnknown        = fmt.Errorf("%w: it does not exist, or the replica has restarted since", ErrGone)
	errExpired        = fmt.Errorf("%w: it has expired", ErrGone)
	errReleased       = fmt.Errorf("%w: it was released", ErrGone)
	errRevoked        = fmt.Errorf("%w: the user who created it has lost a right", ErrGone)
	errWriteLimit     = fmt.Errorf("%w: too much has been written since", ErrGone)
	errVersionLimit   = fmt.Errorf("%w: one key has been overwritten too often after the snapshot", ErrGone)
	errOtherKeys      = fmt.Errorf("%w: it only contains the keys that its user could read when it was created", ErrGone)
	errOlderThanRight = fmt.Errorf("%w: it is older than a right of this user, who must create a new one", ErrGone)
	errCountLimit     = fmt.Errorf("%w: the replica already has the maximum number of snapshots", ErrGone)
)

// Registry contains the snapshots that this replica keeps.
//
// Invariant: the store has one pin for each element of pinnedSnapshots.
type Registry struct {
	config           Config
	store            storage.Store
	pinnedSnapshots  []snapshot
	pending          []snapshot // created by the last command; they are pinned once its writes are saved
	droppedSnapshots []droppedSnapshot
	savedBytes       uint64 // total bytes saved since the start

	versionMeter    VersionMeter
	restrictedMeter VersionMeter // for the snapshots of restricted users; it only counts while there is a snapshot

	checksum epaxos.Checksum // checksum of the state at the last snapshot that the voters compare
}

type snapshot struct {
	id                epaxos.InstanceID
	user              *wire.User       // who created it, with the rights at that time
	footprint         epaxos.Footprint // of its command; replicas may differ in all other keys
	hiddenFrom        []string         // users who have gained a right since
	purged            rangeSet         // the keys that were purged since
	logGroup          uint64
	stateChecksum     uint64 // of the whole state at logGroup
	ttl               time.Duration
	expiresAt         time.Duration
	savedBytesAtPin   uint64 // Registry.savedBytes when the snapshot was made
	savedBytesLimit   uint64 // value of Registry.savedBytes at which we drop it
	meterReadingAtPin uint64 // the reading of Registry.meterOf when the snapshot was made

	stale *StaleState // nil unless id is StaleID
}

// hasAllKeys reports whether the snapshot contains all keys, including those of the service.
func (s *snapshot) hasAllKeys() bool { return s.footprint[0].Mode == epaxos.Everything }

type droppedSnapshot struct {
	id     epaxos.InstanceID
	reason error
}

// NewRegistry returns an empty registry that pins states in store.
func NewRegistry(store storage.Store, c Config) *Registry {
	c.CountMax, c.SavedBytesMax = cmp.Or(c.CountMax, DefaultCountMax), cmp.Or(c.SavedBytesMax, DefaultSavedBytesMax)
	c.VersionBytesMax = cmp.Or(c.VersionBytesMax, DefaultVersionBytesMax)
	if c.HashKey == nil {
		c.HashKey = func(key []byte) uint64 { return uint64(crc32.ChecksumIEEE(key)) }
	}
	return &Registry{
		config: c, store: store, versionMeter: VersionMeter{bytesMax: c.VersionBytesMax, hashKey: c.HashKey},
		restrictedMeter: VersionMeter{bytesMax: min(c.VersionBytesMax, restrictedVersionBytesMax), hashKey: c.HashKey},
	}
}

// Lookup returns the log group whose state a snapshot pins, and the user who created the snapshot.
func (r *Registry) Lookup(id epaxos.InstanceID) (group uint64, user string, found bool) {
	i := r.find(id)
	if i < 0 {
		return 0, "", false
	}
	return r.pinnedSnapshots[i].logGroup, r.pinnedSnapshots[i].user.Name, true
}

// StateChecksum returns the checksum of the whole state that a snapshot pins. The snapshot must be pinned.
func (r *Registry) StateChecksum(id epaxos.InstanceID) uint64 {
	return r.pinnedSnapshots[r.find(id)].stateChecksum
}

// CheckContains returns an error unless a pinned snapshot contains the keys of a read for its user. An empty footprint
// stands for the whole state.
func (r *Registry) CheckContains(id epaxos.InstanceID, user string, read epaxos.Footprint) error {
	s := &r.pinnedSnapshots[r.find(id)]
	switch {
	case slices.Contains(s.hiddenFrom, user):
		return errOlderThanRight
	case !s.hasAllKeys() && (len(read) == 0 || !s.footprint.Includes(read)):
		return errOtherKeys
	}
	return nil
}

// HideFrom keeps a user from reading the snapshots that others have created so far. Its own only contain keys that it
// could already read.
func (r *Registry) HideFrom(user string) {
	for _, list := range [][]snapshot{r.pinnedSnapshots, r.pending} {
		for i := range list {
			if s := &list[i]; s.user.Name != user && !slices.Contains(s.hiddenFrom, user) {
				s.hiddenFrom = append(s.hiddenFrom, user)
			}
		}
	}
}

// LastAdminChecksum returns the checksum of the state at the last snapshot of an administrator.
func (r *Registry) LastAdminChecksum() epaxos.Checksum { return r.checksum }

// NoteSaved counts a saved batch towards Config.SavedBytesMax and Config.VersionBytesMax.
func (r *Registry) NoteSaved(batch *storage.Batch) {
	r.savedBytes += uint64(batch.Bytes())
	r.versionMeter.noteSaved(batch)
	if len(r.pinnedSnapshots) > 0 {
		r.restrictedMeter.noteSaved(batch)
	}
}

// SavedBytes returns the size of all batches that NoteSaved has counted.
func (r *Registry) SavedBytes() uint64 { return r.savedBytes }

func (r *Registry) meterOf(s *snapshot) *VersionMeter {
	if s.user.MayBackUp() {
		return &r.versionMeter
	}
	return &r.restrictedMeter
}

// AdminVersionLimitFraction returns VersionMeter.LimitFractionSince for the oldest snapshot of an administrator, or 0
// if there is none.
func (r *Registry) AdminVersionLimitFraction() float64 {
	for i := range r.pinnedSnapshots {
		if s := &r.pinnedSnapshots[i]; s.user.MayBackUp() {
			return r.versionMeter.LimitFractionSince(s.meterReadingAtPin)
		}
	}
	return 0
}

// VersionMeter returns the meter that NoteSaved updates.
func (r *Registry) VersionMeter() *VersionMeter { return &r.versionMeter }

// HasPending reports whether an executed snapshot waits for PinPending.
func (r *Registry) HasPending() bool { return len(r.pending) > 0 }

func (r *Registry) find(id epaxos.InstanceID) int {
	return slices.IndexFunc(r.pinnedSnapshots, func(s snapshot) bool { return s.id == id })
}

// DropReason returns the reason why a snapshot is missing.
func (r *Registry) DropReason(id epaxos.InstanceID) error {
	for _, g := range slices.Backward(r.droppedSnapshots) {
		if g.id == id {
			return g.reason
		}
	}
	return errUnknown
}

func (r *Registry) recordDrop(id epaxos.InstanceID, reason error) {
	if len(r.droppedSnapshots) == dropReasonsMax {
		r.droppedSnapshots = slices.Delete(r.droppedSnapshots, 0, 1)
	}
	r.droppedSnapshots = append(r.droppedSnapshots, droppedSnapshot{id, reason})
}

// Admit returns an error if a user may not create another snapshot now.
func (r *Registry) Admit(u *wire.User) error {
	pool := share.NewPool(r.config.CountMax)
	for i := range r.pinnedSnapshots {
		pool.Add(r.pinnedSnapshots[i].user.Name, 1)
	}
	return pool.CheckRoom(u.Name, u.MayBackUp(), ErrTooMany)
}

// AddPending records an executed snapshot. The caller must save the state and then call PinPending.
func (r *Registry) AddPending(id epaxos.InstanceID, user *wire.User, footprint epaxos.Footprint, ttl uint64) {
	s := snapshot{id: id, user: user, footprint: footprint}
	s.ttl = time.Duration(min(ttl, wire.SnapshotTTLMillisMax)) * time.Millisecond
	if n := len(r.pending); n > 0 && r.pending[n-1].id == id { // one command has several snapshot requests
		r.pending[n-1].ttl = max(r.pending[n-1].ttl, s.ttl)
		return
	}
	r.pending = append(r.pending, s)
}

// DropPending drops the snapshots that were executed but have not been pinned yet.
func (r *Registry) DropPending(reason error) {
	for _, s := range r.pending {
		r.recordDrop(s.id, reason)
	}
	r.pending = nil
}

// drop drops all snapshots that match a condition.
func (r *Registry) drop(reason error, matches func(*snapshot) bool) {
	r.pinnedSnapshots = slices.DeleteFunc(r.pinnedSnapshots, func(s snapshot) bool {
		if !matches(&s) {
			return false
		}
		r.store.Unpin(s.logGroup)
		r.recordDrop(s.id, reason)
		return true
	})
}

// DropNonAdmin drops the snapshots of all users who may not save backups.
func (r *Registry) DropNonAdmin(reason error) {
	r.drop(reason, func(s *snapshot) bool { return !s.user.MayBackUp() })
}

// DropAll drops all snapshots, including pending ones.
func (r *Registry) DropAll(reason error) {
	r.DropPending(reason)
	r.drop(reason, func(*snapshot) bool { return true })
}

// DropOwnedBy drops the snapshots of a user (rule U13).
func (r *Registry) DropOwnedBy(user string) {
	r.pending = slices.DeleteFunc(r.pending, func(s snapshot) bool { return s.user.Name == user })
	r.drop(errRevoked, func(s *snapshot) bool { return s.user.Name == user })
}

// Expire drops the snapshots whose time or space is used up.
func (r *Registry) Expire(now time.Duration) {
	r.drop(errExpired, func(s *snapshot) bool { return now >= s.expiresAt })
	r.drop(errWriteLimit, func(s *snapshot) bool { return r.savedBytes > s.savedBytesLimit })
	r.drop(errVersionLimit, func(s *snapshot) bool { return r.meterOf(s).LimitFractionSince(s.meterReadingAtPin) > 1 })
}

// Extend keeps a snapshot for at least ttl from now, or drops it if ttl is 0.
func (r *Registry) Extend(now time.Duration, id epaxos.InstanceID, ttl time.Duration) error {
	if ttl == 0 {
		r.drop(errReleased, func(s *snapshot) bool { return s.id == id })
		return nil
	}
	i := r.find(id)
	if i < 0 {
		return r.DropReason(id)
	}
	s := &r.pinnedSnapshots[i]
	s.expiresAt = max(s.expiresAt, now+ttl)
	r.RenewWriteLimit(id)
	return nil
}

// RenewWriteLimit allows another Config.SavedBytesMax after a snapshot, which must be pinned. A backup reads much more
// often than it extends its snapshot, so a fast writer cannot end it in between.
func (r *Registry) RenewWriteLimit(id epaxos.InstanceID) {
	s := &r.pinnedSnapshots[r.find(id)]
	if s.user.MayBackUp() { // others could keep extending until overwritten data fills the disk
		s.savedBytesLimit = r.savedBytes + r.config.SavedBytesMax
	}
}

// PinPending keeps the state that was just saved, for the snapshot that was executed last. It is the same state on all
// replicas within the footprint of the snapshot.
func (r *Registry) PinPending(now time.Duration) {
	for _, s := range r.pending {
		// Only for a backup: other users could keep replacing the checksum before it is compared.
		if s.user.MayBackUp() && s.hasAllKeys() {
			r.checksum = epaxos.Checksum{Snapshot: s.id, Sum: r.store.Checksum()}
		}
		if r.Admit(s.user) != nil { // check the limit again: many may have been proposed before the first was pinned
			r.recordDrop(s.id, errCountLimit)
			continue
		}
		r.pin(now, s)
	}
	r.pending = nil
}

// pin keeps the newest state of the store.
func (r *Registry) pin(now time.Duration, s snapshot) {
	s.logGroup, s.expiresAt = r.store.Pin(), now+s.ttl
	s.stateChecksum = r.store.Checksum()
	s.savedBytesAtPin, s.savedBytesLimit = r.savedBytes, r.savedBytes+r.config.SavedBytesMax
	s.meterReadingAtPin = r.meterOf(&s).Reading()
	r.pinnedSnapshots = append(r.pinnedSnapshots, s)
}

// Status describes a snapshot for operators.
type Status struct {
	ID              epaxos.InstanceID
	TimeLeft        time.Duration // time until the snapshot expires
	BytesSavedSince uint64        // saved since; the store cannot free this space while the snapshot exists
}

// Status describes the pinned snapshots.
func (r *Registry) Status(now time.Duration) []Status {
	all := make([]Status, len(r.pinnedSnapshots))
	for i, s := range r.pinnedSnapshots {
		all[i] = Status{ID: s.id, TimeLeft: s.expiresAt - now, BytesSavedSince: r.savedBytes - s.savedBytesAtPin}
	}
	return all
}
