package servertest_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/server/servertest"
)

// BenchmarkHotKey measures requests of one key and of fresh keys in three regions: while all replicas run, during the
// crash of each, while it is down, and during its restart. The clients of the crashed replica pause meanwhile.
func BenchmarkHotKey(b *testing.B) {
	for down := range 3 {
		b.Run(fmt.Sprint("replica ", down+1), func(b *testing.B) {
			cluster := servertest.NewRegions(b, 3, 60*time.Millisecond, 70*time.Millisecond, 130*time.Millisecond)
			cluster.StartAll()
			all := cluster.DialRegions(b.Context())
			others := slices.Delete(slices.Clone(all), down, down+1)
			measureRequests(b, all, 5*time.Second, func() {}) // the cluster chooses its anchor
			b.Log("all run:", measureRequests(b, all, 8*time.Second, func() {}))
			b.Log("crash:  ", measureRequests(b, others, 3*time.Second, func() { cluster.Crash(down) }))
			b.Log("down:   ", measureRequests(b, others, 5*time.Second, func() {}))
			b.Log("restart:", measureRequests(b, others, 6*time.Second, func() { cluster.Start(down) }))
		})
	}
}

// measureRequests sends 25 requests of each kind per second from each client, and calls event after half a second. It
// returns the mean, median, 99th percentile and maximum of each kind, in milliseconds.
func measureRequests(b *testing.B, from []*clients.Client, duration time.Duration, event func()) (text string) {
	put := func(ctx context.Context, c *clients.Client, key string) (clients.Result, error) { return c.Put(ctx, key, nil) }
	get := func(ctx context.Context, c *clients.Client, key string) (clients.Result, error) { return c.Get(ctx, key) }
	kinds := []struct {
		name  string
		isHot bool
		send  func(context.Context, *clients.Client, string) (clients.Result, error)
		times []float64
	}{{"cold put", false, put, nil}, {"hot put", true, put, nil}, {"cold get", false, get, nil}, {"hot get", true, get, nil}}
	var mu sync.Mutex
	var running sync.WaitGroup
	running.Go(func() {
		time.Sleep(500 * time.Millisecond)
		event()
	})
	gap := time.Second / time.Duration(25*len(kinds)*len(from))
	for i, began := 0, time.Now(); time.Since(began) < duration; i++ {
		time.Sleep(time.Until(began.Add(time.Duration(i) * gap)))
		kind, client, key := &kinds[i%len(kinds)], from[i/len(kinds)%len(from)], "hot"
		if !kind.isHot {
			key = fmt.Sprint(rand.Int())
		}
		running.Go(func() {
			sent := time.Now()
			if _, err := kind.send(b.Context(), client, key); err != nil {
				b.Error(err)
			}
			mu.Lock()
			defer mu.Unlock()
			kind.times = append(kind.times, time.Since(sent).Seconds()*1e3)
		})
	}
	running.Wait()
	for _, kind := range kinds {
		t, sum := slices.Sorted(slices.Values(kind.times)), 0.0
		for _, ms := range t {
			sum += ms
		}
		text += fmt.Sprintf("  %s %.0f/%.0f/%.0f/%.0f", kind.name, sum/float64(len(t)), t[len(t)/2], t[len(t)*99/100], t[len(t)-1])
	}
	return text
}
