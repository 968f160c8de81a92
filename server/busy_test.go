package server

import (
	"fmt"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

func TestBusyKeysAreCounted(t *testing.T) {
	var b busyKeyCounter
	write := func(now time.Duration, key string) {
		b.add(now, epaxos.Footprint{{Key: key, Mode: epaxos.Write}, {Key: "read", Mode: epaxos.Read}})
	}
	for i := range 10_000 {
		now := time.Duration(i) * time.Millisecond
		write(now, fmt.Sprint("rare ", i))
		if i%10 == 0 {
			write(now, "hot")
		}
		if i%25 == 0 {
			write(now, "warm")
		}
	}
	b.rotate(busyPeriod)
	if len(b.last) != 2 || b.last[0].Key != "hot" || b.last[1].Key != "warm" {
		t.Fatalf("busy keys: %v", b.last)
	}
	for i, rate := range []float64{100, 40} { // the counters may miss the first writes
		if got := b.last[i].Rate; got > rate || got < 0.8*rate {
			t.Errorf("%s was written %v times per second, want %v", b.last[i].Key, got, rate)
		}
	}
	b.rotate(3 * busyPeriod)
	if len(b.last) > 0 {
		t.Errorf("busy keys after a pause: %v", b.last)
	}
}
