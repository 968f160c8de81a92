package gateway

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/internal/framemeter"
	"github.com/epaxos/epaxos/internal/timeslice"
)

const (
	// openRequestsMin is the number of open requests below which checkQueueDelay never refuses, so that the service time
	// is still measured after an overload.
	openRequestsMin = 32
	// serviceTimeWeight is the weight of one request in the service time of its user.
	serviceTimeWeight = 1. / 16
	// decodeSlotsMax limits the memory for decoding, which no share counts: 100 KiB of operations can take 4 MiB. More
	// slots would not help, because the event loop alone executes what they decode.
	decodeSlotsMax = 4
)

// user is a user who has connected to this replica. It outlives the connections. Its methods are safe for concurrent
// use.
//
// If requests arrive faster than the replica can execute them, the queue grows until no response is in time. So we
// refuse a request if it would probably wait for more than half of its timeout. If n requests are open, and a response
// takes the time t, then the replica needs t/n for each (Little's law). This is the service time. Each user has its
// own.
type user struct {
	name  string
	group *framemeter.ConnGroup // limits the time for the packets of all its connections
	// decodeSlots is a semaphore for the goroutines that decode and check requests. Go divides the processors between
	// goroutines, so a user with many connections would otherwise get nearly all of them.
	decodeSlots       chan struct{}
	largeFrameTurn    chan struct{} // a semaphore, see conn.paceLargeFrame
	closingSlot       chan struct{} // a semaphore, see conn.awaitClosingSlot
	unpacedTime       atomic.Int64  // nanoseconds for which slots were held since the last call of Config.Pace
	refusalTime       atomic.Int64  // nanoseconds for which paceRefusals has not slept yet
	unsentBytes       atomic.Int64  // bytes of responses that the user's clients have not read
	evictedFrameBytes int           // the sum of conn.evictedFrameBytes; under frameUsage.mu
	evictedHeapBytes  int           // the sum of conn.evictedHeapBytes; under frameUsage.mu

	mu          sync.Mutex
	serviceTime time.Duration // 0 until the replica has been overloaded
}

// newUser returns a user without connections. pace is Config.Pace.
func newUser(name string, pace func(user string, took time.Duration) time.Duration) *user {
	return &user{
		name: name, decodeSlots: make(chan struct{}, min(max(runtime.GOMAXPROCS(0)/2, 1), decodeSlotsMax)),
		largeFrameTurn: make(chan struct{}, 1), closingSlot: make(chan struct{}, 1),
		group: framemeter.NewConnGroup(func() {
			time.Sleep(pace(name, timeslice.Length))
			runtime.Gosched()
		}),
	}
}

// paceRefusals sleeps for the requests that the proposer has refused at once, so that they get a ninth of a decoding
// slot. They use no window and cause no long turn, so nothing else slows them down.
func (u *user) paceRefusals() {
	const factor, sleepMax = 8, 100 * time.Millisecond // their time may include a wait for a processor
	if u.refusalTime.Load() >= int64(paceInterval) {
		time.Sleep(min(factor*time.Duration(u.refusalTime.Swap(0)), sleepMax))
	}
}

// checkQueueDelay returns an error if a request would probably be late because of the open requests ahead of it.
func (u *user) checkQueueDelay(ahead int, allowed time.Duration) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if wait := time.Duration(ahead) * u.serviceTime; ahead >= openRequestsMin && wait > allowed/2 {
		return fmt.Errorf("the response would take about %v, and the client only waits for %v: send less",
			wait.Round(time.Millisecond), allowed.Round(time.Millisecond))
	}
	return nil
}

// updateServiceTime updates the service time with a request that is no longer open. ahead is the number of requests
// that were open when it arrived, took is its response time, and allowed is its timeout. A fast response shows that the
// replica is at least this fast. A slow one only counts if the replica is congested. Otherwise, the request has waited
// for other regions, and would not be faster if there were fewer requests.
func (u *user) updateServiceTime(ahead int, took, allowed time.Duration, congested bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	each := took / time.Duration(ahead+1)
	if each < u.serviceTime || congested && took > allowed/4 && ahead >= openRequestsMin {
		u.serviceTime += time.Duration(serviceTimeWeight * float64(each-u.serviceTime))
	}
}
