package admission

import "github.com/epaxos/epaxos/internal/share"

// Lane separates the requests of one user that must not wait for each other.
type Lane uint8

const (
	LaneQuorum    Lane = iota // commands and linearizable reads
	LaneContended             // commands that wait for others on the same keys, perhaps for many round trips
	LaneLocal                 // reads and polls that need no quorum, and must work without one
	LaneKeepAlive             // what keeps sessions and leases alive; it does not wait for the allowance
	laneCount
)

// Ticket is the place of a request in a Queue.
type Ticket struct {
	User string
	Lane Lane
	Cost int

	userInFlightCost *int // what its cost counts towards; nil unless it has started
}

// Release stops counting a request towards what its user has in flight. It is for a request that has ended, or that
// only waits for a change, and can be called at any time.
func (t *Ticket) Release() {
	if t.userInFlightCost != nil {
		*t.userInFlightCost, t.userInFlightCost = *t.userInFlightCost-t.Cost, nil
	}
}

// Queue holds the requests that have not started. Within a lane, those of a user start in the order of their arrival.
type Queue[T any] struct {
	allowance     *Allowance
	lanes         [laneCount]share.Queue[entry[T]]
	inFlightCosts map[string]*[laneCount]int // for each user who has sent a request
	lastLane      Lane
	length        int
}

type entry[T any] struct {
	ticket           *Ticket
	userInFlightCost *int
	request          T
}

// NewQueue returns an empty queue whose requests are paid from an allowance.
func NewQueue[T any](allowance *Allowance) *Queue[T] {
	return &Queue[T]{allowance: allowance, inFlightCosts: map[string]*[laneCount]int{}}
}

// Len returns the number of requests that wait.
func (q *Queue[T]) Len() int { return q.length }

// Push adds a request. Its ticket must not change until it is released.
func (q *Queue[T]) Push(t *Ticket, request T) {
	inFlight := q.inFlightCosts[t.User]
	if inFlight == nil {
		inFlight = new([laneCount]int)
		q.inFlightCosts[t.User] = inFlight
	}
	q.lanes[t.Lane].Push(t.User, entry[T]{t, &inFlight[t.Lane], request})
	q.length++
}

// Pop starts the next request whose user is not in debt, and has room in the lane's window of InFlightCostMax. Lanes
// and users take turns. A request may exceed what is left of either, or a large one would never start. One that exceeds
// a whole window starts alone, because it already fills a slow link for long.
func (q *Queue[T]) Pop() (request T, ok bool) {
	mayStart := func(e entry[T]) bool {
		hasRoom := *e.userInFlightCost == 0 || max(*e.userInFlightCost, e.ticket.Cost) < InFlightCostMax
		return hasRoom && (e.ticket.Lane == LaneKeepAlive || !q.allowance.InDebt(e.ticket.User))
	}
	for range laneCount {
		q.lastLane = (q.lastLane + 1) % laneCount
		if e, ok := q.lanes[q.lastLane].Pop(mayStart); ok {
			*e.userInFlightCost, e.ticket.userInFlightCost = *e.userInFlightCost+e.ticket.Cost, e.userInFlightCost
			q.allowance.chargeEstimate(e.ticket.User, e.ticket.Cost)
			q.length--
			return e.request, true
		}
	}
	return request, false
}

// Remove removes and returns the waiting requests that match.
func (q *Queue[T]) Remove(matches func(T) bool) (removed []T) {
	for i := range q.lanes {
		q.lanes[i].DeleteFunc(func(e entry[T]) bool {
			if !matches(e.request) {
				return false
			}
			removed = append(removed, e.request)
			return true
		})
	}
	q.length -= len(removed)
	return removed
}
