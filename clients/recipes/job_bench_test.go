package recipes_test

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/server/servertest"
)

var jobRoundTrips = []time.Duration{0, 70 * time.Millisecond}

// startRegions returns a client in each of three regions.
func startRegions(b *testing.B, roundTrip time.Duration) []*clients.Client {
	cluster := servertest.NewRegions(b, 3, roundTrip)
	cluster.StartAll()
	return cluster.DialRegions(b.Context())
}

// work runs workers in all regions, each with its own JobQueue, while more returns true and until ctx ends.
func work(ctx context.Context, b *testing.B, regions []*clients.Client, workers int, more func() bool) {
	var wg sync.WaitGroup
	for i := range workers {
		wg.Go(func() {
			for queue, client := recipes.NewJobQueue("jobs"), regions[i%len(regions)]; more(); {
				job, err := queue.Take(ctx, client, recipes.JobLimits{})
				if err == nil {
					err = job.Ack(ctx, client)
				}
				if ctx.Err() != nil || !assert.NoError(b, err) {
					return
				}
			}
		})
	}
	wg.Wait()
}

// BenchmarkJobs takes and acknowledges jobs for five seconds. A producer replaces them, so the backlog keeps its size.
func BenchmarkJobs(b *testing.B) {
	for _, roundTrip := range jobRoundTrips {
		for _, waiting := range []int{1000, 100_000} {
			b.Run(fmt.Sprintf("rtt=%v/waiting=%d", roundTrip, waiting), func(b *testing.B) {
				regions, queue := startRegions(b, roundTrip), recipes.NewJobQueue("jobs")
				fillQueue(b, regions[0], queue, waiting)
				for _, workers := range []int{1, 30} {
					var jobs atomic.Int64
					began := time.Now()
					work(b.Context(), b, regions, workers, func() bool {
						if time.Since(began) > 5*time.Second {
							return false
						}
						if jobs.Add(1)%100 == 0 {
							fillQueue(b, regions[0], queue, 100)
						}
						return true
					})
					b.ReportMetric(float64(jobs.Load())/time.Since(began).Seconds(), fmt.Sprintf("jobs/s@%d", workers))
				}
			})
		}
	}
}

// BenchmarkPaymentsBesideJobs measures payments that each enqueue a job with a random ID, for five seconds without
// workers, and then with 30. Each region pays every 20 ms, from accounts of its own.
func BenchmarkPaymentsBesideJobs(b *testing.B) {
	for _, roundTrip := range jobRoundTrips {
		b.Run(fmt.Sprint("rtt=", roundTrip), func(b *testing.B) {
			regions := startRegions(b, roundTrip)
			for _, workers := range []int{0, 30} {
				ctx, stop := context.WithCancel(b.Context())
				var wg sync.WaitGroup
				wg.Go(func() { work(ctx, b, regions, workers, func() bool { return true }) })
				took := pay(b, regions)
				stop()
				wg.Wait()
				b.ReportMetric(took[len(took)/2].Seconds()*1000, fmt.Sprintf("median-ms@%d", workers))
				b.ReportMetric(took[len(took)*99/100].Seconds()*1000, fmt.Sprintf("p99-ms@%d", workers))
			}
			page, err := regions[0].Range(b.Context(), clients.Prefix("jobs/"), clients.CountOnly())
			require.NoError(b, err)
			b.ReportMetric(float64(page.Count), "jobs-left")
		})
	}
}

// pay returns the sorted latencies of 250 payments from each region.
func pay(b *testing.B, regions []*clients.Client) []time.Duration {
	took, queue := make([]time.Duration, 250*len(regions)), recipes.NewJobQueue("jobs")
	ticks := time.Tick(20 * time.Millisecond / time.Duration(len(regions)))
	var wg sync.WaitGroup
	for i := range took {
		<-ticks
		wg.Go(func() {
			began := time.Now()
			_, err := regions[i%len(regions)].Txn(b.Context()).Then(clients.OpIncrement(fmt.Sprint("accounts/", i), -1),
				queue.OpEnqueue(uuid.NewV4().String(), time.Time{}, make([]byte, 100))).Commit()
			assert.NoError(b, err)
			took[i] = time.Since(began)
		})
	}
	wg.Wait()
	slices.Sort(took)
	return took
}
