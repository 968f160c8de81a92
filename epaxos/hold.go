package epaxos

import (
	"slices"
	"time"
)

// userHold stops users who outrun a link, a state transfer or a store (docs/protocol.md, rules U17, U20 and U21). It
// spares their keep-alives and expiries, but only at a low rate, because these can fill a link as well.
type userHold struct {
	users        []string
	sparedBytes  map[string]int // by account: what has passed a hold, and the rate has not covered yet
	periodEndsAt time.Duration
}

const (
	// sparedBytesDivisor is the ratio of Limits.InFlightBytes to what an account is spared in each Timing.Resend.
	sparedBytesDivisor = 32
	// sparedBurstPeriods is for how many such periods an account can save up its rate.
	sparedBurstPeriods = 3
	// sparedOverheadBytes is about what a short command takes on a link besides its Size.
	sparedOverheadBytes = 64
)

// HoldUsers keeps the commands of these users in the queue, and forwards none. Their keep-alives and expiries pass at a
// low rate (rule U17). The name of the service's account for a user (see Request.Account) only limits the expiries.
// The caller must repeat it before each Tick, and must not change the slice afterwards.
func (r *Replica) HoldUsers(now time.Duration, users []string) {
	r.advanceClock(now)
	h := &r.admission.hold
	if r.now >= h.periodEndsAt {
		//lint:ordered each entry is handled independently
		for account := range h.sparedBytes {
			if h.sparedBytes[account] -= r.admission.sparedBytesPerPeriod(); h.sparedBytes[account] <= 0 {
				delete(h.sparedBytes, account)
			}
		}
		h.periodEndsAt = r.now + r.timing.Resend
	}
	mayRelease := len(h.users) > 0
	if h.users = users; mayRelease {
		r.admitKeepAlivesFirst()
	}
}

// HoldsExpiries reports whether HoldUsers limits the requests on behalf of a user.
func (r *Replica) HoldsExpiries(user string) bool {
	return r.admission.hold.appliesTo(&Request{OnBehalfOf: user})
}

// PauseUsers keeps all commands of these users in the queue until the next call, including their keep-alives and
// expiries, because any command can extend a chain of dependencies (rule X17). The caller must not change the slice
// afterwards.
func (r *Replica) PauseUsers(now time.Duration, users []string) {
	r.advanceClock(now)
	mayRelease := len(r.admission.pausedUsers) > 0
	if r.admission.pausedUsers = users; mayRelease {
		r.admitKeepAlivesFirst()
	}
}

// admitKeepAlivesFirst is like admitFromQueue, but no expiry overtakes a keep-alive that fits.
func (r *Replica) admitKeepAlivesFirst() {
	r.admitFitting(func(c *Command) bool { return isKeepAlive(c) && r.admission.hasRoom(c) })
	r.admitFromQueue()
}

func (h *userHold) includes(user string) bool { return slices.Contains(h.users, user) }

func (h *userHold) appliesTo(r *Request) bool {
	return len(h.users) > 0 && (h.includes(r.Originator()) || h.includes(r.Account()))
}

func (a *admission) sparedBytesPerPeriod() int {
	return max(a.limits.InFlightBytes/sparedBytesDivisor, 1)
}

// waitsForHold reports whether HoldUsers keeps a command in the queue.
func (a *admission) waitsForHold(c *Command) bool {
	h, r := &a.hold, &c.Requests[0]
	switch {
	case !h.appliesTo(r):
		return false
	case r.OnBehalfOf == "" && c.kind() == ordinaryCommand:
		return true
	default: // the last command may exceed the burst, or a large one would never pass
		return h.sparedBytes[r.Account()] >= sparedBurstPeriods*a.sparedBytesPerPeriod()
	}
}

// countAdmitted counts a command as spared if its user is held.
func (h *userHold) countAdmitted(c *Command) {
	if r := &c.Requests[0]; h.appliesTo(r) {
		h.sparedBytes[r.Account()] += c.Size() + sparedOverheadBytes
	}
}

// isKeepAlive reports whether a command is a short operation of a user on its own session.
func isKeepAlive(c *Command) bool {
	return c.Requests[0].OnBehalfOf == "" && c.kind() == shortSessionOp
}
