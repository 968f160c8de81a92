package execution

import (
	"errors"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// StateMachine is the replicated service. All replicas execute the same requests. If requests interfere, they are
// executed in the same order.
//
// Concurrency: Footprint must be pure, because many goroutines may call it at the same time. Apply is called by one
// goroutine at a time, except for read requests, which other goroutines may execute with a separate view.
//
// Determinism: Apply must only use the view and the payload to compute the result and the writes. It must not use
// clocks, randomness, the order of maps, or state in memory. If a request cannot be executed, for example because a
// comparison fails or a value has the wrong type, this is a normal result and must be the same on all replicas.
// Values must be equal byte for byte: replicas compare checksums, and one that differs from the majority retires.
//
// Budget: a request may read, write and return RequestBytesMax bytes in total. Beyond that, its writes are undone and
// its client gets an error. A write starts with a much smaller budget, and is undone and proposed again if it needs
// more. So Apply may be called several times for one request, and any method of a view may end all but the last call
// with a panic that this package recovers.
// Apply must not use the view in other goroutines. Since reads count, too, all replicas must run a version of Apply
// that makes the same calls to its view.
type StateMachine interface {
	// Footprint returns the keys that the request may access, and how. If it returns an error, the request is rejected
	// before it is proposed, and the text is returned to the client. Concurrency is reduced if a footprint is larger than
	// necessary. If Apply accesses other keys, the request fails. Replicas also call it when they execute a request, so
	// all of them must accept the same payloads, including those that an earlier version has committed. A replica stops
	// if it finds that it does not.
	Footprint(payload []byte) (epaxos.Footprint, error)
	// Apply executes a request. If it returns an error or panics, the request fails: its writes are undone, its client
	// gets the text, and the replica continues. So all replicas must fail the same requests, although their texts may
	// differ. See also Refusal and ErrReplica.
	Apply(view View, payload []byte) (result []byte, err error)
}

// ErrReplica, if an error of a state machine wraps it, means that only this replica has the problem. The replica stops,
// so that its state does not diverge, and a restart executes the same request again.
var ErrReplica = errors.New("a problem of this replica")

// Refusal is an error of Apply that clients can recognize, in clients.Error.Refusal. If the error of a request is one,
// or wraps one, the replicas record it, so it must be the same on all of them.
type Refusal string

func (r Refusal) Error() string { return string(r) }

// Namer is a StateMachine with a name. A replica refuses data that a state machine with another name has written. All
// state machines without this interface are called "unnamed".
type Namer interface {
	StateMachine
	// MachineName returns a name of up to 64 bytes. It must never change.
	MachineName() string
}

// Merger is a StateMachine with changes that commute, such as adding to a counter. The footprint must contain such a
// key with mode epaxos.Add, which interferes with reads and writes but not with other additions. To change the key,
// Apply must use View.Merge.
type Merger interface {
	StateMachine
	// Merge returns the value of a key after a change. It returns false if the change is impossible and the value stays as
	// it is. It must be pure. Any two changes must commute, i.e. both orders must result in the same value and the same
	// two values of ok. Therefore, if one change of a key is impossible, all others must be impossible as well, until the
	// key is written. No budget covers the value, so Merge must keep it small: a value above ValueBytesMax stops the
	// replica. An error or a panic fails the request, so these must not depend on the order either.
	Merge(value []byte, found bool, operand []byte) (merged []byte, ok bool, err error)
}

// MergeLimiter is a Merger whose merged values have a maximum size. A larger value is not even read for a merge.
type MergeLimiter interface {
	Merger
	// MergeBytesMax returns the size above which Merge refuses every change. Merge must never return a larger value.
	MergeBytesMax() int
}

// Leaser is a StateMachine that can attach keys to leases. These keys are deleted when the lease ends. The footprint of
// such a request must contain the lease, with mode epaxos.Write, space epaxos.SpaceSession and key SessionID.Key. Apply
// must call View.Attach, and store the lease within the first HeadBytes of the value.
type Leaser interface {
	StateMachine
	// LeaseEnded is called for each key of a lease that ends. It returns the tombstone of the key, see
	// View.DeleteWithTombstone. If the key is no longer attached to this lease, it must return false, which keeps the key.
	// It must be pure. An error or a panic keeps the key, too.
	LeaseEnded(head []byte, lease epaxos.SessionID) (tombstone []byte, attached bool, err error)
}

// Expirer is a StateMachine with keys that are deleted after some time. The value of such a key contains its time to
// live (TTL) within the first HeadBytes. All methods must be pure.
type Expirer interface {
	StateMachine
	// Expiry returns the expiry in a value.
	Expiry(head []byte) Expiry
	// Expired is called when the TTL of a value has passed. It returns the tombstone of the key, see
	// View.DeleteWithTombstone. If it panics, the key is deleted without one.
	Expired(head []byte) (tombstone []byte)
	// SetsTTL reports whether a request can write a value with a TTL. A replica rejects such requests if too many keys
	// have one.
	SetsTTL(payload []byte) bool
}

// DeadlineShifter is a Checksummer whose requests contain times from the clock of a client, which it shows to others.
type DeadlineShifter interface {
	Checksummer
	// ShiftDeadlines returns a payload whose times are later by d. It must keep the footprint and the checksum, and be
	// pure. A replica calls it before it proposes the request of a client with a wrong clock.
	ShiftDeadlines(payload []byte, d time.Duration) []byte
}

// Expiry specifies when a key is deleted. The time starts again whenever a write changes TTL or Stamp. A key must never
// return to a TTL and a Stamp that it had before, even after a delete.
type Expiry struct {
	TTL   time.Duration // 0 if the key does not expire
	Stamp uint64
	// Start is View.RequestTime of the write that set the TTL. If it is zero, a replica that restarts measures the whole
	// TTL again.
	Start time.Duration
}

// Grower is a StateMachine that knows which requests can add data. A replica still accepts the other ones from a user
// above the quota, and while its disk is nearly full. Without this interface, it then only accepts the writes of
// administrators.
type Grower interface {
	StateMachine
	// Grows reports whether a request can make the state larger. It must be pure.
	Grows(payload []byte) bool
}

// Checksummer is a StateMachine for which the retries of a request may differ in some bytes, such as a deadline.
// Without this interface, a retry with another payload counts as a different request that reuses the request ID.
type Checksummer interface {
	StateMachine
	// RequestChecksum returns a checksum that is the same for all retries of a request. It must be pure.
	RequestChecksum(payload []byte) uint32
}

// Versioner is a StateMachine whose values contain versions that clients rely on, such as fencing tokens. A restore
// loses writes, so their versions would occur again without this interface.
type Versioner interface {
	StateMachine
	// RaiseVersion returns a value or a tombstone with a version of at least floor. For nil, it returns the tombstone that
	// stands for all keys without a value. It is called for each key when a lineage begins, and must be pure.
	RaiseVersion(saved []byte, floor uint64) (raised []byte, err error)
}

// Attachment is the result of View.Attach.
type Attachment uint8

const (
	// Attached means that the key is deleted when the lease ends, unless it is detached before.
	Attached Attachment = iota
	// LeaseGone means that the lease does not exist, or no longer exists.
	LeaseGone
	// LeaseFull means that the lease has the maximum number of keys, or their names have the maximum size.
	LeaseFull
)

// Range selects the keys in [From, To) for View.ScanRange. If To is empty, there is no upper bound.
type Range struct {
	From, To  string
	Reverse   bool // visit the keys in descending order, instead of ascending
	HeadsOnly bool // read at most the first HeadBytes of each value; values then do not count towards the budget
}

// View is the state that can be read and changed by a request. It includes the writes of all earlier requests. It is
// only valid during the call to Apply. The following accesses are errors: a key outside of the footprint, a write if
// the mode is Read, and anything except Merge if the mode is Add. They end Apply with a panic, and the request
// fails.
type View interface {
	// Get returns the value of a key and whether it exists. The value must not be modified. If the key was removed with
	// DeleteWithTombstone, Get returns its tombstone, or a greater tombstone of another key. In byte order, this value
	// never decreases.
	Get(key string) (value []byte, found bool)
	// Head is like Get, but returns at most the first HeadBytes of the value, and the size of all of it. Only the key
	// counts towards the budget.
	Head(key string) (head []byte, size int, found bool)
	// Put sets the value of a key. The caller must not modify the slice afterwards.
	Put(key string, value []byte)
	// Rewrite is like Put, but watches do not report it. It is for a change that readers cannot see.
	Rewrite(key string, value []byte)
	// Delete removes a key. It has no effect if the key does not exist.
	Delete(key string)
	// DeleteWithTombstone removes a key, but keeps a small value, the tombstone, which Get still returns and Merge
	// receives. Tombstones are collected later. The greatest of them then stands for all keys without a value, including
	// those that never existed.
	DeleteWithTombstone(key string, tombstone []byte)
	// ScanRange visits the keys of a range, until visit returns false. The footprint must contain a single range that
	// includes all of it. Values are only valid during the call to visit, which must not use the view.
	ScanRange(r Range, visit func(key string, value []byte) bool)
	// Scan is short for ScanRange(Range{From: from, To: to}, visit).
	Scan(from, to string, visit func(key string, value []byte) bool)
	// ScanIndex visits the entries of an Indexer that have the Prefix of from, in their order and beginning at from,
	// until visit returns false. The footprint must contain a single range with all keys that have this prefix.
	ScanIndex(from IndexEntry, visit func(IndexEntry) bool)
	// Remaining returns what is left of the budget in bytes. A long read can use it to end a page in time.
	Remaining() int
	// RequestTime returns when a replica accepted this write, as whole milliseconds since 1970. It is part of the
	// request, and thus the same on all replicas. It is zero for a read, and if no majority of the voters agreed on the
	// time. A later request may have an earlier time.
	RequestTime() time.Duration
	// Choice returns the keys that the leader of the instance has chosen for this request, see Chooser.
	Choice() Choice
	// Merge changes a key using Merger.Merge. The value isn't returned, because it depends on the order of the changes,
	// which may be different on other replicas. The caller can reuse operand.
	Merge(key string, operand []byte) (ok bool)
	// Attach adds a key to the list of keys of a lease. The state machine itself is responsible for storing the lease in
	// the value of the key.
	Attach(lease epaxos.SessionID, key string) Attachment
	// Undo takes back all that the request has written so far. Unless it writes again, it counts as not applied,
	// although its client gets the result. What it has spent of its budget stays spent.
	Undo()
	// Label describes the changes that the request makes from now on.
	Label(l Label)
	// FormatLevel returns the format level of the cluster at this place in the order. Replicas of an earlier version may
	// execute the same request as long as that version supports this level.
	FormatLevel() uint32
}
