package clients

import (
	"math/rand/v2"
	"testing"
	"time"
)

// The replicas can serve 1,000 requests per second. We simulate a client that wants to send more, and then less again.
func TestThrottle(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	now := time.Now()
	var wc throttle
	second := func(wanted int) (sent, served int) {
		for i := range wanted {
			if !wc.shouldReject(now, random.Float64()) {
				sent++
				serves := served <= 1000*i/wanted
				if serves {
					served++
				}
				wc.recordResponse(now, !serves)
			}
			now = now.Add(time.Second / time.Duration(wanted))
		}
		return sent, served
	}
	for i, wanted := range []int{10, 900, 4000, 4000, 4000, 900, 900, 900} {
		sent, served := second(wanted)
		t.Logf("second %d: of %d requests, %d were sent and %d served", i, wanted, sent, served)
		recovering := i == 5
		if sent > 2500 || served < min(wanted, 1000)*9/10 && !recovering {
			t.Errorf("second %d: of %d requests, %d were sent and %d served", i, wanted, sent, served)
		}
	}
}

func TestThrottleLetsSomeRequestsThrough(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	now := time.Now()
	var wc throttle
	sent := 0
	const seconds = 60
	for range seconds * 1000 { // the replicas refuse everything
		if !wc.shouldReject(now, random.Float64()) {
			sent++
			wc.recordResponse(now, true)
		}
		now = now.Add(time.Millisecond)
	}
	if sent < seconds || sent > seconds*50 {
		t.Errorf("the client sent %d requests in %d seconds, and wanted to send 1,000 per second", sent, seconds)
	}
}
