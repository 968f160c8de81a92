package replica

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A snapshot is a command that interferes with all others, so it identifies a single state. This state is kept
// readable for some time by each replica that executes the snapshot (rules Q5 to Q7 in docs/protocol.md).

// Snapshots limits the states that can be kept for reads by a replica. Zero values mean the defaults.
type Snapshots struct {
	Max int // number of snapshots; default SnapshotsMax
	// Bytes limits how much can be saved after a snapshot was created, or after that of an administrator was extended.
	// If it is exceeded, the snapshot is dropped. While a snapshot exists, the store cannot free the space of any data
	// written since, even if it was overwritten. The default is SnapshotBytesMax.
	Bytes uint64
}

const (
	// SnapshotsMax is the maximum number of snapshots per replica.
	SnapshotsMax = 16
	// SnapshotBytesMax is how much can be saved before a snapshot is dropped: 1 GiB.
	SnapshotBytesMax = 1 << 30
	// snapshotPatience is how long a read should wait until this replica has executed the snapshot.
	snapshotPatience = time.Second
	// snapshotsGoneMax is the number of dropped snapshots for which the reason is remembered.
	snapshotsGoneMax = 64
)

func (c Snapshots) withDefaults() Snapshots {
	return Snapshots{Max: cmp.Or(c.Max, SnapshotsMax), Bytes: cmp.Or(c.Bytes, SnapshotBytesMax)}
}

var (
	// ErrSnapshots means that this replica cannot keep another snapshot.
	ErrSnapshots = errors.New("the replica cannot keep more snapshots; release some, or wait until they expire")
	// ErrSnapshotGone means that this replica does not have the state at a snapshot. It might still be available at
	// other replicas.
	ErrSnapshotGone = errors.New("the replica does not have the state at this snapshot")
	// ErrSnapshotAwaited means that the replica has not executed the snapshot yet.
	ErrSnapshotAwaited = errors.New("the replica has not executed this snapshot yet, or it does not exist")
)

var (
	errSnapshotUnknown  = fmt.Errorf("%w: it does not exist, or the replica has restarted since", ErrSnapshotGone)
	errSnapshotOver     = fmt.Errorf("%w: it has expired", ErrSnapshotGone)
	errSnapshotReleased = fmt.Errorf("%w: it was released", ErrSnapshotGone)
	errSnapshotRevoked  = fmt.Errorf("%w: the user who created it has lost a right", ErrSnapshotGone)
	errSnapshotNoRoom   = fmt.Errorf("%w: the disk is too full to keep it", ErrSnapshotGone)
	errSnapshotWritten  = fmt.Errorf("%w: too much has been written since", ErrSnapshotGone)
	errSnapshotAdopted  = fmt.Errorf("%w: the replica has received a new state since", ErrSnapshotGone)
	errSnapshotFull     = fmt.Errorf("%w: the replica already has the maximum number of snapshots", ErrSnapshotGone)
	errSnapshotStart    = fmt.Errorf("%w: it was executed while the replica started", ErrSnapshotGone)
)

// snapshots contains the snapshots that this replica keeps.
//
// Invariant: the store has one pin for each element of kept.
type snapshots struct {
	config Snapshots
	store  storage.Store
	kept   []snapshot
	owed   []snapshot // executed by the last command, whose state is not saved yet
	gone   []goneSnapshot
	saved  uint64 // total bytes saved since the start

	checksum epaxos.Checksum // at the last snapshot that the voters compare
}

type snapshot struct {
	id    epaxos.InstanceID
	user  *wire.User // who created it, with the rights at that time
	group uint64
	ttl   time.Duration
	until time.Duration
	saved uint64 // snapshots.saved when the snapshot was made
	limit uint64 // value of snapshots.saved at which we drop it
}

type goneSnapshot struct {
	id  epaxos.InstanceID
	why error
}

func (c *snapshots) find(id epaxos.InstanceID) int {
	return slices.IndexFunc(c.kept, func(one snapshot) bool { return one.id == id })
}

// why returns the reason why a snapshot is missing.
func (c *snapshots) why(id epaxos.InstanceID) error {
	for _, g := range slices.Backward(c.gone) {
		if g.id == id {
			return g.why
		}
	}
	return errSnapshotUnknown
}

func (c *snapshots) remember(id epaxos.InstanceID, why error) {
	if len(c.gone) == snapshotsGoneMax {
		c.gone = slices.Delete(c.gone, 0, 1)
	}
	c.gone = append(c.gone, goneSnapshot{id, why})
}

// admit returns an error if a user may not create another snapshot now.
func (c *snapshots) admit(u *wire.User) error {
	pool := share.NewPool(c.config.Max)
	for i := range c.kept {
		pool.Add(c.kept[i].user.Name, 1)
	}
	return checkShare(pool, u, ErrSnapshots)
}

// owe is called when a snapshot was executed. Its state will be pinned after it has been saved.
func (c *snapshots) owe(id epaxos.InstanceID, user *wire.User, ttl uint64) {
	one := snapshot{id: id, user: user}
	one.ttl = time.Duration(min(ttl, wire.SnapshotTTLMax)) * time.Millisecond
	if n := len(c.owed); n > 0 && c.owed[n-1].id == id { // several in one command
		c.owed[n-1].ttl = max(c.owed[n-1].ttl, one.ttl)
		return
	}
	c.owed = append(c.owed, one)
}

// refuseOwed drops the snapshots that were executed but have not been pinned yet.
func (c *snapshots) refuseOwed(why error) {
	for _, one := range c.owed {
		c.remember(one.id, why)
	}
	c.owed = c.owed[:0]
}

