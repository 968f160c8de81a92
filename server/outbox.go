package server

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

// Passes the messages of the node to the transport, and never waits for a peer. If a client writes one key after
// another, each Commit is soon followed by the next PreAccept. The outbox then holds the Commit back for a moment, so
// that the two share a packet.

// outbox sends the messages of each turn.
type outbox struct {
	loop   *loop
	host   *transport.Host // nil until the network is up
	framer framer

	commitDelay    commitDelay
	delayedCommits []epaxos.Envelope // Commits that are held back until a message must be sent at once
	delayTimer     *time.Timer       // runs while messages are delayed; when it fires, the event loop calls sendDelayed
}

func (o *outbox) init(l *loop) {
	o.loop = l
	o.delayTimer = time.NewTimer(commitDelayMax)
	o.delayTimer.Stop()
}

// send sends the messages of a turn, at the latest after commitDelayMax.
func (o *outbox) send(messages []epaxos.Envelope) {
	if len(messages) > 0 {
		o.passToTransport(o.takeDue(o.loop.now(), messages))
	}
}

// sendDelayed sends the Commits that takeDue has held back.
func (o *outbox) sendDelayed() {
	o.passToTransport(o.delayedCommits)
	o.delayedCommits = nil
}

// takeDue returns the messages to send now, starting with any delayed ones. If all messages may wait, it delays them
// instead.
func (o *outbox) takeDue(now time.Duration, messages []epaxos.Envelope) []epaxos.Envelope {
	wait := true
	for i := range messages {
		wait = o.commitDelay.mayDelay(now, &messages[i]) && wait
	}
	switch {
	case wait:
		if len(o.delayedCommits) == 0 {
			o.delayTimer.Reset(commitDelayMax)
		}
		o.delayedCommits = append(o.delayedCommits, messages...)
		return nil
	case len(o.delayedCommits) > 0:
		o.delayTimer.Stop()
		messages, o.delayedCommits = append(o.delayedCommits, messages...), nil
	}
	return messages
}

// passToTransport passes messages to the transport. It may drop them, which the protocol tolerates.
func (o *outbox) passToTransport(messages []epaxos.Envelope) {
	if len(messages) == 0 || o.host == nil {
		return
	}
	o.framer.begin(o.host, wire.FrameHeader(o.loop.node.LogPosition()))
	for i := range messages {
		o.framer.add(messages[i].To, flowOf(messages[i].Message), messages[i].Message)
	}
	o.framer.flush()
}

// hasStateChunksFor reports whether the transport still has parts of a state for a peer.
func (o *outbox) hasStateChunksFor(to epaxos.ReplicaID) bool {
	return o.host != nil && o.host.QueuedBytes(to, transport.Flow{Class: transport.Bulk}) > 0
}

// isBacklogged reports whether the queue to a peer is a quarter full.
func (o *outbox) isBacklogged(to epaxos.ReplicaID) bool {
	return o.host != nil && o.host.IsBacklogged(to)
}

const (
	// commitDelayMax is how long a Commit can wait for the next message to the same peer.
	commitDelayMax = 3 * time.Millisecond
	// peerActivePeriod is how long a peer receives each Commit at once after it has served a request itself.
	peerActivePeriod = time.Second
	// activePeersMax limits the peers that commitDelay remembers, so that the entries of former members do not accumulate.
	activePeersMax = 2 * epaxos.VotersMax
)

// commitDelay decides when a Commit waits for the next PreAccept, so that they share a packet (decision
// "All voters vote"). This is the case if we expect the PreAccept soon, and no write or linearizable read at the peer
// is likely to need the Commit. For the protocol, this is just a slower network.
type commitDelay struct {
	lastCommitAt time.Duration // when we last sent a Commit; 0 if a PreAccept has followed
	// proposesBackToBack is whether the last PreAccept followed a Commit within commitDelayMax.
	proposesBackToBack bool
	noDelayUntil       map[epaxos.ReplicaID]time.Duration // until when each peer receives Commits without a delay
}

// noteReceived marks a peer as active if its messages show that it serves requests. It must see every frame.
func (d *commitDelay) noteReceived(now time.Duration, from epaxos.ReplicaID, messages []epaxos.Message) {
	for _, m := range messages {
		switch m.(type) {
		case epaxos.PreAccept, epaxos.Forward, epaxos.ReadQuery, epaxos.GrantRequest:
			if d.noDelayUntil == nil || len(d.noDelayUntil) > activePeersMax {
				d.noDelayUntil = map[epaxos.ReplicaID]time.Duration{}
			}
			d.noDelayUntil[from] = now + peerActivePeriod
			return
		}
	}
}

// mayDelay reports whether a message may wait. It must see every outgoing message.
func (d *commitDelay) mayDelay(now time.Duration, e *epaxos.Envelope) bool {
	switch m := e.Message.(type) {
	case epaxos.PreAccept:
		if d.lastCommitAt > 0 {
			d.proposesBackToBack, d.lastCommitAt = now-d.lastCommitAt < commitDelayMax, 0
		}
	case epaxos.Commit:
		if m.Value.Kind == epaxos.Known { // otherwise it is a reply, or the end of a recovery
			d.lastCommitAt = now
			return d.proposesBackToBack && now >= d.noDelayUntil[e.To]
		}
	}
	return false
}
