package agent

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
)

// The gauges of job queues. Replicas do not know which queues matter, so an agent reads those that it is given.

// jobStatsTimeout lets a scrape return the other metrics in time while the cluster does not answer.
const jobStatsTimeout = 3 * time.Second

var (
	jobsDesc = prometheus.NewDesc("epaxos_jobs",
		"Jobs that are due, that run or are due later, and that have failed. Each count ends at 10,000.",
		[]string{"queue", "state"}, nil)
	jobAgeDesc = prometheus.NewDesc("epaxos_job_age_seconds",
		"For how long the oldest job has been due, or 0.", []string{"queue"}, nil)
	jobQueueReadableDesc = prometheus.NewDesc("epaxos_job_queue_readable",
		"Whether the agent could read the queue. If not, its other gauges are missing.", []string{"queue"}, nil)
)

type jobCollector struct {
	client     *clients.Client
	queueNames []string
}

// NewJobCollector returns the gauges of the job queues with these names, see docs/metrics.md. Each scrape reads them at
// the nearest replica. The names must be UTF-8.
func NewJobCollector(client *clients.Client, names []string) prometheus.Collector {
	return &jobCollector{client: client, queueNames: slices.Compact(slices.Sorted(slices.Values(names)))}
}

func (c *jobCollector) Describe(to chan<- *prometheus.Desc) {
	to <- jobsDesc
	to <- jobAgeDesc
	to <- jobQueueReadableDesc
}

func (c *jobCollector) Collect(to chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), jobStatsTimeout)
	defer cancel()
	var all sync.WaitGroup
	for _, name := range c.queueNames {
		all.Go(func() { c.collectQueue(ctx, name, to) })
	}
	all.Wait()
}

func (c *jobCollector) collectQueue(ctx context.Context, name string, to chan<- prometheus.Metric) {
	gauge := func(desc *prometheus.Desc, value float64, labels ...string) {
		to <- prometheus.MustNewConstMetric(desc, prometheus.GaugeValue, value, labels...)
	}
	stats, err := recipes.NewJobQueue(name).Stats(ctx, c.client)
	if err != nil {
		gauge(jobQueueReadableDesc, 0, name)
		return
	}
	gauge(jobQueueReadableDesc, 1, name)
	gauge(jobAgeDesc, stats.Age.Seconds(), name)
	gauge(jobsDesc, float64(stats.Due), name, "due")
	gauge(jobsDesc, float64(stats.Later), name, "later")
	gauge(jobsDesc, float64(stats.Failed), name, "failed")
}
