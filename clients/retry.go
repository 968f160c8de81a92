package clients

import (
	"math"
	"sync"
	"time"
)

const (
	// throttleBurst is the number of refusals that we always accept within a short time.
	throttleBurst = 8
	// throttleRatio is how many requests the replicas may refuse for each one that they serve. With a smaller share,
	// the client would need longer to notice that an overload has ended.
	throttleRatio = 0.5
	// throttleHalfLife is the time after which past responses count half as much.
	throttleHalfLife = 250 * time.Millisecond
)

// throttledDetail explains an error of the throttle.
const throttledDetail = "the replicas refuse most requests of this client, so it did not send this one: send less"

// throttle limits the requests that a client sends to overloaded replicas. Even a refused request costs a replica time.
// If the replicas refuse more than throttleRatio, the client rejects some requests locally. It sends slightly more
// requests than the replicas can serve, to notice when the overload is over.
//
// This is "client-side throttling" from Site Reliability Engineering, chapter 21.
type throttle struct {
	mu        sync.Mutex
	served    float64 // recently; see throttleHalfLife
	refused   float64 // by a replica or the client
	decayedAt time.Time
}

// reject decides whether the client should refuse a request itself. chance is a random number between 0 and 1.
func (t *throttle) reject(now time.Time, chance float64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay(now)
	excess := t.refused - throttleBurst - throttleRatio*t.served
	if excess <= chance*(t.served+t.refused) {
		return false
	}
	t.refused++
	return true
}

// recordResponse counts a response.
func (t *throttle) recordResponse(now time.Time, refused bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.decay(now)
	if refused {
		t.refused++
	} else {
		t.served++
	}
}

func (t *throttle) decay(now time.Time) {
	if times := now.Sub(t.decayedAt) / throttleHalfLife; times > 0 {
		t.served *= math.Exp2(-float64(times))
		t.refused *= math.Exp2(-float64(times))
		t.decayedAt = now
	}
}
