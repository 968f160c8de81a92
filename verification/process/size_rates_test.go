package process

import (
	"cmp"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// This file measures the rates of a sizedCluster, and compares two clusters.

// sizeRounds is how often a comparison is repeated.
const sizeRounds = 5

// clusterPair has two clusters, which take turns in each measurement.
type clusterPair struct {
	first, second *sizedCluster
	secondName    string
}

// compare measures both clusters, and reports the medians and the ratios.
func (p *clusterPair) compare(t *testing.T, what string, measure func(*sizedCluster) float64) {
	t.Helper()
	var first, second, ratios []float64
	for round := range sizeRounds {
		first = append(first, measure(p.first))
		second = append(second, measure(p.second))
		ratios = append(ratios, first[round]/second[round])
	}
	t.Logf("%s: %.0f, and %.0f with %s; ratio %.2f (%.2f-%.2f)", what, medianOf(first), medianOf(second),
		p.secondName, medianOf(ratios), slices.Min(ratios), slices.Max(ratios))
}

func medianOf[T cmp.Ordered](values []T) T {
	return slices.Sorted(slices.Values(values))[len(values)/2]
}

func (c *sizedCluster) getRate(t *testing.T) float64 {
	return c.rate(t, 192, 2*time.Second, func(client *clients.Client) error {
		result, err := client.Get(t.Context(), c.randomKey())
		if err == nil && len(result.Value) != sizeValueBytes {
			return fmt.Errorf("a get returns %d bytes", len(result.Value))
		}
		return err
	})
}

func (c *sizedCluster) rangeRate(t *testing.T) float64 {
	return c.rate(t, 15, 2*time.Second, func(client *clients.Client) error {
		span := clients.Span{From: c.randomKey(), End: clients.Prefix(sizePrefix).End}
		return errOf(client.Range(t.Context(), span, clients.Limit(100)))
	})
}

// putRate takes so long that the rounds of a comparison together include compactions.
func (c *sizedCluster) putRate(t *testing.T) float64 {
	return c.rate(t, 999, 10*time.Second, func(client *clients.Client) error {
		return errOf(client.Put(t.Context(), c.randomKey(), sizedValue()))
	})
}

// rate returns how often some callers complete an operation in a second. They are spread over the replicas.
func (c *sizedCluster) rate(t *testing.T, callerCount int, length time.Duration, run func(*clients.Client) error) float64 {
	var completed atomic.Int64
	var callers sync.WaitGroup
	errs, began := make([]error, callerCount), time.Now()
	for i := range callerCount {
		callers.Go(func() {
			for errs[i] == nil && time.Since(began) < length {
				errs[i] = run(c.clients[i%len(c.clients)])
				completed.Add(1)
			}
		})
	}
	callers.Wait()
	require.NoError(t, cmp.Or(errs...))
	return float64(completed.Load()) / time.Since(began).Seconds()
}
