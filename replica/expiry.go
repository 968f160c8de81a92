package replica

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/replica/ttl"
)

// The part of the node in the expiry of keys (section E of docs/protocol.md).

// heldRequest is a request that is not proposed yet, because it waits for overdue keys to be deleted (rule E8).
type heldRequest struct {
	proposal  epaxos.ProposalID
	request   epaxos.Request
	footprint epaxos.Footprint
	arrivedAt time.Duration
}

// tickExpiry reads the clocks of the other voters, and proposes to delete the keys whose time is up.
func (n *Node) tickExpiry() {
	if query, due := n.clock.Tick(n.now, n.membership.Voters); due {
		for _, id := range n.membership.Voters {
			n.send(id, query)
		}
	}
	if err := n.timers.Tick(n.now, n.peers.ownRank(), n.proposeControl); err != nil {
		n.fatalErr = fmt.Errorf("read the timers of keys: %w", err)
	}
}

// stepClock handles the messages of rule E6, and reports whether m is one of them.
func (n *Node) stepClock(p *peer, m epaxos.Message) bool {
	switch m := m.(type) {
	case epaxos.ClockQuery:
		if reply, ok := n.clock.Answer(n.now, m); ok && n.probationOver && p.isMember {
			n.send(p.Replica, reply)
		}
	case epaxos.ClockReply:
		n.clock.NoteReply(n.now, p.Replica, m, n.membership.Voters)
	default:
		return false
	}
	return true
}

// agreedUnixMillis returns the time for a request that arrives now, or 0 if the clocks do not agree. It is an upper
// bound, so that no TTL begins early.
func (n *Node) agreedUnixMillis() uint64 {
	if _, latest, ok := n.clock.Bounds(n.now); ok {
		return uint64(latest.Milliseconds()) + 1
	}
	return 0
}

// awaitsExpiry reports whether a request must wait for keys that were overdue when it arrived, and has them deleted.
func (n *Node) awaitsExpiry(user string, f epaxos.Footprint, arrivedAt time.Duration) bool {
	waits, err := n.timers.ExpireOverdue(n.now, ttl.Request{User: user, Footprint: f, ArrivedAt: arrivedAt})
	n.fatalErr = cmp.Or(n.fatalErr, err)
	return waits
}

// releaseHeld proposes the held requests that need not wait any more, and the deletes that others wait for. It aborts
// the requests that this replica cannot propose.
func (n *Node) releaseHeld(answers []Answer) []Answer {
	unavailable := n.checkAvailable()
	if n.timers.TakeProgress() || unavailable != nil {
		n.held = slices.DeleteFunc(n.held, func(r *heldRequest) bool {
			err := unavailable
			if err == nil {
				if n.awaitsExpiry(r.request.User, r.footprint, r.arrivedAt) {
					return false
				}
				err = n.proposeNow(r.proposal, r.request, r.footprint)
			}
			if err != nil {
				answers = append(answers, Answer{Proposal: r.proposal, Aborted: true, Cause: err})
			}
			return true
		})
	}
	n.timers.ProposeBatches(n.proposeControl)
	return answers
}

// cancelHeld removes a held request, and reports whether there was one with this ID.
func (n *Node) cancelHeld(id epaxos.ProposalID) bool {
	i := slices.IndexFunc(n.held, func(r *heldRequest) bool { return r.proposal == id })
	if i >= 0 {
		n.held = slices.Delete(n.held, i, i+1)
	}
	return i >= 0
}
