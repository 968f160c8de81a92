package transfer

import (
	"bytes"
	"cmp"
	"errors"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/replica/peers"
	"github.com/epaxos/epaxos/storage"
)

// What the sender, the receiver and the bases share: their settings, the size of a chunk, and their view of the
// replica. That view is a small interface, so a transfer can neither change the epoch nor disturb the core.

// Replica is what transfers need from the replica that runs them.
type Replica interface {
	Role() epochs.Role
	ProbationOver() bool
	SavedSlots() epaxos.ExecutedSlots // the instances that the newest state of the store includes
	NewestSavedRequestMillis() uint64 // the time of the newest request in that state; 0 if unknown
	Send(to epaxos.ReplicaID, m epaxos.Message)

	// These may only be called while the role is epochs.Voter.
	Executed() epaxos.Dependencies        // for each column, the slot up to which all instances are executed
	HighestExecuted() epaxos.Dependencies // for each column, the highest executed slot
	Stable() epaxos.Dependencies          // for each column, the slot up to which all voters have executed and saved
}

// Env connects transfers to a replica.
type Env struct {
	Store   storage.Store
	Peers   *peers.Set
	Replica Replica
}

// stateEpoch returns the epoch of the applied state, or 0 if there is none yet.
func (e *Env) stateEpoch() epaxos.Epoch {
	if e.Replica.Role() == epochs.Joining {
		return 0
	}
	return e.Peers.Epoch
}

// errStopIteration stops an iteration early.
var errStopIteration = errors.New("enough")

// Config configures the speed of state transfers.
type Config struct {
	ChunkBytes     int // keys and values in one message; a single larger value is sent alone
	BytesPerSecond int // rate to all peers together
	// IsQueued reports whether chunks for a peer are still waiting to be sent. They are not repeated then. It may be nil.
	IsQueued func(peer epaxos.ReplicaID) bool
	// InBackground must call read on another goroutine, then call done on that of the node, and then run a turn. A chunk
	// can take seconds to read, because the store must skip old versions and unchanged or deleted keys. If InBackground
	// is nil, Serve reads the chunks itself.
	InBackground func(read, done func())
	// OnWrongCopy is called when a peer reports that it has received a wrong copy from us. The report may be false, so the
	// replica must verify its state, and only stop if that fails (rule S13). It may be nil.
	OnWrongCopy func(receiver epaxos.ReplicaID)
}

func (c Config) withDefaults() Config {
	c.ChunkBytes = cmp.Or(c.ChunkBytes, transferChunkBytes)
	c.BytesPerSecond = cmp.Or(c.BytesPerSecond, transferBytesPerSecond)
	if c.InBackground == nil {
		c.InBackground = func(read, done func()) { read(); done() }
	}
	if c.OnWrongCopy == nil {
		c.OnWrongCopy = func(epaxos.ReplicaID) {}
	}
	return c
}

// writeOverheadBytes is what a write counts in addition to its key and value, in a chunk and in the store.
const writeOverheadBytes = 32

// chunkBytes returns the size of a chunk, for windows and limits.
func chunkBytes(c *epaxos.StateChunk) int {
	size := writeOverheadBytes + len(c.AfterKey)
	for _, w := range c.Writes {
		size += writeOverheadBytes + len(w.Key) + len(w.Value)
	}
	return size
}

// isSameChunkPosition reports whether two chunks begin at the same key of the same changes.
func isSameChunkPosition(a, b *epaxos.StateChunk) bool {
	return a.SinceGroup == b.SinceGroup && a.AtGroup == b.AtGroup && bytes.Equal(a.AfterKey, b.AfterKey)
}
