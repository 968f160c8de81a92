package replica

import (
	"encoding/binary"
	"hash/crc64"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// State transfer (rules M9 to M11 in docs/protocol.md). The receiver requests the chunks, one after the other. Thus,
// the transfer is never faster than the receiver, and can be continued after a lost message or a restart. The sender
// only needs a pinned state and no memory.

// TransferConfig configures the speed of state transfers.
type TransferConfig struct {
	ChunkBytes     int // keys and values in one message; a single larger value is sent alone
	BytesPerSecond int // rate to all peers together
}

// With these defaults, a transfer uses a small part of the CPU time and of the network.
const (
	transferChunkBytes     = 256 << 10
	transferBytesPerSecond = 32 << 20
)

// TransferStatus describes the incoming and outgoing state transfers.
type TransferStatus struct {
	Source          epaxos.ReplicaID // the sender of the current transfer, or 0
	Full            bool             // a full transfer, not only the changes
	Bytes           uint64           // size of keys and values in the current or last transfer
	Keys            uint64
	BytesPerSecond  uint64 // bytes per second of the current or last transfer
	CompletedRounds uint64 // transfers completed since the start
	LastError       string // why the last transfer failed; empty if it succeeded

	LagGroups uint64        // how many groups a learner's state is behind its source
	Lag       time.Duration // the maximum age of a learner's state
	SentBytes uint64        // bytes of keys and values sent since the start
}

func (r *stateReceiver) status(now time.Duration) TransferStatus {
	s := TransferStatus{
		Source: r.source, Full: r.source != 0 && r.baseGroup == 0, Bytes: r.receivedBytes, Keys: r.keyCount,
		CompletedRounds: r.completedRounds, LastError: r.lastError,
	}
	if took := r.endedAt - r.startedAt; took > 0 && r.source == 0 {
		s.BytesPerSecond = r.receivedBytes * uint64(time.Second) / uint64(took)
	} else if took := now - r.startedAt; took > 0 && r.source != 0 {
		s.BytesPerSecond = r.receivedBytes * uint64(time.Second) / uint64(took)
	}
	if o := r.origin; r.epoch.role == Learner && o != nil {
		s.Lag = now - r.freshAsOf
		if p := r.peers.find(o.Replica); p != nil && p.logPosition.Group > o.Group {
			s.LagGroups = p.logPosition.Group - o.Group
		}
	}
	return s
}

var checksumTable = crc64.MakeTable(crc64.ECMA)

// initialChecksum returns the checksum of an empty transfer.
func initialChecksum(since, at uint64, e epaxos.Epoch, boundary bool) uint64 {
	var b [25]byte
	binary.BigEndian.PutUint64(b[:], since)
	binary.BigEndian.PutUint64(b[8:], at)
	binary.BigEndian.PutUint64(b[16:], uint64(e))
	if boundary {
		b[24] = 1
	}
	return crc64.Update(0, checksumTable, b[:])
}

// extendChecksum adds a key to the checksum. The result does not depend on how the state is divided into chunks.
func extendChecksum(sum uint64, w epaxos.StateWrite) uint64 {
	var b [9]byte
	binary.BigEndian.PutUint32(b[:4], uint32(len(w.Key)))
	binary.BigEndian.PutUint32(b[4:8], uint32(len(w.Value)))
	if w.Delete {
		b[8] = 1
	}
	sum = crc64.Update(sum, checksumTable, b[:])
	return crc64.Update(crc64.Update(sum, checksumTable, w.Key), checksumTable, w.Value)
}

// finalChecksum completes the checksum, so that it differs from the checksum of any prefix of the state.
func finalChecksum(sum uint64) uint64 { return crc64.Update(sum, checksumTable, []byte{1}) }

// stepTransfer processes a message of a state transfer. It returns false for all other messages.
func (n *Node) stepTransfer(p *peer, m epaxos.Message) bool {
	switch m := m.(type) {
	case epaxos.StateRequest:
		n.peers.noteEpoch(p, m.Epoch)
		if n.probationOver && n.role != Joining && p.isMember {
			n.stateSender.enqueue(n.now, p.Replica, m)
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
	r := &n.stateReceiver
	return r.source != 0 || n.role == Joining || n.role == Learner || n.peers.newestEpoch() > n.members.Epoch ||
		n.stateSender.hasRequests()
}

// advanceTransfers saves a received chunk, and sends the chunks that peers have requested. Save calls it.
func (n *Node) advanceTransfers() error {
	if err := n.stateReceiver.saveChunk(n.now); err != nil {
		return err
	}
	return n.stateSender.serve(n.now, n.send)
}

// finishTurn installs a state that has been received completely. It is the last part of a turn.
func (n *Node) finishTurn(answers []Answer) ([]Answer, error) {
	if !n.stateReceiver.staging.Complete || n.diskFullErr != nil {
		return answers, nil
	}
	return n.installState(answers)
}
