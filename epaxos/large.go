package epaxos

import (
	"slices"
	"time"
)

// A large command can take seconds to cross a lossy link between regions, which is longer than our timeouts (rule
// L13). If we sent it again each time, the copies would use up the link, and no vote would get through any more.

const (
	// largeBytes is the size above which the time to send a command mainly depends on the bandwidth.
	largeBytes = 64 << 10
	// slowLink is the lowest bandwidth that we expect, in bytes per second.
	slowLink = 64 << 10
)

// transit returns how much longer than a round trip it may take to send a command.
func transit(c *Command) time.Duration {
	if c == nil || c.Size() <= largeBytes {
		return 0
	}
	return time.Duration(c.Size()) * time.Second / slowLink
}

// parcel identifies a message that contains a command.
type parcel struct {
	id     InstanceID
	ballot Ballot
	kind   string
}

// sentParcel is a large message that may not have arrived yet.
type sentParcel struct {
	parcel
	sent, overdue time.Duration
}

func parcelOf(m Message) (parcel, *Command) {
	switch m := m.(type) {
	case PreAccept:
		return parcel{m.ID, Ballot{}, "PreAccept"}, m.Command
	case Accept:
		return parcel{m.ID, m.Ballot, "Accept"}, m.Value.Command
	case Commit:
		return parcel{m.ID, Ballot{}, "Commit"}, m.Value.Command
	case RecoverReply:
		return parcel{m.ID, m.Ballot, "RecoverReply"}, m.Value.Command
	case Validate:
		return parcel{m.ID, m.Ballot, "Validate"}, m.Command
	default:
		return parcel{}, nil
	}
}

// parcelsMax limits the large messages that we remember for each peer.
const parcelsMax = 256

// underWay reports whether a large message to a peer would only repeat one that may still arrive. Otherwise, it
// remembers the message.
func (r *Replica) underWay(to int, m Message) bool {
	this, command := parcelOf(m)
	takes := transit(command)
	if takes == 0 || r.ended { // after the end, we would get no reply to a Probe
		return false
	}
	p := &r.peers[to]
	if slices.ContainsFunc(p.parcels, func(s sentParcel) bool {
		// A peer that fetches a decision may only be waiting for the PreAccept.
		return r.now < s.overdue && (s.parcel == this || s.id == this.id && this.kind == "Commit")
	}) {
		return true
	}
	begins := r.now
	if n := len(p.parcels); n > 0 { // it has to wait for the previous ones
		begins = min(max(begins, p.parcels[n-1].overdue), r.now+time.Minute)
		p.parcels = p.parcels[n/parcelsMax:]
	}
	p.parcels = append(p.parcels, sentParcel{this, r.now, begins + takes})
	return false
}

// arrived is called with the time of a Probe that a peer has returned. Messages usually arrive in order, so all earlier
// ones have arrived or are lost.
func (p *peer) arrived(probed time.Duration) {
	p.parcels = slices.DeleteFunc(p.parcels, func(s sentParcel) bool { return s.sent < probed })
}
