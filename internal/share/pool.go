// Package share divides the resources of a replica between its users (rule U7 of docs/internals/protocol).
//
// A Pool divides what users hold, such as connections or bytes of memory. A Queue and a TurnBudget divide time.
// docs/limits.md lists the resources. The types are not safe for concurrent use. They are deterministic, except for a
// TurnBudget with a stopwatch.
package share

import "fmt"

// Pool counts how much of one resource each user holds.
//
// A user may hold three quarters of what the other users have left, so there is room for the next user without knowing
// how many there are. These are the dynamic thresholds of Choudhury and Hahne (IEEE/ACM Transactions on Networking,
// 1998). The last sixteenth is reserved for administrators. The empty name stands for the service itself, which may use
// all that is left.
type Pool struct {
	capacity    int
	used        map[string]int
	totalUsed   int
	totalExcess int // the sum of excessOf for all users
}

// NewPool returns an empty pool. The capacity has the unit of the resource.
func NewPool(capacity int) *Pool { return &Pool{capacity: capacity, used: map[string]int{}} }

// Room returns how much more a user may take. It is negative if the user holds more than the current share.
func (p *Pool) Room(user string, admin bool) int {
	used := p.used[user]
	free := p.capacity - p.totalUsed + p.totalExcess - p.excessOf(user, used)
	if user == "" {
		return free
	}
	keep := max(free+used, 0) / 4
	if admin {
		return free - keep
	}
	return free - max(keep, p.capacity/16)
}

// RoomWithoutOthers returns the room that a user would have if no other one held anything.
func (p *Pool) RoomWithoutOthers(user string) int { return p.capacity - p.capacity/4 - p.used[user] }

// CheckRoom returns an error that wraps full if a user has no room.
func (p *Pool) CheckRoom(user string, admin bool, full error) error {
	if p.Room(user, admin) > 0 {
		return nil
	}
	return fmt.Errorf("user %q has %d, and all users have %d: %w", user, p.Used(user), p.TotalUsed(), full)
}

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
	before := p.used[user]
	p.totalUsed += n
	p.totalExcess += p.excessOf(user, before+n) - p.excessOf(user, before)
	if before+n == 0 {
		delete(p.used, user)
	} else {
		p.used[user] = before + n
	}
}

// excessOf returns what a user holds beyond three quarters of the capacity. This part does not reduce the room of other
// users. An excess is possible because some resources are checked when a request is proposed, but only added when it
// executes. A burst of one user can thus exceed the capacity, and this must not lock other users out.
func (p *Pool) excessOf(user string, used int) int {
	if user == "" {
		return 0
	}
	return max(used-(p.capacity-p.capacity/4), 0)
}

// Used returns what a user holds.
func (p *Pool) Used(user string) int { return p.used[user] }

// TotalUsed returns what all users hold.
func (p *Pool) TotalUsed() int { return p.totalUsed }
