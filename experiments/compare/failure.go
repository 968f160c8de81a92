package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/wan"
)

// The first of five regions fails. It is the best place for etcd's leader, which startEtcd moves there. Until then, the
// clients of all regions write.
const (
	failureWarmup      = 2 * time.Second
	failureAt          = 3 * time.Second
	failureEnd         = 9 * time.Second
	failurePutInterval = 50 * time.Millisecond // in each region
	failureSteadyTime  = 2 * time.Second       // at each end, for the means
	// failureRunCount is the number of runs of each side, because the length of an election is random.
	failureRunCount = 3
	// etcdRetryAfter is when a client of etcd sends a put again. etcd loses the puts that it has forwarded to a failed
	// leader, and would only report this after seven seconds.
	etcdRetryAfter = 500 * time.Millisecond
)

// timedPut is a put of a surviving region.
type timedPut struct {
	dueAt   time.Duration // since the end of the warm-up
	latency time.Duration // including all attempts
}

// failureRun contains the puts of one run.
type failureRun []timedPut

// slowest returns the highest latency in milliseconds.
func (puts failureRun) slowest() float64 {
	put := slices.MaxFunc(puts, func(a, b timedPut) int { return cmp.Compare(a.latency, b.latency) })
	return measure.Millis(put.latency)
}

// plotFailure lets the region of etcd's leader fail on both sides, and plots each put of the other regions.
func plotFailure(ctx context.Context, o *options) error {
	profile, err := wan.Published("sosp13")
	if err != nil {
		return err
	}
	version, err := etcdVersion(ctx, o.etcdPath)
	if err != nil {
		return err
	}
	setup, dir := regionSetup{profile: profile, memberCount: len(profile.Sites)}, filepath.Join(o.dir, "failure")
	// Our client retries by itself.
	ours, err := measureFailures(ctx, setup, dir, side{name: "epaxos", program: o.epaxosPath}, waitLimit)
	if err != nil {
		return err
	}
	etcd := side{name: "etcd " + version, program: o.etcdPath, kind: kindEtcd, congestionControl: "cubic"}
	theirs, err := measureFailures(ctx, setup, dir, etcd, etcdRetryAfter)
	if err != nil {
		return err
	}
	const middle, last = failureRunCount / 2, failureRunCount - 1
	left, right := ours[middle].panel("epaxos", 0), theirs[middle].panel("etcd "+version, 1)
	left.YMax = 1.05 * max(ours[middle].slowest(), theirs[middle].slowest())
	right.YMax = left.YMax
	figure := report.Figure{
		Title: "The region of etcd's leader fails: what writers in the other four regions see",
		Subtitle: fmt.Sprintf("Measured on real processes with default settings, and emulated distances between California, "+
			"Virginia, Europe, Oregon and Japan. Each dot is a put of a new key. Clients of etcd send a put again after "+
			"%.1f s. This is the median of %d runs, whose slowest puts took %.0f to %.0f ms with epaxos, and %.0f to %.0f ms "+
			"with etcd.", etcdRetryAfter.Seconds(), failureRunCount, ours[0].slowest(), ours[last].slowest(),
			theirs[0].slowest(), theirs[last].slowest()),
		Panels: []report.Panel{left, right},
	}
	fmt.Println(figure.Subtitle)
	return os.WriteFile(o.plotPath, []byte(figure.SVG()), 0o644)
}

// measureFailures returns the runs of one side, ordered by their slowest put.
func measureFailures(
	ctx context.Context, setup regionSetup, dir string, side side, retryAfter time.Duration,
) ([]failureRun, error) {
	runs := make([]failureRun, failureRunCount)
	for i := range runs {
		fmt.Fprintf(os.Stderr, "run %d of %d: %s\n", i+1, len(runs), side.name)
		err := setup.run(ctx, dir, side, func(r *regionRun) (err error) {
			runs[i], err = r.putDuringFailure(ctx, retryAfter)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", side.name, err)
		}
	}
	slices.SortFunc(runs, func(a, b failureRun) int { return cmp.Compare(a.slowest(), b.slowest()) })
	return runs, nil
}

// putDuringFailure writes at a constant rate in each region, and lets the first region fail.
func (r *regionRun) putDuringFailure(ctx context.Context, retryAfter time.Duration) (failureRun, error) {
	ctx, cancel := context.WithTimeout(ctx, waitLimit)
	defer cancel()
	failing, fail := context.WithCancel(ctx)
	defer fail()
	var (
		running sync.WaitGroup
		mu      sync.Mutex // guards puts and errs
		puts    failureRun
		errs    []error
	)
	start := time.Now().Add(failureWarmup)
	value := randomValue(smallBytes)
	hasFailed := false
	step := failurePutInterval / time.Duration(len(r.stores))
	for n, dueAt := 0, -failureWarmup; dueAt < failureEnd && ctx.Err() == nil; n, dueAt = n+1, dueAt+step {
		time.Sleep(time.Until(start.Add(dueAt)))
		if dueAt >= failureAt && !hasFailed {
			hasFailed = true
			if err := r.emulator.SetDown(0, true); err != nil { // first, so that no reset of a connection gets out
				return nil, err
			}
			fail()
			running.Go(r.members[0].kill)
		}
		region, key := n%len(r.stores), fmt.Sprint("f", n)
		if region == 0 {
			running.Go(func() { _ = putUntilDone(failing, r.stores[0], key, value, retryAfter) }) // not measured
			continue
		}
		running.Go(func() {
			err := putUntilDone(ctx, r.stores[region], key, value, retryAfter)
			mu.Lock()
			defer mu.Unlock()
			errs = append(errs, err)
			if dueAt >= 0 {
				puts = append(puts, timedPut{dueAt, time.Since(start) - dueAt})
			}
		})
	}
	running.Wait()
	return puts, cmp.Or(ctx.Err(), errors.Join(errs...))
}

// putUntilDone makes attempts of a limited length until one succeeds or ctx ends.
func putUntilDone(ctx context.Context, s store, key string, value []byte, attemptLength time.Duration) error {
	for ctx.Err() == nil {
		attempt, cancel := context.WithTimeout(ctx, attemptLength)
		err := s.Put(attempt, key, value)
		cancel()
		if err == nil {
			return nil
		}
		time.Sleep(10 * time.Millisecond) // an attempt may fail at once
	}
	return ctx.Err()
}

func (puts failureRun) panel(name string, style report.Style) *report.Lines {
	dots := report.Series{Style: style}
	var before, after []time.Duration
	for _, p := range puts {
		dots.X, dots.Y = append(dots.X, p.dueAt.Seconds()), append(dots.Y, measure.Millis(p.latency))
		if p.dueAt < failureSteadyTime {
			before = append(before, p.latency)
		} else if p.dueAt >= failureEnd-failureSteadyTime {
			after = append(after, p.latency)
		}
	}
	slices.Sort(before)
	slices.Sort(after)
	return &report.Lines{
		Title: fmt.Sprintf("%s: the slowest put takes %.0f ms", name, puts.slowest()),
		YLabel: fmt.Sprintf("response time in ms; mean %.0f in the first %g s, and %.0f in the last",
			measure.Summarize(before).Mean, failureSteadyTime.Seconds(), measure.Summarize(after).Mean),
		XLabel: "second in which the put was sent", Dots: true,
		Series: []report.Series{dots},
		Marks:  []report.Mark{{X: failureAt.Seconds(), Text: "California fails"}},
	}
}
