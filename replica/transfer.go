package replica

import (
	"bytes"
	"cmp"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/replica/peers"
)

// State transfer (rules M9 to M11 and M17 in docs/protocol.md). The source sends a state, or its differences from one
// that the receiver includes, as a sequence of chunks. A window of them may be unacknowledged, so the transfer fills a
// long link, but is never faster than the receiver. It continues after lost messages and after a restart of either
// side.

// TransferConfig configures the speed of state transfers.
type TransferConfig struct {
	ChunkBytes     int // keys and values in one message; a single larger value is sent alone
	BytesPerSecond int // rate to all peers together
	// IsQueued reports whether chunks for a peer are still waiting to be sent. They are not repeated then. It may be nil.
	IsQueued func(peer epaxos.ReplicaID) bool
	// InBackground must call read on another goroutine, then call done on that of the node, and then run a turn. A chunk
	// can take seconds to read, because the store must skip old versions and unchanged or deleted keys. If InBackground
	// is nil, Save reads the chunks itself.
	InBackground func(read, done func())
}

// With these defaults, a transfer uses a small part of the CPU time and of the network.
const (
	transferChunkBytes     = 256 << 10
	transferBytesPerSecond = 32 << 20
)

// These are in multiples of TransferConfig.ChunkBytes.
const (
	windowChunks = 32 // what may be unacknowledged: by default enough for the full rate at a round trip of 250 ms
	stageChunks  = 16 // what the receiver collects in memory before it stages it
)

func (c TransferConfig) withDefaults() TransferConfig {
	c.ChunkBytes = cmp.Or(c.ChunkBytes, transferChunkBytes)
	c.BytesPerSecond = cmp.Or(c.BytesPerSecond, transferBytesPerSecond)
	if c.InBackground == nil {
		c.InBackground = func(read, done func()) { read(); done() }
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

// haveSameStart reports whether two chunks begin at the same key of the same changes.
func haveSameStart(a, b *epaxos.StateChunk) bool {
	return a.SinceGroup == b.SinceGroup && a.AtGroup == b.AtGroup && bytes.Equal(a.AfterKey, b.AfterKey)
}

// TransferStatus describes the incoming and outgoing state transfers.
type TransferStatus struct {
	Source          epaxos.ReplicaID // the sender of the current transfer, or 0
	Full            bool             // whether the whole state is transferred, and not only the changes
	Bytes           uint64           // size of keys and values in the current or last transfer
	TotalBytes      uint64           // an estimate of Bytes at the end of the current transfer; 0 if unknown
	Keys            uint64
	BytesPerSecond  uint64 // bytes per second of the current or last transfer
	CompletedRounds uint64 // transfers completed since the start
	LastError       string // why the last transfer failed; empty if it succeeded
	NeededFreeBytes uint64 // the free disk space that a transfer waits for, or 0

	LagGroups uint64        // how many log groups a learner's state is behind its source
	Lag       time.Duration // the maximum age of a learner's state
	SentBytes uint64        // bytes of keys and values sent since the start
}

func (r *stateReceiver) status(now time.Duration) TransferStatus {
	s := r.lastTransfer
	if r.source != 0 {
		s = r.incoming.status(now)
	}
	s.CompletedRounds, s.LastError, s.NeededFreeBytes = r.completedRounds, r.lastError, r.neededFreeBytes
	if o := r.origin; r.epoch.role == Learner && o != nil {
		s.Lag = now - r.freshAsOf
		if p := r.peers.Find(o.Replica); p != nil && p.LogPosition.Group > o.Group {
			s.LagGroups = p.LogPosition.Group - o.Group
		}
	}
	return s
}

func (in *incoming) status(now time.Duration) TransferStatus {
	s := TransferStatus{
		Source: in.source, Full: in.stateChosen() && in.progress.SinceGroup == 0, Bytes: in.progress.Bytes,
		TotalBytes: max(in.progress.TotalBytes, in.progress.Bytes), Keys: in.keyCount,
	}
	if took := now - in.startedAt; took > 0 { // the first burst exceeds the rate, so average over a second
		s.BytesPerSecond = uint64(float64(in.progress.Bytes-in.bytesAtStart) / max(took, time.Second).Seconds())
	}
	return s
}

// stepTransfer processes a message of a state transfer. It returns false for all other messages.
func (n *Node) stepTransfer(p *peers.Peer, m epaxos.Message) bool {
	switch m := m.(type) {
	case epaxos.StateRequest:
		n.peers.NoteEpoch(p, m.Epoch)
		if n.probationOver && n.role != Joining && p.IsMember() {
			n.stateSender.onStateRequest(n.now, p, &m)
		}
	case epaxos.StateChunk:
		n.stateReceiver.onStateChunk(n.now, p, m)
	default:
		return false
	}
	return true
}

// transferring reports whether regular ticks are required for a transfer.
func (n *Node) transferring() bool {
	return n.stateReceiver.source != 0 || n.role == Joining || n.role == Learner ||
		n.peers.NewestEpoch() > n.members.Epoch || n.stateSender.hasChunksDue()
}

// advanceTransfers saves the received chunks, and sends the next ones. Save calls it.
func (n *Node) advanceTransfers() error {
	if err := n.stateReceiver.saveChunks(n.now); err != nil {
		return err
	}
	return n.stateSender.serve(n.now)
}

// finishTurn installs a state that has been received completely. It is the last part of a turn.
func (n *Node) finishTurn(answers []Answer) ([]Answer, error) {
	if !n.stateReceiver.progress.Complete || n.diskFullErr != nil {
		return answers, nil
	}
	return n.installState(answers)
}
