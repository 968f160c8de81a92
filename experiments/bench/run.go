package bench

import (
	"context"
	"sync"
	"time"

	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/internal/wire"
)

// Source generates the operations of a region. The usual one is a *workload.Source. Run never calls its methods
// concurrently.
type Source interface {
	// NextOp returns the next operation.
	NextOp() wire.Op
	// NextInterval returns the time between the previous operation of an open loop and the next one.
	NextInterval() time.Duration
	// StartDelay returns when a client of a closed loop sends its first operation.
	StartDelay() time.Duration
}

// Region contains clients in one place.
type Region struct {
	Name    string
	Source  Source
	Targets []Target // at least one; clients use them in turn
}

// Config configures a run.
type Config struct {
	Load     workload.Load // load of each region
	Regions  []Region
	StartAt  time.Time     // when the warm-up begins; zero means now
	Warmup   time.Duration // operations that are due earlier are not measured
	Duration time.Duration
	// DrainTimeout is how long delayed requests can still be sent after the end. There is no limit for responses, because
	// targets have their own timeouts.
	DrainTimeout time.Duration
	// OperationContext is the context of all operations. Nil means context.Background.
	OperationContext context.Context
	OnSecond         func(SecondStats) // called every second; may be nil
}

// SecondStats contains what happened in one second of a run, including the warm-up.
type SecondStats struct {
	At       time.Duration // end of the second, relative to the start of the measured time
	Warmup   bool
	Answers  int
	Errors   int
	InFlight int // operations in progress
	P50, P99 time.Duration
	Max      time.Duration
}

// runner is the state of a run.
type runner struct {
	Config
	regions  []*region
	clients  sync.WaitGroup
	inFlight sync.WaitGroup // operations in progress
}

// region is a Region with its measurements.
type region struct {
	*Region
	recorder *recorder
	sourceMu sync.Mutex // guards its Source
}

// errorPause keeps a client from retrying in a tight loop.
const errorPause = 50 * time.Millisecond

// Run generates load until Duration has passed or ctx ends. It then waits for all responses and returns the
// measurements. Failed operations are included in the result.
func Run(ctx context.Context, config Config) *Outcome {
	r := &runner{Config: config}
	if r.StartAt.IsZero() {
		r.StartAt = time.Now()
	}
	if r.OperationContext == nil {
		r.OperationContext = context.Background()
	}
	for i := range r.Regions {
		g := &region{Region: &r.Regions[i], recorder: newRecorder(r.Warmup, r.Warmup+r.Duration)}
		r.regions = append(r.regions, g)
		if r.Load.IsOpen() {
			r.clients.Go(func() { r.runOpenLoop(ctx, g) })
		} else {
			r.startClosedLoops(ctx, g)
		}
	}
	finished := make(chan struct{})
	var collecting sync.WaitGroup
	var seconds []SecondStats
	collecting.Go(func() { seconds = r.collectSeconds(finished) })
	interrupted := !sleep(ctx, r.Warmup+r.Duration-r.now())
	if interrupted {
		for _, g := range r.regions {
			g.recorder.stop(r.now())
		}
	}
	r.clients.Wait()
	r.inFlight.Wait()
	close(finished)
	collecting.Wait()
	return r.outcome(interrupted, seconds)
}

func (r *runner) now() time.Duration { return time.Since(r.StartAt) }

// sleep waits for d. It returns false if ctx ends first.
func sleep(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}

// runOpenLoop starts each operation of a region when it is due, without waiting for responses.
func (r *runner) runOpenLoop(ctx context.Context, g *region) {
	end := r.Warmup + r.Duration
	due := time.Duration(0)
	for i := 0; ; i++ {
		due += g.Source.NextInterval()
		if due >= end || !sleep(ctx, due-r.now()) {
			return
		}
		if r.now() > end+r.DrainTimeout {
			g.recorder.recordUnsent(due)
			continue
		}
		r.startOp(g, i, due, func(Answer) {})
	}
}

// startClosedLoops starts the clients of a closed loop.
func (r *runner) startClosedLoops(ctx context.Context, g *region) {
	for i := range r.Load.ClientCount {
		g.sourceMu.Lock()
		delay := g.Source.StartDelay()
		g.sourceMu.Unlock()
		r.clients.Go(func() {
			answers := make(chan Answer, 1)
			for running := sleep(ctx, delay); running && r.now() < r.Warmup+r.Duration; {
				r.startOp(g, i, r.now(), func(a Answer) { answers <- a })
				if a := <-answers; a.FailureCause != "" {
					running = sleep(ctx, errorPause)
				}
				running = running && ctx.Err() == nil
			}
		})
	}
}

// startOp sends the next request of a region. The client number selects the target.
func (r *runner) startOp(g *region, client int, due time.Duration, done func(Answer)) {
	g.sourceMu.Lock()
	op := g.Source.NextOp()
	g.sourceMu.Unlock()
	r.inFlight.Add(1)
	g.recorder.beginOp(due, r.now())
	name := kindName(&op) // the target may modify the operation
	g.Targets[client%len(g.Targets)].Start(r.OperationContext, &op, func(a Answer) {
		g.recorder.endOp(name, due, r.now(), a)
		done(a)
		r.inFlight.Done()
	})
}

// collectSeconds collects a summary every second until the run is over.
func (r *runner) collectSeconds(finished <-chan struct{}) []SecondStats {
	var seconds []SecondStats
	ticker := time.NewTicker(time.Second)
	defer ticker.Stop()
	for {
		select {
		case <-finished:
			return seconds
		case <-ticker.C:
			s := r.takeSecond()
			seconds = append(seconds, s)
			if r.OnSecond != nil {
				r.OnSecond(s)
			}
		}
	}
}

func (r *runner) takeSecond() SecondStats {
	at := (r.now() - r.Warmup).Round(time.Second / 10)
	s := SecondStats{At: at, Warmup: at <= 0}
	all := newHistogram()
	for _, g := range r.regions {
		g.recorder.takeRecent(all, &s)
	}
	s.Answers = int(all.TotalCount())
	s.P50 = percentile(all, 50)
	s.P99 = percentile(all, 99)
	s.Max = time.Duration(all.Max()) * time.Microsecond
	return s
}