// drop drops all snapshots that match a condition.
func (c *snapshots) drop(why error, meets func(*snapshot) bool) {
	c.kept = slices.DeleteFunc(c.kept, func(one snapshot) bool {
		if !meets(&one) {
			return false
		}
		c.store.Unpin(one.group)
		c.remember(one.id, why)
		return true
	})
}

func (c *snapshots) dropAll(why error) {
	c.refuseOwed(why)
	c.drop(why, func(*snapshot) bool { return true })
}

// revoke drops the snapshots of a user (rule U13).
func (c *snapshots) revoke(user string) {
	c.owed = slices.DeleteFunc(c.owed, func(one snapshot) bool { return one.user.Name == user })
	c.drop(errSnapshotRevoked, func(one *snapshot) bool { return one.user.Name == user })
}

// expire drops the snapshots whose time or space is used up.
func (c *snapshots) expire(now time.Duration) {
	c.drop(errSnapshotOver, func(one *snapshot) bool { return now >= one.until })
	c.drop(errSnapshotWritten, func(one *snapshot) bool { return c.saved > one.limit })
}

// extend keeps a snapshot for at least ttl from now, or drops it if ttl is 0.
func (c *snapshots) extend(now time.Duration, id epaxos.InstanceID, ttl time.Duration) error {
	if ttl == 0 {
		c.drop(errSnapshotReleased, func(one *snapshot) bool { return one.id == id })
		return nil
	}
	i := c.find(id)
	if i < 0 {
		return c.why(id)
	}
	one := &c.kept[i]
	one.until = max(one.until, now+ttl)
	if one.user.Admin { // any reader could otherwise fill the disk with what others overwrite
		one.limit = c.saved + c.config.Bytes
	}
	return nil
}

// asksSnapshot reports whether a control request creates a snapshot.
func asksSnapshot(request *epaxos.Request, f epaxos.Footprint) bool {
	if !f.Controls() || f.EndsEpoch() {
		return false
	}
	c, err := wire.DecodeControl(request.Payload)
	return err == nil && c.Kind == wire.ControlSnapshot
}

// pin keeps the state that was just saved, for the snapshot that was executed last. It is the same state on all
// replicas, because a snapshot interferes with every other command.
func (c *snapshots) pin(now time.Duration) {
	for _, one := range c.owed {
		if one.user.Admin { // otherwise any user could replace each report before it is compared
			c.checksum = epaxos.Checksum{Snapshot: one.id, Sum: c.store.Checksum()}
		}
		if c.admit(one.user) != nil { // many might have been proposed at the same time
			c.remember(one.id, errSnapshotFull)
			continue
		}
		one.group, one.until = c.store.Pin(), now+one.ttl
		one.saved, one.limit = c.saved, c.saved+c.config.Bytes
		c.kept = append(c.kept, one)
	}
	c.owed = c.owed[:0]
}

// SnapshotStatus describes a snapshot for operators.
type SnapshotStatus struct {
	ID    epaxos.InstanceID
	Left  time.Duration // time until the snapshot expires
	Bytes uint64        // saved since; the store cannot free this space while the snapshot exists
}

func (c *snapshots) status(now time.Duration) []SnapshotStatus {
	all := make([]SnapshotStatus, len(c.kept))
	for i, one := range c.kept {
		all[i] = SnapshotStatus{ID: one.id, Left: one.until - now, Bytes: c.saved - one.saved}
	}
	return all
}

// ExtendSnapshot keeps a snapshot for at least ttl from now, or drops it if ttl is 0. It returns an error if this
// replica does not have the snapshot.
func (n *Node) ExtendSnapshot(now time.Duration, id epaxos.InstanceID, ttl time.Duration) error {
	n.advance(now)
	return n.snapshots.extend(n.now, id, ttl)
}

// everything is a footprint that interferes with all commands.
var everything = epaxos.Footprint{{Mode: epaxos.Everything}}

// awaitSnapshot lets a read wait until this replica has executed the snapshot.
func (n *Node) awaitSnapshot(r *reading) error {
	r.point, r.since = true, n.now
	if r.Snapshot.Epoch > n.members.Epoch {
		return ErrBehind
	}
	column, votes := n.membership.Column(r.Snapshot.Replica)
	if n.core == nil || !votes || r.Snapshot.Epoch < n.members.Epoch {
		return nil // there is nothing to wait for
	}
	r.Token = wire.Token{Epoch: r.Snapshot.Epoch, Deps: make(epaxos.Dependencies, n.membership.N())}
	r.Token.Deps[column] = r.Snapshot.Slot
	return nil
}

// readsSnapshot returns the answer to a read of a snapshot. If ready is false, the read has to wait.
func (n *Node) readsSnapshot(r *reading) (answer Answer, ready bool) {
	answer = Answer{Proposal: r.Proposal, ofSnapshot: true}
	at := n.snapshots.find(r.Snapshot)
	switch {
	case at >= 0:
		if answer.Snapshot, answer.SnapshotErr = n.config.Store.At(n.snapshots.kept[at].group); answer.SnapshotErr != nil {
			if !errors.Is(answer.SnapshotErr, storage.ErrGone) {
				n.fault = fmt.Errorf("read snapshot %v: %w", r.Snapshot, answer.SnapshotErr)
			}
			answer.Snapshot, answer.SnapshotErr = nil, fmt.Errorf("%w: %w", ErrSnapshotGone, answer.SnapshotErr)
		}
	case n.covers(r.Token) || n.graph.ConflictsExecuted(everything, r.Token.Deps):
		answer.SnapshotErr = n.snapshots.why(r.Snapshot)
	case n.now-r.since >= snapshotPatience:
		answer.SnapshotErr = ErrSnapshotAwaited
	default:
		return answer, false
	}
	return answer, true
}
