// Package share divides the resources of a replica between its users (rule U7 of docs/protocol.md).
//
// A Pool divides what users hold, such as connections or bytes of memory. A Queue and a Budget divide time.
// docs/limits.md lists the resources. The types are not safe for concurrent use. They are deterministic, except for a
// Budget with a stopwatch.
package share

import "fmt"

// Pool counts how much of one resource each user holds.
//
// A user may hold three quarters of what the other users have left, so there is room for the next user without knowing
// how many there are. These are the dynamic thresholds of Choudhury and Hahne (IEEE/ACM Transactions on Networking,
// 1998). The last sixteenth is reserved for administrators. The empty name stands for the service itself, which may use
// all that is left.
type Pool struct {
	capacity int
	held     map[string]int
	total    int
	excess   int  // the sum of excessOf for all users
	scarce   bool // see SetScarce
}

// NewPool returns an empty pool. The capacity has the unit of the resource.
func NewPool(capacity int) *Pool { return &Pool{capacity: capacity, held: map[string]int{}} }

// ScarceDivisor limits a restricted user to a quarter of a scarce resource. This is more than the 3/16 that it gets
// if another user holds a full share.
const ScarceDivisor = 4

// SetScarce sets whether restricted users may only hold a quarter of the capacity each. Those who hold more keep it.
func (p *Pool) SetScarce(scarce bool) { p.scarce = scarce }

// Room returns how much more a user may take. It is negative if the user holds more than the current share.
func (p *Pool) Room(user string, admin bool) int {
	held := p.held[user]
	free := p.capacity - p.total + p.excess - p.excessOf(user, held)
	if user == "" {
		return free
	}
	keep := max(free+held, 0) / 4
	if admin {
		return free - keep
	}
	room := free - max(keep, p.capacity/16)
	if p.scarce {
		return min(room, p.capacity/ScarceDivisor-held)
	}
	return room
}

// RoomAlone returns the room that a user would have if no other one held anything.
func (p *Pool) RoomAlone(user string, admin bool) int {
	if p.scarce && !admin {
		return p.capacity/ScarceDivisor - p.held[user]
	}
	return p.capacity - p.capacity/4 - p.held[user]
}

// CheckRoom returns an error that wraps full if a user has no room.
func (p *Pool) CheckRoom(user string, admin bool, full error) error {
	if p.Room(user, admin) > 0 {
		return nil
	}
	return fmt.Errorf("user %q has %d, and all users have %d: %w", user, p.Held(user), p.Total(), full)
}

// Admits reports whether a user may add n now. Unlike Take, it lets a user exceed its share:
//
//   - A user who holds nothing may add any amount.
//   - Every user may hold a 64th of the capacity, even if the pool is full.
//   - A user who has any room may hold up to three quarters of the capacity after adding n. If it had to wait for room
//     for all of n, another user could starve it by taking whatever is released.
//   - The user with the most can repeat that for good. So others may have the share that they would get if it held no
//     more than each of two busy users, which is three sevenths.
func (p *Pool) Admits(user string, admin bool, n int) bool {
	held := p.held[user]
	return held == 0 || held+n <= p.MinShare() || p.Room(user, admin) > 0 && p.excessOf(user, held+n) == 0 ||
		held+n <= p.shareBesideLargest(user)
}

// shareBesideLargest returns the share of a user if the other one with the most only counts with three sevenths of the
// capacity. It is 0 if none has that much.
func (p *Pool) shareBesideLargest(user string) int {
	even, largest := p.capacity/7*3, p.largestBeside(user)
	if largest <= even {
		return 0
	}
	share := p.shareWithout(user, largest-even)
	if p.scarce {
		return min(share, p.capacity/ScarceDivisor)
	}
	return share
}

// ShareWithoutLargest returns what a restricted user might hold if the resource were not scarce, and the other user
// with the most held nothing.
func (p *Pool) ShareWithoutLargest(user string) int {
	return p.shareWithout(user, p.largestBeside(user))
}

// shareWithout returns the share of a restricted user if the others held less by this amount.
func (p *Pool) shareWithout(user string, ignored int) int {
	left := p.capacity - (p.total - p.held[user] - ignored)
	return left - max(left/4, p.capacity/16)
}

// largestBeside returns the most that any other user holds, except the service.
func (p *Pool) largestBeside(user string) (largest int) {
	//lint:ordered the maximum does not depend on the order
	for other, held := range p.held {
		if other != user && other != "" {
			largest = max(largest, held)
		}
	}
	return largest
}

// Capacity returns the size of the resource.
func (p *Pool) Capacity() int { return p.capacity }

// MinShare returns what Admits lets every user hold.
func (p *Pool) MinShare() int { return p.capacity / 64 }

// Take adds n to what a user holds if there is room for it, and reports whether there was.
func (p *Pool) Take(user string, admin bool, n int) bool {
	if p.Room(user, admin) < n {
		return false
	}
	p.Add(user, n)
	return true
}

// Add adds n to what a user holds, even if there is no room. A negative n releases the resource.
func (p *Pool) Add(user string, n int) {
	before := p.held[user]
	p.total += n
	p.excess += p.excessOf(user, before+n) - p.excessOf(user, before)
	if before+n == 0 {
		delete(p.held, user)
	} else {
		p.held[user] = before + n
	}
}

// excessOf returns what a user holds beyond three quarters of the capacity. This part does not reduce the room of other
// users. An excess is possible because some resources are checked when a request is proposed, but only added when it
// executes. A burst of one user can thus exceed the capacity, and this must not lock other users out.
func (p *Pool) excessOf(user string, held int) int {
	if user == "" {
		return 0
	}
	return max(held-(p.capacity-p.capacity/4), 0)
}

// Held returns what a user holds.
func (p *Pool) Held(user string) int { return p.held[user] }

// Total returns what all users hold.
func (p *Pool) Total() int { return p.total }
