package recipes_test

import (
	"context"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/longtest"
)

// The figures of job queues in virtual time, see round_trips_test.go.

// jobLoad is a queue whose processes run Work. It counts the jobs that start, and the time since their enqueue.
type jobLoad struct {
	queue *recipes.JobQueue

	mu      sync.Mutex
	started int
	waited  time.Duration
}

// startJobLoad works until the test ends.
func startJobLoad(t *testing.T, processes []*clients.Client, workersEach int) *jobLoad {
	l := &jobLoad{queue: recipes.NewJobQueue("jobs")}
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, client := range processes {
		running.Go(func() { assert.NoError(t, l.queue.Work(t.Context(), client, workersEach, l.handle)) })
	}
	return l
}

func (l *jobLoad) handle(_ context.Context, job *recipes.Job) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.started++
	if sentAt, err := time.Parse(time.RFC3339Nano, string(job.Payload)); err == nil {
		l.waited += time.Since(sentAt)
	}
	return nil
}

// measure returns the number of jobs that start while it sleeps, and their mean time since the enqueue.
func (l *jobLoad) measure(length time.Duration) (jobs int, wait time.Duration) {
	l.mu.Lock()
	l.started, l.waited = 0, 0
	l.mu.Unlock()
	time.Sleep(length)
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.started, l.waited / time.Duration(max(l.started, 1))
}

// produce enqueues jobs from the regions in turn, until the test ends.
func (l *jobLoad) produce(t *testing.T, regions []*clients.Client, perSecond int) {
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	running.Go(func() {
		for n := 0; t.Context().Err() == nil; n++ {
			running.Go(func() {
				_, err := l.queue.Enqueue(context.Background(), regions[n%len(regions)], "", time.Time{},
					[]byte(time.Now().Format(time.RFC3339Nano)))
				assert.NoError(t, err)
			})
			time.Sleep(time.Second / time.Duration(perSecond))
		}
	})
}

func TestRoundTripsOfJobsInABacklog(t *testing.T) {
	longtest.Slow(t)
	for _, test := range []struct{ processes, workersEach int }{{30, 1}, {3, 100}} {
		inThreeRegions(t, test.processes, func(t *testing.T, all []*clients.Client) {
			const rounds = 10
			workers := test.processes * test.workersEach
			fillQueue(t, all[0], recipes.NewJobQueue("jobs"), 2*rounds*workers)
			load := startJobLoad(t, all, test.workersEach)
			time.Sleep(rounds * regionRoundTrip * 8 / 10)
			jobs, _ := load.measure(rounds * regionRoundTrip)
			t.Logf("%d workers in %d processes: %.0f jobs per second", workers, len(all), float64(jobs)/(rounds*regionRoundTrip).Seconds())
			require.Greater(t, jobs, rounds*workers*9/10, "a job needs more than one round trip")
		})
	}
}

func TestRoundTripsOfJobsOnAnIdleQueue(t *testing.T) {
	longtest.Slow(t)
	var counts requestCounts
	requests := func() (sum int64) {
		for i := range counts {
			sum += counts[i].Load()
		}
		return sum
	}
	inThreeRegions(t, 30, func(t *testing.T, all []*clients.Client) {
		load := startJobLoad(t, all, 1)
		load.produce(t, all[:3], 5)
		time.Sleep(6 * time.Second) // until each process has opened its session
		before := requests()
		jobs, wait := load.measure(3 * time.Second)
		perJob := float64(requests()-before) / float64(jobs)
		t.Logf("30 idle processes: %.1f requests for a job, which starts after %v", perJob, wait.Round(time.Millisecond))
		require.Less(t, perJob, 8.8)
	}, counts.option())
}

func TestRoundTripsOfJobsInFiveRegions(t *testing.T) {
	longtest.Slow(t)
	world, err := wan.Named("wan5")
	require.NoError(t, err)
	inRegions(t, world, 15, func(t *testing.T, all []*clients.Client) {
		load := startJobLoad(t, all, 1)
		load.produce(t, all[:5], 30)
		time.Sleep(1500 * time.Millisecond)
		jobs, wait := load.measure(2 * time.Second)
		t.Logf("five regions: a job starts %v after its enqueue has begun", wait.Round(time.Millisecond))
		require.InDelta(t, 60, jobs, 6)
		require.Less(t, wait, 200*time.Millisecond)
	})
}
