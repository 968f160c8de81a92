package replica

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/storage"
)

// stateSender sends chunks of the applied state to peers that request them, at a limited rate.
type stateSender struct {
	config        TransferConfig
	store         storage.Versions
	epoch         *epoch       // the current epoch of this replica
	recipients    []*recipient // ordered by replica
	nextRecipient int          // index of the next recipient
	creditBytes   int          // bytes that we can send now; a single chunk may exceed it
	refilledAt    time.Duration
	sentBytes     uint64
}

// recipient is a peer that receives our state.
type recipient struct {
	replica        epaxos.ReplicaID
	request        *epaxos.StateRequest // not answered yet
	requestedAt    time.Duration
	baseView       stateView // the state that it has
	targetView     stateView // the state that it is receiving
	epochStartView stateView // the state at the beginning of a later epoch
}

// stateView identifies a state by the log group that completed it.
type stateView struct {
	group        uint64
	epoch        epaxos.Epoch
	isEpochStart bool // the state at the beginning of the epoch
	pinned       bool
	executed     epaxos.Dependencies
}

const (
	recipientTimeout   = 30 * time.Second // how long we keep the views of a silent recipient
	writeOverheadBytes = 32               // overhead of a key in a chunk
	burstsPerSecond    = 8                // we can send 1/8 of a second's bytes at once
	transferRateMax    = 1 << 30          // limits the rate, so that the computation does not overflow
)

func newStateSender(store storage.Versions, e *epoch, t TransferConfig) stateSender {
	t.ChunkBytes = cmp.Or(t.ChunkBytes, transferChunkBytes)
	t.BytesPerSecond = cmp.Or(t.BytesPerSecond, transferBytesPerSecond)
	return stateSender{config: t, store: store, epoch: e, creditBytes: t.ChunkBytes}
}

func (s *stateSender) hasRequests() bool {
	return slices.ContainsFunc(s.recipients, func(a *recipient) bool { return a.request != nil })
}

// enqueue keeps the newest request of a replica until serve responds to it.
func (s *stateSender) enqueue(now time.Duration, from epaxos.ReplicaID, m epaxos.StateRequest) {
	at, found := slices.BinarySearchFunc(s.recipients, from, func(a *recipient, id epaxos.ReplicaID) int {
		return int(int64(a.replica) - int64(id))
	})
	if !found {
		s.recipients = slices.Insert(s.recipients, at, &recipient{replica: from})
	}
	s.recipients[at].request, s.recipients[at].requestedAt = &m, now
}

// serve sends at most one chunk to each recipient, without exceeding the configured rate.
func (s *stateSender) serve(now time.Duration, send func(epaxos.ReplicaID, epaxos.Message)) error {
	s.refillCredit(now)
	for range s.recipients {
		if s.creditBytes <= 0 {
			return nil
		}
		a := s.recipients[s.nextRecipient%len(s.recipients)]
		s.nextRecipient++
		if a.request == nil {
			continue
		}
		request := a.request
		a.request = nil
		chunk, err := s.nextChunk(a, request)
		if err != nil {
			return err
		}
		send(a.replica, chunk)
	}
	return nil
}

func (s *stateSender) refillCredit(now time.Duration) {
	rate := min(s.config.BytesPerSecond, transferRateMax)
	elapsed := min(now-s.refilledAt, time.Second)
	s.creditBytes = min(s.creditBytes+int(elapsed)*rate/int(time.Second), max(rate/burstsPerSecond, s.config.ChunkBytes))
	s.refilledAt = now
}

