package experiments

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/virtual"
)

// Run executes all runs of an experiment, several at a time, and prints and writes the results. Except for run.json,
// the files in OutDir only depend on the options.
func Run(ctx context.Context, o Options) (report.Report, error) {
	points, err := o.points()
	if err != nil {
		return report.Report{}, err
	}
	began := time.Now()
	var page report.Report
	var results []measure.Result
	var verdict error
	if o.BothModes {
		simulated, measured, err := o.runBothModes(ctx, points)
		if err != nil {
			return page, err
		}
		page, verdict = o.compareModes(simulated, measured)
		results = append(simulated, measured...)
	} else {
		if results, err = o.runAll(ctx, points); err != nil {
			return page, err
		}
		page = o.report(results)
	}
	page.Print(o.Terminal)
	if o.OutDir != "" {
		err = o.WriteFiles(page, results, time.Since(began))
	}
	return page, errors.Join(err, verdict)
}

// Validate returns an error if the experiment is unknown, has no points, or has an invalid one.
func (o *Options) Validate() error {
	_, err := o.points()
	return err
}

func (o *Options) points() ([]measure.Point, error) {
	e := findExperiment(o.Name)
	if e == nil {
		return nil, fmt.Errorf("experiment %q is unknown: use one of %v", o.Name, Names())
	}
	points, err := e.points(o)
	if err != nil {
		return nil, err
	}
	if len(points) == 0 {
		return nil, errors.New("there is nothing to run: specify at least one conflict rate or exponent")
	}
	for i := range points {
		if err := points[i].Validate(); err != nil {
			return nil, err
		}
	}
	return o.repeatPoints(points), nil
}

// Runner executes the run of one point.
type Runner func(context.Context, measure.Point) (measure.Result, error)

// runAll runs the points, concurrently in virtual time, and returns the results in the order of the points.
func (o *Options) runAll(ctx context.Context, points []measure.Point) ([]measure.Result, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	workers := o.WorkerCount
	if workers <= 0 {
		workers = runtime.GOMAXPROCS(0)
	}
	runPoint := o.RealRunner
	if runPoint == nil {
		runPoint = virtual.RunPoint
	} else {
		workers = 1 // concurrent runs would affect each other
	}
	results := make([]measure.Result, len(points))
	next := make(chan int)
	var wait sync.WaitGroup
	progress := newProgressBar(o.Progress, len(points))
	var mu sync.Mutex
	var failed error
	for range min(workers, len(points)) {
		wait.Go(func() {
			for i := range next {
				result, err := runPoint(ctx, points[i])
				if !o.KeepRequests {
					result.Requests = nil
				}
				mu.Lock()
				if err == nil {
					results[i] = result
					progress.advance(&points[i])
				} else if failed == nil {
					failed = fmt.Errorf("run %d of %d, %s with %d replicas: %w",
						i+1, len(points), points[i].Protocol.Name, points[i].ReplicaCount, err)
					cancel()
				}
				mu.Unlock()
			}
		})
	}
	for i := range points {
		next <- i
	}
	close(next)
	wait.Wait()
	progress.finish()
	return results, failed
}
