package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/experiments/wan"
)

// The table of job queues. Workers in three regions take jobs from a backlog, and acknowledge each one. A worker only
// begins its next job when its acknowledgement is confirmed, but each side gets that job meanwhile, in its fastest safe
// way. The jobs take no time.

const (
	jobRoundTripMillis = 70
	jobWarmup          = 3 * time.Second
	jobWarmupJobs      = 5 // for each worker; the warm-up lasts until these are done
	jobDuration        = 5 * time.Second
)

// jobLoad is one row. Each process has its own connection, and its part of the workers.
type jobLoad struct{ workers, processes, payloadBytes int }

var jobLoads = []jobLoad{
	{workers: 1, processes: 1, payloadBytes: 100},
	{workers: 30, processes: 3, payloadBytes: 100},
	{workers: 30, processes: 3, payloadBytes: 10 << 10},
	{workers: 30, processes: 30, payloadBytes: 100},
	{workers: 300, processes: 3, payloadBytes: 100},
	{workers: 300, processes: 30, payloadBytes: 100},
	{workers: 300, processes: 300, payloadBytes: 100},
}

func (l jobLoad) String() string {
	return fmt.Sprintf("%d in %d, %d B", l.workers, l.processes, l.payloadBytes)
}

// A jobQueue is what one process has of the queue.
type jobQueue interface {
	// Fill adds jobs.
	Fill(ctx context.Context, count, payloadBytes int) error
	// Work is one worker. It calls done with the ID of each job whose acknowledgement is confirmed, until an error.
	Work(ctx context.Context, done func(id string)) error
	// Requests returns how many requests the process has sent.
	Requests() uint64
	Close() error
}

func compareJobs(ctx context.Context, o *options) error {
	t := &table{
		title: "workers in processes, payload",
		sides: o.sides(side{name: "NATS", program: o.natsPath, kind: kindNATS, hasTLS: true}),
	}
	defer t.print(os.Stdout) // even if it is not complete
	setup := regionSetup{profile: wan.Uniform(3, jobRoundTripMillis), memberCount: 3}
	for round := range o.roundCount {
		for _, l := range jobLoads {
			if !o.filter.MatchString(l.String()) {
				continue
			}
			err := t.measureRound(l.String(), round, func(side int) (samples []sample, err error) {
				err = setup.run(ctx, filepath.Join(o.dir, "jobs"), t.sides[side], func(r *regionRun) (err error) {
					samples, err = l.measure(ctx, r.cluster)
					return err
				})
				return samples, err
			})
			if err != nil {
				return err
			}
		}
	}
	return nil
}

func (l jobLoad) measure(ctx context.Context, c *cluster) ([]sample, error) {
	run := jobRun{cluster: c}
	for process := range l.processes {
		queue, err := c.openJobQueue(ctx, process%len(c.members), l.workers/l.processes)
		if err != nil {
			return nil, err
		}
		defer queue.Close()
		run.queues = append(run.queues, queue)
	}
	// An acknowledgement takes a round trip, so this backlog outlasts the measurement.
	jobsPerWorker := int((jobWarmup + jobDuration).Milliseconds()) / jobRoundTripMillis
	if err := run.queues[0].Fill(ctx, l.workers*jobsPerWorker, l.payloadBytes); err != nil {
		return nil, err
	}

	working, stop := context.WithCancel(ctx)
	var workers sync.WaitGroup
	for i := range l.workers {
		workers.Go(func() { run.work(working, run.queues[i%l.processes]) })
	}
	time.Sleep(jobWarmup)
	for end := time.Now().Add(waitLimit); run.jobs.Load() < int64(jobWarmupJobs*l.workers) && time.Now().Before(end); {
		time.Sleep(100 * time.Millisecond)
	}
	before, beforeErr := run.totals()
	time.Sleep(jobDuration)
	after, afterErr := run.totals()
	stop()
	workers.Wait()

	jobs := after.jobs - before.jobs
	return []sample{
		{"jobs per second", jobs / after.at.Sub(before.at).Seconds()},
		{"requests per job", (after.requests - before.requests) / jobs},
		{"CPU µs", (after.cpuSeconds - before.cpuSeconds) * 1e6 / jobs},
	}, cmp.Or(run.err, beforeErr, afterErr)
}

// jobRun is the workers of one measurement.
type jobRun struct {
	cluster  *cluster
	queues   []jobQueue
	done     sync.Map // the IDs of the jobs, so that one which comes twice counts once
	jobs     atomic.Int64
	failOnce sync.Once
	err      error
}

func (r *jobRun) work(ctx context.Context, queue jobQueue) {
	err := queue.Work(ctx, func(id string) {
		if _, wasDone := r.done.Swap(id, true); !wasDone {
			r.jobs.Add(1)
		}
	})
	if ctx.Err() == nil {
		r.failOnce.Do(func() { r.err = err })
	}
}

// jobTotals is what has been done and used until a time.
type jobTotals struct {
	at                         time.Time
	jobs, requests, cpuSeconds float64
}

func (r *jobRun) totals() (jobTotals, error) {
	totals := jobTotals{at: time.Now(), jobs: float64(r.jobs.Load())}
	for _, queue := range r.queues {
		totals.requests += float64(queue.Requests())
	}
	used, err := r.cluster.usage()
	totals.cpuSeconds = used.cpuSeconds
	return totals, err
}