// nextChunk reads the next chunk for a recipient.
func (s *stateSender) nextChunk(a *recipient, r *epaxos.StateRequest) (epaxos.StateChunk, error) {
	c := epaxos.StateChunk{
		SinceGroup: r.SinceGroup, AtGroup: r.AtGroup, Epoch: s.epoch.members.Epoch, AfterKey: r.AfterKey,
	}
	if r.AtGroup == 0 && !s.chooseState(a, r) || r.AtGroup != 0 && !s.resume(a, r.AtGroup) {
		c.Unavailable = true
		return c, nil
	}
	v := &a.targetView
	c.AtGroup, c.Epoch, c.EpochStart, c.Executed, c.Checksum = v.group, v.epoch, v.isEpochStart, v.executed, r.Checksum
	if r.AfterKey == nil {
		c.Checksum = initialChecksum(r.SinceGroup, v.group, v.epoch, v.isEpochStart)
	}
	size := 0
	err := s.store.Changes(r.SinceGroup, v.group, r.AfterKey, func(w storage.Write) error {
		more := len(w.Key) + len(w.Value) + writeOverheadBytes
		if len(c.Writes) > 0 && size+more > s.config.ChunkBytes {
			return errStopIteration
		}
		size += more
		write := epaxos.StateWrite{Key: bytes.Clone(w.Key), Value: bytes.Clone(w.Value), Delete: w.Delete}
		c.Writes, c.Checksum = append(c.Writes, write), extendChecksum(c.Checksum, write)
		s.sentBytes += uint64(len(w.Key) + len(w.Value))
		return nil
	})
	switch {
	case errors.Is(err, errStopIteration):
	case errors.Is(err, storage.ErrGone):
		c = epaxos.StateChunk{
			SinceGroup: r.SinceGroup, AtGroup: r.AtGroup, Epoch: s.epoch.members.Epoch, AfterKey: r.AfterKey, Unavailable: true,
		}
	case err != nil:
		return c, fmt.Errorf("read the state of group %d for replica %d: %w", v.group, a.replica, err)
	default:
		c.Last, c.Checksum = true, finalChecksum(c.Checksum)
	}
	s.creditBytes -= size
	return c, nil
}

// chooseState determines which state to send to a recipient. A voter always gets the state at the beginning of the
// epoch (rule M9). A learner gets the newest state, but must not skip the beginning of an epoch (rule M11).
func (s *stateSender) chooseState(a *recipient, r *epaxos.StateRequest) bool {
	switch {
	case r.SinceGroup > 0 && r.SinceGroup == a.targetView.group:
		s.releaseView(&a.baseView)
		a.baseView, a.targetView = a.targetView, stateView{}
	case r.SinceGroup == 0 || r.SinceGroup != a.baseView.group:
		s.releaseView(&a.baseView)
	}
	s.releaseView(&a.targetView)
	held := s.store.Held()
	_, votes, _ := s.epoch.members.Find(a.replica)
	switch {
	case r.Epoch > s.epoch.members.Epoch, votes && r.Epoch == s.epoch.members.Epoch:
		return false // the recipient is ahead of us, or already votes in this epoch
	case held > r.SinceGroup && (votes || r.SinceGroup > 0):
		a.targetView = stateView{group: held, epoch: s.epoch.members.Epoch, isEpochStart: true}
		if a.epochStartView.group == held {
			a.targetView, a.epochStartView = a.epochStartView, stateView{}
		}
		a.targetView.executed = make(epaxos.Dependencies, s.epoch.membership.N())
	case votes:
		return false
	default:
		a.targetView = stateView{
			group: s.store.Pin(), epoch: s.epoch.members.Epoch, pinned: true,
		}
		if s.epoch.core != nil {
			a.targetView.executed = s.epoch.epaxos.Watermarks().Executed.Clone()
		}
	}
	if a.epochStartView.group <= a.targetView.group {
		s.releaseView(&a.epochStartView)
	}
	return true
}

// resume makes the state at the given group the target of a recipient again, even after a restart of this replica. It
// returns false if that state is no longer available.
func (s *stateSender) resume(a *recipient, at uint64) bool {
	if a.targetView.group == at {
		return true
	}
	if at != s.store.Held() {
		return false
	}
	s.releaseView(&a.targetView)
	a.targetView = stateView{
		group: at, epoch: s.epoch.members.Epoch, isEpochStart: true,
		executed: make(epaxos.Dependencies, s.epoch.membership.N()),
	}
	return true
}

func (s *stateSender) releaseView(v *stateView) {
	if v.pinned {
		s.store.Unpin(v.group)
	}
	*v = stateView{}
}

// pinEpochStart keeps the state at the beginning of an epoch for all recipients. They would be unable to continue
// without it, and the store may no longer hold it when they request it.
func (s *stateSender) pinEpochStart(e epaxos.Epoch) {
	for _, a := range s.recipients {
		s.releaseView(&a.epochStartView)
		a.epochStartView = stateView{group: s.store.Pin(), epoch: e, isEpochStart: true, pinned: true}
	}
}

// releaseRecipients releases the views of recipients that have been silent for too long. If all is set, all views are
// released.
func (s *stateSender) releaseRecipients(now time.Duration, all bool) {
	s.recipients = slices.DeleteFunc(s.recipients, func(a *recipient) bool {
		if !all && now-a.requestedAt < recipientTimeout {
			return false
		}
		s.releaseView(&a.baseView)
		s.releaseView(&a.targetView)
		s.releaseView(&a.epochStartView)
		return true
	})
}
