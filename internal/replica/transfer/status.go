package transfer

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
)

// A transfer of a large state can take hours. So operators can see how far it has come, how fast it is, and why the
// last one has failed.

// Status describes the incoming and outgoing state transfers.
type Status struct {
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

// Status returns the status, without SentBytes.
func (r *Receiver) Status(now time.Duration) Status {
	s := r.lastTransfer
	if r.source != 0 {
		s = r.incomingTransfer.status(now)
	}
	s.CompletedRounds = r.completedRounds
	s.LastError = r.lastError
	s.NeededFreeBytes = r.neededFreeBytes
	if o := r.origin; r.Replica.Role() == epochs.Learner && o != nil {
		s.Lag = now - r.freshAsOf
		if p := r.Peers.Find(o.Replica); p != nil && p.LogPosition.Group > o.Group {
			s.LagGroups = p.LogPosition.Group - o.Group
		}
	}
	return s
}

func (in *incomingTransfer) status(now time.Duration) Status {
	s := Status{
		Source: in.source, Full: in.hasFirstChunk() && in.progress.SinceGroup == 0, Bytes: in.progress.Bytes,
		TotalBytes: max(in.progress.TotalBytes, in.progress.Bytes), Keys: in.keyCount,
	}
	if took := now - in.startedAt; took > 0 { // the first burst exceeds the rate, so average over a second
		s.BytesPerSecond = uint64(float64(in.progress.Bytes-in.bytesAtStart) / max(took, time.Second).Seconds())
	}
	return s
}
