package gateway

import (
	"fmt"
	"runtime"
	"sync"
	"time"
)

const (
	// serviceTimeWeight is the weight of one request in the service time of its user.
	serviceTimeWeight = 1. / 16
)

// user is a user who has connected to this replica. It outlives the connections. Its methods are safe for concurrent
// use.
//
// If requests arrive faster than the replica can execute them, the queue grows until no response is in time. So we
// refuse a request if it would probably wait for more than half of its timeout. If n requests are open, and a response
// takes the time t, then the replica needs t/n for each (Little's law). This is the service time. Each user has its
// own.
//
// In the overload that clients/throttle.go describes, this check lowers the writes with an unknown outcome from 1,900
// to 220 per second. Without both it and the throttle, no write is answered in time.
type user struct {
	name        string
	decodeSlots chan struct{} // a semaphore for the goroutines that decode and check requests

	mu                    sync.Mutex
	serviceTimePerRequest time.Duration // 0 until the replica has been overloaded
}

// newUser returns a user without connections.
func newUser(name string) *user {
	return &user{name: name, decodeSlots: make(chan struct{}, min(max(runtime.GOMAXPROCS(0)/2, 1), decodeSlotsMax))}
}

// checkQueueDelay returns an error if a request would probably be late because of the open requests ahead of it.
func (u *user) checkQueueDelay(ahead int, allowed time.Duration) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	if wait := time.Duration(ahead) * u.serviceTimePerRequest; ahead >= queueDelayCheckRequestsMin && wait > allowed/2 {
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
	if each < u.serviceTimePerRequest || congested && took > allowed/4 && ahead >= queueDelayCheckRequestsMin {
		u.serviceTimePerRequest += time.Duration(serviceTimeWeight * float64(each-u.serviceTimePerRequest))
	}
}
