package clients

import (
	"math"
	"sync"
	"time"
)

const (
	// refusalBurstMax is the number of refusals that we always accept within a short time.
	refusalBurstMax = 8
	// refusedPerServedMax is how many requests the replicas may refuse for each one that they serve. With a smaller share,
	// the client would need longer to notice that an overload has ended.
	refusedPerServedMax = 0.5
	// throttleHalfLife is the time after which past responses count half as much.
	throttleHalfLife = 250 * time.Millisecond
)

// throttledDetail explains an error of the throttle.
const throttledDetail = "the replicas refuse most requests of this client, so it did not send this one: send less"

// throttle limits the requests that a client sends to overloaded replicas. Even a refused request costs a replica time.
// If the replicas refuse more than refusedPerServedMax, the client rejects some requests locally. It sends slightly
// more requests than the replicas can serve, to notice when the overload is over.
//
// When a client offers three replicas on two cores 40,000 puts per second with a timeout of 500 ms, they serve about
// 5,100 with the throttle, and 1,500 without it ("epaxos bench --load open:40000 --connections 4 --timeout 500ms").
//
// This is "client-side throttling" from Site Reliability Engineering, chapter 21.
type throttle struct {
	mu            sync.Mutex
	recentServed  float64 // recently served requests; see throttleHalfLife
	recentRefused float64 // requests recently refused by a replica or the client
	decayedAt     time.Time
}

// shouldReject decides whether to reject a request locally. A rejection counts as a refused request. chance is a random
// number between 0 and 1.
func (t *throttle) shouldReject(now time.Time, chance float64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay(now)
	excess := t.recentRefused - refusalBurstMax - refusedPerServedMax*t.recentServed
	if excess <= chance*(t.recentServed+t.recentRefused) {
		return false
	}
	t.recentRefused++
	return true
}

// recordResponse counts a request as recently served, or as refused because of overload.
func (t *throttle) recordResponse(now time.Time, refused bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay(now)
	if refused {
		t.recentRefused++
	} else {
		t.recentServed++
	}
}

func (t *throttle) decay(now time.Time) {
	if times := now.Sub(t.decayedAt) / throttleHalfLife; times > 0 {
		t.recentServed *= math.Exp2(-float64(times))
		t.recentRefused *= math.Exp2(-float64(times))
		t.decayedAt = now
	}
}
