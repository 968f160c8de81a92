package server

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
)

// TestSlowLogKeepsTheSlowestWrites adds writes to a slowLog and checks which ones it keeps.
func TestSlowLogKeepsTheSlowestWrites(t *testing.T) {
	var s slowLog
	now := time.Duration(0)
	add := func(id string, took time.Duration) {
		s.add(now, took, func() clients.CommandInfo { return clients.CommandInfo{ID: id, Micros: took.Microseconds()} })
	}
	for i := range 1000 {
		add(fmt.Sprint(i), time.Duration(1+i*7919%1000)*time.Millisecond)
	}
	if len(s.current) != slowLogMax || s.current[0].Micros != 1_000_000 || s.current[slowLogMax-1].Micros != 969_000 {
		t.Fatalf("the %d slowest of 1 to 1000 ms are %+v", len(s.current), s.current)
	}
	s.add(now, time.Millisecond, func() clients.CommandInfo {
		t.Error("a fast write is described")
		return clients.CommandInfo{}
	})
	add(s.current[3].ID, time.Minute)
	if len(s.current) != slowLogMax || s.current[0].Micros != time.Minute.Microseconds() {
		t.Errorf("after a slower request of the same command: %+v", s.current)
	}
	now += slowLogPeriod
	add("next", time.Millisecond)
	if len(s.current) != 1 || len(s.previous) != slowLogMax {
		t.Errorf("the second period begins with %d writes, and keeps %d", len(s.current), len(s.previous))
	}
	now += 2 * slowLogPeriod
	s.rotate(now)
	if len(s.current)+len(s.previous) != 0 {
		t.Errorf("after a long time without writes, it contains %+v", s)
	}
}

func TestShortenedKeys(t *testing.T) {
	for key, want := range map[string]string{
		"plain": "plain", "\xff\x00": `\xff\x00`, strings.Repeat("é", 30): strings.Repeat("é", 24) + "…",
		"x" + strings.Repeat("é", 30): "x" + strings.Repeat("é", 23) + "…",
	} {
		if got := shortenKey(key); got != want {
			t.Errorf("%q: got %q, want %q", key, got, want)
		}
	}
}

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
	b.rotate(busyKeysPeriod)
	if len(b.previousBusiest) != 2 || b.previousBusiest[0].Key != "hot" || b.previousBusiest[1].Key != "warm" {
		t.Fatalf("busy keys: %v", b.previousBusiest)
	}
	for i, rate := range []float64{100, 40} { // the counters may miss the first writes
		if got := b.previousBusiest[i].Rate; got > rate || got < 0.8*rate {
			t.Errorf("%s was written %v times per second, want %v", b.previousBusiest[i].Key, got, rate)
		}
	}
	b.rotate(3 * busyKeysPeriod)
	if len(b.previousBusiest) > 0 {
		t.Errorf("busy keys after a pause: %v", b.previousBusiest)
	}
}
