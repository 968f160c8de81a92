package servertest

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/memnet"
)

// On one machine, a round trip takes microseconds, which hides the conflicts and delays that an application will meet.
// So a cluster can have regions, whose packets are delayed, and which a test can cut off.

// connectTimeout ends a test whose replicas never connect. It is long enough for an overloaded machine.
const connectTimeout = 2 * time.Minute

// NewRegions is like NewCluster, but each replica is in a region of its own, which has the same index. Pass one round
// trip for all pairs of regions, or one for each pair in the order 0-1, 0-2, and so on, then 1-2, 1-3, and so on. Every
// packet between two regions is delayed by half of their round trip.
func NewRegions(t testing.TB, regions int, roundTrips ...time.Duration) *Cluster {
	t.Helper()
	return newRegions(t, nil, regions, roundTrips)
}

// newRegions uses the sockets of the kernel if memory is nil.
func newRegions(t testing.TB, memory *memnet.Network, regions int, roundTrips []time.Duration) *Cluster {
	t.Helper()
	pairs := regions * (regions - 1) / 2
	if len(roundTrips) == 1 {
		roundTrips = slices.Repeat(roundTrips, pairs)
	}
	if len(roundTrips) != pairs {
		t.Fatalf("%d round trips for %d regions: pass one, or one for each of the %d pairs", len(roundTrips), regions, pairs)
	}
	world := wan.Uniform(regions, 0)
	for a := range regions {
		for b := a + 1; b < regions; b++ {
			millis := float64(roundTrips[0]) / float64(time.Millisecond)
			world.RTT[a][b] = millis
			world.RTT[b][a] = millis
			roundTrips = roundTrips[1:]
		}
	}
	network, err := loopback.NewNetwork(&world, 0)
	if err != nil {
		t.Fatalf("create the regions: %v", err)
	}
	network.Memory = memory
	c := newCluster(t, memory, regions)
	c.network = network
	return c
}

// DialRegions returns a client in each region, and closes them when the test ends. It waits until each of them uses the
// replica of its region, so these replicas must be running and connected.
func (c *Cluster) DialRegions(ctx context.Context, options ...clients.Option) []*clients.Client {
	c.t.Helper()
	regions := make([]int, len(c.regions().Profile.Sites))
	for i := range regions {
		regions[i] = i
		if c.Servers[i] == nil {
			c.t.Fatalf("replica %d has not started: call StartAll before DialRegions", i+1)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	all, err := c.network.DialRegions(ctx, c.Servers[:len(regions)], c.Profile, regions, options...)
	c.t.Cleanup(func() { _ = loopback.CloseAll(all) })
	if err != nil {
		c.t.Fatalf("connect to the regions: %v", err)
	}
	return slices.Clone(all)
}

// CutOff drops all packets between a region and the others. Its replica keeps running, and its clients still reach it.
func (c *Cluster) CutOff(region int) {
	c.t.Helper()
	if err := c.regions().SetCutOff(region, true); err != nil {
		c.t.Fatalf("cut off a region: %v", err)
	}
}

// Reconnect undoes CutOff. It does not wait until the replicas have noticed.
func (c *Cluster) Reconnect(region int) {
	c.t.Helper()
	if err := c.regions().SetCutOff(region, false); err != nil {
		c.t.Fatalf("reconnect a region: %v", err)
	}
}

func (c *Cluster) regions() *loopback.Network {
	c.t.Helper()
	if c.network == nil {
		c.t.Fatal("this cluster has no regions: create it with NewRegions")
	}
	return c.network
}
