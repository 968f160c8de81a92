package server

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	// commitDelayMax is how long a Commit can wait for the next message to the same peer.
	commitDelayMax = time.Millisecond
	// peerActivePeriod is how long a peer receives each Commit at once after it has served a request itself.
	peerActivePeriod = time.Second
)

// commitDelay decides when a Commit waits for the next PreAccept, so that they share a packet (decision 0033). This is
// the case if we expect the PreAccept soon, and no write or linearizable read at the peer is likely to need the Commit.
// For the protocol, this is just a slower network.
type commitDelay struct {
	lastCommit  time.Duration                      // when we last sent a Commit; 0 if a PreAccept has followed
	backToBack  bool                               // the last PreAccept followed a Commit within commitDelayMax
	activeUntil map[epaxos.ReplicaID]time.Duration // until when
}

// noteReceived marks a peer as active if its messages show that it serves requests. It must see every frame.
func (h *commitDelay) noteReceived(now time.Duration, from epaxos.ReplicaID, messages []epaxos.Message) {
	for _, m := range messages {
		switch m.(type) {
		case epaxos.PreAccept, epaxos.Forward, epaxos.ReadQuery:
			if h.activeUntil == nil || len(h.activeUntil) > bufferedPeersMax {
				h.activeUntil = map[epaxos.ReplicaID]time.Duration{}
			}
			h.activeUntil[from] = now + peerActivePeriod
			return
		}
	}
}

// mayDelay reports whether a message may wait. It must see every outgoing message.
func (h *commitDelay) mayDelay(now time.Duration, e *epaxos.Envelope) bool {
	switch m := e.Message.(type) {
	case epaxos.PreAccept:
		if h.lastCommit > 0 {
			h.backToBack, h.lastCommit = now-h.lastCommit < commitDelayMax, 0
		}
	case epaxos.Commit:
		if m.Value.Kind == epaxos.Known { // otherwise it is a reply, or the end of a recovery
			h.lastCommit = now
			return h.backToBack && now >= h.activeUntil[e.To]
		}
	}
	return false
}
