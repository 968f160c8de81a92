package epaxos

import (
	"slices"
	"time"
)

// A user whose commands keep depending on later ones is paused, so that this chain ends (docs/protocol.md, rule X17).
// This only delays proposals, so safety does not depend on it.

// chainPause keeps all commands of a user in the queue, including its keep-alives and expiries.
type chainPause struct {
	user     string
	until    time.Duration
	deadline time.Duration // limits until, because another user may be the one who keeps the chain growing
}

// ChainAgeMax returns for how long a chain of dependencies may grow.
func (r *Replica) ChainAgeMax() time.Duration {
	const roundTrips = 3
	return min(max(r.timing.Resend/3, roundTrips*slices.Max(r.homes.roundTrips[r.column])), 2*r.timing.Resend)
}

// EndChains pauses the users whose chains grow for longer than ChainAgeMax. A pause outlasts the last such call by
// half of that time, so that those of all leaders overlap. The caller must call it with each Tick.
func (r *Replica) EndChains(now time.Duration, users []string) {
	r.advanceClock(now)
	a := &r.admission
	mayRelease := len(a.pauses) > 0
	for _, user := range users {
		i := slices.IndexFunc(a.pauses, func(p chainPause) bool { return p.user == user })
		if i < 0 {
			i, a.pauses = len(a.pauses), append(a.pauses, chainPause{user: user, deadline: r.now + 3*r.ChainAgeMax()})
		}
		a.pauses[i].until = min(r.now+r.ChainAgeMax()/2, a.pauses[i].deadline)
	}
	a.pauses = slices.DeleteFunc(a.pauses, func(p chainPause) bool { return r.now >= p.until })
	if mayRelease {
		r.admitFromQueue()
	}
}

func (a *admission) waitsForChain(c *Command) bool {
	return slices.ContainsFunc(a.pauses, func(p chainPause) bool { return p.user == c.Requests[0].Originator() })
}
