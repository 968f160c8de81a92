package demo

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/internal/wire"
)

// timelineSeconds is the number of seconds that the page shows.
const timelineSeconds = 30

// secondSummary describes the operations of one region's clients that have ended in one second.
type secondSummary struct {
	Answers int `json:"answers"`
	Errors  int `json:"errors"`
	// Replica has served the last answer.
	Replica clients.ReplicaID `json:"replica"`

	// The other fields only describe writes.
	Fast      int     `json:"fast"`
	Slow      int     `json:"slow"`
	Forwarded int     `json:"forwarded"`
	MedianMS  float64 `json:"median_ms"`
	MaxMS     float64 `json:"max_ms"`
}

// timeline records what the clients of one region have observed recently. It is safe for concurrent use.
type timeline struct {
	clock func() time.Duration

	mu         sync.Mutex
	past       []secondSummary // the oldest is the first
	current    secondSummary
	currentEnd time.Duration   // 0 until the first operation has ended
	writeTimes []time.Duration // latencies of the writes in current
}

// seconds returns the last complete seconds.
func (t *timeline) seconds() []secondSummary {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.advance()
	return append([]secondSummary{}, t.past...)
}

func (t *timeline) record(a *bench.Answer, took time.Duration) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.currentEnd = cmp.Or(t.currentEnd, t.clock()+time.Second)
	t.advance()
	s := &t.current
	if a.FailureCause != "" {
		s.Errors++
		return
	}
	s.Answers, s.Replica = s.Answers+1, a.Replica
	switch {
	case !a.IsCommand:
		return
	case a.Forwarded:
		s.Forwarded++
	case a.FastPath:
		s.Fast++
	default:
		s.Slow++
	}
	t.writeTimes = append(t.writeTimes, took)
}

// advance completes the seconds that have ended. The caller must hold mu.
func (t *timeline) advance() {
	for now := t.clock(); 0 < t.currentEnd && t.currentEnd <= now; t.currentEnd += time.Second {
		if n := len(t.writeTimes); n > 0 {
			slices.Sort(t.writeTimes)
			t.current.MedianMS, t.current.MaxMS = millis(t.writeTimes[n/2]), millis(t.writeTimes[n-1])
		}
		t.past = append(t.past[max(0, len(t.past)+1-timelineSeconds):], t.current)
		t.current, t.writeTimes = secondSummary{}, t.writeTimes[:0]
	}
}

// timedTarget is a target that adds all operations to a timeline.
type timedTarget struct {
	target   bench.Target
	timeline *timeline
}

func (t timedTarget) Start(ctx context.Context, op *wire.Op, done func(bench.Answer)) {
	began := time.Now()
	t.target.Start(ctx, op, func(a bench.Answer) {
		t.timeline.record(&a, time.Since(began))
		done(a)
	})
}
