package bench

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/internal/wire"
)

// fakeTarget is a target that responds after a delay, and can be stopped for a while.
type fakeTarget struct {
	latency      time.Duration
	pauseLeft    func() time.Duration // how long it remains stopped; nil means never
	answer       func(n int64) Answer // result of the n-th operation; nil means that all succeed
	startedCount atomic.Int64
}

func (f *fakeTarget) Start(ctx context.Context, _ *wire.Op, done func(Answer)) {
	n := f.startedCount.Add(1)
	took := f.latency
	if f.pauseLeft != nil {
		took += f.pauseLeft()
	}
	go func() {
		select {
		case <-time.After(took):
		case <-ctx.Done():
			done(Answer{FailureCause: "cancelled", Outcome: clients.Unknown})
			return
		}
		a := Answer{Outcome: clients.Applied, IsCommand: true, FastPath: n%2 == 0}
		if f.answer != nil {
			a = f.answer(n)
		}
		done(a)
	}()
}

func newConfig(load workload.Load, targets ...Target) Config {
	spec := &workload.Spec{Load: load, WritePercent: 50}
	c := Config{Load: load, Warmup: time.Second, Duration: 10 * time.Second, DrainTimeout: time.Second}
	for i, target := range targets {
		c.Regions = append(c.Regions, Region{
			Name: []string{"A", "B", "C"}[i], Targets: []Target{target},
			Source: workload.NewSource(spec, i, workload.RandomStreams{
				Arrivals: rand.New(rand.NewPCG(1, uint64(i))), Keys: rand.New(rand.NewPCG(2, uint64(i))),
			}),
		})
	}
	return c
}

// checkRange checks that a value is between two bounds.
func checkRange(t *testing.T, what string, got, low, high float64) {
	t.Helper()
	if got < low || got > high {
		t.Errorf("%s: %v, want %v to %v", what, got, low, high)
	}
}

func TestClosedLoop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newConfig(workload.Load{ClientCount: 4}, &fakeTarget{latency: 20 * time.Millisecond},
			&fakeTarget{latency: 50 * time.Millisecond})
		var seconds []SecondStats
		c.OnSecond = func(s SecondStats) { seconds = append(seconds, s) }
		o := Run(context.Background(), c)
		// Four clients send 200 requests per second at 20 ms each, and 80 at 50 ms.
		checkRange(t, "rate of A", o.Rate(&o.Regions[0]), 199, 201)
		checkRange(t, "rate of B", o.Rate(&o.Regions[1]), 79, 81)
		checkRange(t, "median of B", o.Regions[1].Summary().P50, 50, 50.1)
		checkRange(t, "share of the fast path", float64(o.Total.FastCommands)/float64(o.Total.Commands), 0.49, 0.51)
		if o.Interrupted || len(o.Failures) > 0 || o.Total.Begun != o.Total.Answered || o.MeasuredTime != 10*time.Second {
			t.Errorf("%+v", o)
		}
		if get, put := o.ByKind["get"], o.ByKind["put"]; get.Answered+put.Answered != o.Total.Answered || get.Answered == 0 {
			t.Errorf("%d gets and %d puts of %d", get.Answered, put.Answered, o.Total.Answered)
		}
		if len(seconds) < 10 || !seconds[0].Warmup || seconds[1].Warmup || seconds[5].Answers < 270 {
			t.Errorf("seconds: %+v", seconds)
		}
	})
}

// TestNoCoordinatedOmission stops a cluster for two of ten seconds in an open loop. We expect that a fifth of the
// requests are delayed by one second on average, although few requests were sent in those two seconds.
func TestNoCoordinatedOmission(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		stopped := func() time.Duration {
			now := time.Since(began)
			if now < 5*time.Second || now > 7*time.Second {
				return 0
			}
			return 7*time.Second - now
		}
		o := Run(context.Background(),
			newConfig(workload.Load{Rate: 100}, &fakeTarget{latency: time.Millisecond, pauseLeft: stopped}))
		l := o.Total.Summary()
		checkRange(t, "begun", float64(o.Total.Begun), 900, 1100)
		checkRange(t, "median", l.P50, 1, 1.1)
		checkRange(t, "90th percentile", l.P90, 700, 1300)
		checkRange(t, "worst", l.Max, 1900, 2010)
		checkRange(t, "longest gap", float64(o.Total.LongestGap.Milliseconds()), 1900, 2010)
		checkRange(t, "start of this gap", float64(o.Regions[0].LongestGapAt.Milliseconds()), 3900, 4010)
	})
}

// blockingTarget is a target that blocks in Start for a while, like a client without free slots.
type blockingTarget struct {
	fakeTarget
	until time.Time
}

func (b *blockingTarget) Start(ctx context.Context, op *wire.Op, done func(Answer)) {
	time.Sleep(time.Until(b.until))
	b.fakeTarget.Start(ctx, op, done)
}

// TestLatencyIncludesBlockedStart checks that latency is measured from the time when an operation was due, even if the
// client had to wait before it could be sent.
func TestLatencyIncludesBlockedStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &blockingTarget{latency: time.Millisecond, until: time.Now().Add(4 * time.Second)}
		o := Run(context.Background(), newConfig(workload.Load{Rate: 100}, b))
		checkRange(t, "90th percentile", o.Total.Summary().P90, 1700, 2300) // three of ten seconds were delayed, by up to three seconds
		checkRange(t, "sent late", o.SendDelay.Max, 2900, 3010)
	})
}

