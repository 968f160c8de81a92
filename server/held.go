package server

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	// holdMax is how long a Commit can wait for the next message to the same peer.
	holdMax = time.Millisecond
	// activeFor is how long a peer receives each Commit at once after it has served a request itself.
	activeFor = time.Second
)

// holding decides when a Commit should wait for the next PreAccept, so that they share a packet (decision 0033). This
// is the case if we expect the PreAccept soon, and no write or linearizable read at the peer is likely to need the
// Commit. For the protocol, this is just a slower network.
type holding struct {
	committed time.Duration                      // when we last sent a Commit; 0 if a PreAccept has followed
	dense     bool                               // the last PreAccept followed a Commit within holdMax
	active    map[epaxos.ReplicaID]time.Duration // until when
}

// received should be called with the messages of each frame.
func (h *holding) received(now time.Duration, from epaxos.ReplicaID, messages []epaxos.Message) {
	for _, m := range messages {
		switch m.(type) {
		case epaxos.PreAccept, epaxos.Forward, epaxos.ReadQuery:
			if h.active == nil || len(h.active) > framesMax {
				h.active = map[epaxos.ReplicaID]time.Duration{}
			}
			h.active[from] = now + activeFor
			return
		}
	}
}

// waits should be called with each outgoing message. It reports whether the message can wait.
func (h *holding) waits(now time.Duration, e *epaxos.Envelope) bool {
	switch m := e.Message.(type) {
	case epaxos.PreAccept:
		if h.committed > 0 {
			h.dense, h.committed = now-h.committed < holdMax, 0
		}
	case epaxos.Commit:
		if m.Value.Kind == epaxos.Known { // otherwise it is a reply, or the end of a recovery
			h.committed = now
			return h.dense && now >= h.active[e.To]
		}
	}
	return false
}
