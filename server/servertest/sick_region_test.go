package servertest

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/longtest"
)

// Five real voters in virtual time, one of which has a bad network (rules L12, N1 and N9).

var allCases = flag.Bool("sick-regions", false, "try all sick regions, and whole hours; that takes many minutes")

// fiveRegions are the round trips between California, Virginia, Europe, Oregon and Japan.
func fiveRegions() (roundTrips []time.Duration) {
	for _, millis := range []time.Duration{60, 140, 20, 112, 70, 72, 152, 128, 204, 100} {
		roundTrips = append(roundTrips, millis*time.Millisecond)
	}
	return roundTrips
}

// These are the indexes of the regions. The voters choose California as their anchor, and Oregon as its deputy.
const (
	california, virginia, europe, oregon, japan = 0, 1, 2, 3, 4
	nobody                                      = -1
)

// busyKey is a cluster in which each region increments the same key.
type busyKey struct {
	*Cluster
	t *testing.T

	mu        sync.Mutex
	latencies [5][]time.Duration // by region
}

func withBusyKey(t *testing.T, pause time.Duration, test func(*busyKey)) {
	InVirtualTime(t, 5, fiveRegions(), func(t *testing.T, c *Cluster) {
		c.StartAll()
		b := &busyKey{Cluster: c, t: t}
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		defer writers.Wait()
		defer stop()
		for region, client := range c.DialRegions(ctx) {
			writers.Go(func() { b.write(ctx, region, client, pause) })
		}
		for !slices.Equal(b.anchors(), []epaxos.ReplicaID{california + 1}) {
			time.Sleep(time.Second)
		}
		test(b)
	})
}

func (b *busyKey) write(ctx context.Context, region int, client *clients.Client, pause time.Duration) {
	for ; ctx.Err() == nil; time.Sleep(pause) {
		began := time.Now()
		_, _ = client.Increment(ctx, "busy", 1) // a failure counts with the time that it has taken
		b.mu.Lock()
		b.latencies[region] = append(b.latencies[region], time.Since(began))
		b.mu.Unlock()
	}
}

// meanLatency returns the mean of all regions but two, over some time from now.
func (b *busyKey) meanLatency(length time.Duration, except ...int) time.Duration {
	b.mu.Lock()
	b.latencies = [5][]time.Duration{}
	b.mu.Unlock()
	time.Sleep(length)
	b.mu.Lock()
	defer b.mu.Unlock()
	var sum, regions time.Duration
	for region, latencies := range b.latencies {
		if !slices.Contains(except, region) {
			require.NotEmpty(b.t, latencies, "violation of progress: no write of region %d has ended", region)
			var regionSum time.Duration
			for _, latency := range latencies {
				regionSum += latency
			}
			sum, regions = sum+regionSum/time.Duration(len(latencies)), regions+1
		}
	}
	return sum / regions
}

// anchors returns the different anchors that the running voters report.
func (b *busyKey) anchors() (ids []epaxos.ReplicaID) {
	for _, s := range b.Servers {
		select {
		case <-s.Done():
		default:
			ids = append(ids, s.Status().Anchor)
		}
	}
	slices.Sort(ids)
	return slices.Compact(ids)
}

// setLinks changes the links between a region and all others, also for their clients.
func (b *busyKey) setLinks(region int, link wan.Link) {
	sites := 2 * len(b.Servers)
	for from := region; from < sites; from += len(b.Servers) {
		for to := range sites {
			if to%len(b.Servers) != region {
				require.NoError(b.t, b.network.Emulator.SetLink(from, to, link))
			}
		}
	}
}

func (b *busyKey) crashUnlessNobody(region int) {
	if region != nobody {
		b.Crash(region)
	}
}

var sicknesses = []struct {
	name    string
	link    wan.Link
	warning string
}{
	{"loss", wan.Link{Loss: 0.2}, "loses many more packets"},
	{"400 ms more for a round trip", wan.Link{Delay: 200 * time.Millisecond}, "round trips"},
	{"400 ms more in each direction", wan.Link{Delay: 400 * time.Millisecond}, "round trips"},
}

func TestSickAnchorIsNoWorseThanADeadOne(t *testing.T) {
	longtest.Slow(t)
	const settle, length = 15 * time.Second, 10 * time.Second
	deads, chosen := []int{virginia}, sicknesses[:2]
	if *allCases {
		deads, chosen = []int{nobody, oregon, virginia, japan}, sicknesses
	}
	for _, dead := range deads {
		var withDeadAnchor time.Duration
		withBusyKey(t, 100*time.Millisecond, func(b *busyKey) {
			b.crashUnlessNobody(dead)
			b.Crash(california)
			time.Sleep(settle / 2)
			withDeadAnchor = b.meanLatency(length/2, california, dead)
		})
		for _, sickness := range chosen {
			t.Run(fmt.Sprintf("%s and region %d dead", sickness.name, dead), func(t *testing.T) {
				withBusyKey(t, 100*time.Millisecond, func(b *busyKey) {
					b.crashUnlessNobody(dead)
					b.setLinks(california, sickness.link)
					time.Sleep(settle)
					latency := b.meanLatency(length, california, dead)
					b.t.Logf("%v, and %v with a dead anchor", latency, withDeadAnchor)
					assert.LessOrEqual(b.t, latency, withDeadAnchor*12/10, "violation of progress")
					for region, s := range b.Servers {
						warnings := strings.Join(s.Status().Warnings, "\n")
						if region != dead {
							assert.Equal(b.t, region == california, strings.Contains(warnings, sickness.warning),
								"the warnings of region %d: %s", region, warnings)
						}
					}
				})
			})
		}
	}
}

func TestAnchorStaysForAnHourOfUsualTrouble(t *testing.T) {
	if !*allCases {
		t.Skip("takes minutes: run make campaign NAME=sick-regions")
	}
	withBusyKey(t, time.Second, func(b *busyKey) {
		for region := range b.Servers {
			b.setLinks(region, wan.Link{Loss: 0.01})
		}
		epoch, isCut := b.Servers[0].Status().Members.Epoch, false
		// The link between the anchor and Virginia goes down and comes back after ever longer times.
		for end, length := time.Now().Add(time.Hour), time.Second; time.Now().Before(end); length += length / 4 {
			isCut = !isCut
			require.NoError(b.t, b.network.Emulator.Cut(california, virginia, isCut))
			time.Sleep(min(length, time.Until(end)))
		}
		moves := b.Servers[0].Status().Members.Epoch - epoch
		b.t.Logf("%d new epochs", moves)
		require.LessOrEqual(b.t, moves, uint64(1), "violation of progress: each move pauses all writes")
	})
}