// TestUnsentOperationIsNotApplied checks that an operation counts as not applied if it could not be sent in time.
func TestUnsentOperationIsNotApplied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := &blockingTarget{until: time.Now().Add(time.Minute)}
		o := Run(context.Background(), newConfig(workload.Load{Rate: 10}, b))
		missed := o.Failures[Failure{"not sent in time", clients.NotApplied}]
		if o.Total.Begun < 80 || missed != o.Total.Begun || o.Total.Refused != missed || o.Total.Answered != 0 {
			t.Errorf("%d of %d not sent", missed, o.Total.Begun)
		}
	})
}

func TestFailuresAreCountedByOutcome(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		truths := []func() (clients.Outcome, error){
			func() (clients.Outcome, error) { return clients.Applied, nil },
			func() (clients.Outcome, error) { return clients.NotApplied, nil },
			func() (clients.Outcome, error) { return clients.Unknown, errors.New("the session is gone") },
		}
		f := &fakeTarget{latency: time.Millisecond}
		f.answer = func(n int64) Answer {
			switch {
			case n%10 == 1:
				return Answer{FailureCause: "overloaded", Outcome: clients.NotApplied}
			case n%10 == 2:
				return Answer{FailureCause: "deadline exceeded", Outcome: clients.Unknown,
					Resolve: func(context.Context) (clients.Outcome, error) { return truths[n/10%3]() }}
			case n%10 == 3:
				return Answer{FailureCause: "deadline exceeded", Outcome: clients.Unknown}
			}
			return Answer{Outcome: clients.Applied}
		}
		o := Run(context.Background(), newConfig(workload.Load{Rate: 100}, f))
		p := &o.Total
		if p.Begun != p.Answered+p.Errors() || p.Errors() != p.Refused+p.Unknown {
			t.Errorf("some operations are missing: %+v", *p)
		}
		if unknown := o.Failures[Failure{"deadline exceeded", clients.Unknown}]; unknown != p.Unknown || unknown < 150 {
			t.Errorf("%d unknown", unknown)
		}
		list := o.FailureList()
		if len(list) != 2 || list[0].Outcome != clients.Unknown || !strings.Contains(list[1].String(), "overloaded (not applied)") {
			t.Errorf("failures: %v", list)
		}
		r := o.Resolve(context.Background())
		if r.Applied < 25 || r.NotApplied < 25 || r.Applied+r.NotApplied+r.Unknown != p.Unknown || r.Unknown < p.Unknown/2 {
			t.Errorf("resolved %+v of %d", r, p.Unknown)
		}
		sendDelay, cancel := context.WithCancel(context.Background())
		cancel()
		if r := o.Resolve(sendDelay); r.Unknown != p.Unknown {
			t.Errorf("resolved %+v without time", r)
		}
	})
}

// TestInterruptShortensMeasuredTime checks that an interrupt stops the load immediately, waits for operations in
// progress, and corrects the measured time.
func TestInterruptShortensMeasuredTime(t *testing.T) {
	for _, load := range []workload.Load{{Rate: 100}, {ClientCount: 5}} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithTimeout(context.Background(), 4*time.Second)
			defer cancel()
			o := Run(ctx, newConfig(load, &fakeTarget{latency: 1500 * time.Millisecond}))
			if !o.Interrupted || o.MeasuredTime != 3*time.Second || o.Total.Begun != o.Total.Answered || o.Total.Begun == 0 {
				t.Errorf("%v: %+v", load, o)
			}
		})
	}
}

// TestCancelledOperationsAreUnknown checks that operations end with their context, and that their outcome is then
// unknown.
func TestCancelledOperationsAreUnknown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newConfig(workload.Load{ClientCount: 5}, &fakeTarget{latency: time.Hour})
		operations, cancel := context.WithTimeout(context.Background(), 12*time.Second)
		defer cancel()
		c.OperationContext = operations
		c.Warmup = 0
		o := Run(context.Background(), c)
		if o.Total.Unknown != 5 || o.Total.Begun != 5 {
			t.Errorf("%+v", o.Total)
		}
	})
}

func TestFillResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Run(context.Background(), newConfig(workload.Load{Rate: 50}, &fakeTarget{latency: 10 * time.Millisecond},
			&fakeTarget{latency: 30 * time.Millisecond}))
		var r measure.Result
		o.FillResult(&r)
		if len(r.Regions) != 2 || r.Begun != o.Total.Begun || r.FastShare == nil || r.DurationS != 10 {
			t.Errorf("%+v", r)
		}
		checkRange(t, "median of B", r.Regions[1].ExecLatency.P50, 30, 30.1)
		if len(r.ExecCDF) != len(measure.Quantiles) || r.ExecCDF[0] > r.ExecCDF[len(r.ExecCDF)-1] {
			t.Errorf("distribution %v", r.ExecCDF)
		}
		lines := strings.Split(strings.TrimSpace(experiments.CSV([]measure.Result{r})), "\n")
		if len(lines) != 4 || strings.Count(lines[0], ",") != strings.Count(lines[1], ",") {
			t.Errorf("%d lines of CSV", len(lines))
		}
		var text bytes.Buffer
		if err := o.Total.WriteHDR(&text); err != nil || !strings.Contains(text.String(), "Percentile") {
			t.Errorf("%v: %s", err, text.String())
		}
		if tail := o.Total.TailSeries(0); len(tail.X) == 0 || tail.Y[0] != 100 {
			t.Errorf("tail %+v", tail)
		}
		empty := Run(context.Background(), Config{Load: workload.Load{Rate: 1}})
		empty.FillResult(&measure.Result{})
		if tail := empty.Total.TailSeries(0); len(tail.X) != 0 {
			t.Errorf("tail of nothing %+v", tail)
		}
	})
}
