package epaxos

import (
	"slices"
	"time"
)

// A large command can take seconds to cross a lossy link between regions, which is longer than our timeouts (rule
// L13). If we sent it again each time, the copies would use up the link, and no vote would get through any more.

const (
	// largeCommandBytes is the size above which the time to send a command mainly depends on the bandwidth.
	largeCommandBytes = 64 << 10
	// bandwidthMin is the lowest bandwidth that we expect, in bytes per second.
	bandwidthMin = 64 << 10
)

// transferTime returns how much longer than a round trip it may take to send a command.
func transferTime(c *Command) time.Duration {
	if c == nil || c.Size() <= largeCommandBytes {
		return 0
	}
	return time.Duration(c.Size()) * time.Second / bandwidthMin
}

// largeMessage identifies a message that contains a command.
type largeMessage struct {
	id     InstanceID
	ballot Ballot
	kind   string
}

// sentLargeMessage is a large message that may not have arrived yet.
type sentLargeMessage struct {
	largeMessage
	sentAt, deadline time.Duration
}

func largeMessageOf(m Message) (largeMessage, *Command) {
	switch m := m.(type) {
	case PreAccept:
		return largeMessage{m.ID, Ballot{}, "PreAccept"}, m.Command
	case Accept:
		return largeMessage{m.ID, m.Ballot, "Accept"}, m.Value.Command
	case Commit:
		return largeMessage{m.ID, Ballot{}, "Commit"}, m.Value.Command
	case RecoverReply:
		return largeMessage{m.ID, m.Ballot, "RecoverReply"}, m.Value.Command
	case Validate:
		return largeMessage{m.ID, m.Ballot, "Validate"}, m.Command
	default:
		return largeMessage{}, nil
	}
}

// largeMessagesMax limits the large messages that we remember for each peer.
const largeMessagesMax = 256

// suppressLargeResend reports whether a large message to a peer would only repeat one that may still arrive.
// Otherwise, it remembers the message.
func (r *Replica) suppressLargeResend(to int, m Message) bool {
	message, command := largeMessageOf(m)
	duration := transferTime(command)
	if duration == 0 || r.epochEnded { // after the end, we would get no reply to a Probe
		return false
	}
	p := &r.peers[to]
	if slices.ContainsFunc(p.largeInFlight, func(s sentLargeMessage) bool {
		// A peer that fetches a decision may only be waiting for the PreAccept.
		return r.now < s.deadline && (s.largeMessage == message || s.id == message.id && message.kind == "Commit")
	}) {
		return true
	}
	start := r.now
	if n := len(p.largeInFlight); n > 0 { // the message queues behind the previous ones
		start = min(max(start, p.largeInFlight[n-1].deadline), r.now+time.Minute)
		p.largeInFlight = p.largeInFlight[n/largeMessagesMax:]
	}
	p.largeInFlight = append(p.largeInFlight, sentLargeMessage{message, r.now, start + duration})
	return false
}

// dropLargeSentBefore forgets the large messages that were sent before a Probe which the peer has returned. Messages
// usually arrive in order, so all earlier ones have arrived or are lost.
func (p *peer) dropLargeSentBefore(probed time.Duration) {
	p.largeInFlight = slices.DeleteFunc(p.largeInFlight, func(s sentLargeMessage) bool { return s.sentAt < probed })
}
