package process

import (
	"context"
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

var localReadsFlag = flag.Duration("local-reads", 0, "TestLocalReadTimes measures each phase for this long")

// computedTimes are rows of the table in docs/local-reads.md, in milliseconds by site. The first sites are the readers.
var computedTimes = []struct {
	readerCount int
	get, put    [5]float64
}{
	{0, [5]float64{71, 60, 73, 112, 127}, [5]float64{71, 60, 73, 112, 127}},
	{3, [5]float64{0, 0, 0, 101, 71}, [5]float64{73, 60, 73, 152, 141}},
	{5, [5]float64{}, [5]float64{152, 141, 127, 204, 204}},
}

const (
	measuredPrefix = "config/"
	measuredKey    = measuredPrefix + "read" // nobody writes it during a measurement
)

// fiveSites is a cluster with a client at each site.
type fiveSites struct {
	*testing.T
	ctx     context.Context
	cluster *cluster.Cluster
	names   []string
	clients []*clients.Client
}

// TestLocalReadTimes prints the times of reads and writes with different local readers, and after a local reader is
// killed. It fails if a request fails or if the wrong reads are local, but not because of a time.
func TestLocalReadTimes(t *testing.T) {
	if *localReadsFlag == 0 {
		t.Skip("measures time, and needs network namespaces: run it with make campaign NAME=local-reads")
	}
	s := startFiveSites(t)
	var usualOverhead [5]float64
	for _, computed := range computedTimes {
		s.setReaders(computed.readerCount)
		gets, staleGets := s.measureGets(computed.readerCount)
		puts := s.measurePuts(len(s.clients))
		t.Logf("%d local readers, medians in ms:", computed.readerCount)
		t.Log("site     get computed   stale get/stale     put computed  beyond the usual overhead")
		var meanGet, meanPut float64
		for i, name := range s.names {
			get, stale, put := summarize(gets[i]).P50, summarize(staleGets[i]).P50, summarize(puts[i]).P50
			if computed.readerCount == 0 {
				usualOverhead[i] = put - computed.put[i]
			}
			t.Logf("%-4s %7.2f %8.0f %7.2f %9.2f %7.1f %8.0f %+7.1f",
				name, get, computed.get[i], stale, get/stale, put, computed.put[i], put-computed.put[i]-usualOverhead[i])
			meanGet, meanPut = meanGet+get/float64(len(s.names)), meanPut+put/float64(len(s.names))
		}
		t.Logf("mean %7.2f %34.1f", meanGet, meanPut)
	}
	s.killReader()
}

func startFiveSites(t *testing.T) *fiveSites {
	ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout+10**localReadsFlag)
	t.Cleanup(cancel)
	profile, err := wan.Named("wan5")
	require.NoError(t, err)
	c, err := cluster.New(ctx, cluster.Options{
		Binary: binary, Dir: t.TempDir(), ReplicaCount: len(profile.Sites), Profile: &profile, OwnRouter: true,
	})
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, c.Close()) })
	require.NoError(t, c.Start(ctx))
	s := &fiveSites{T: t, ctx: ctx, cluster: c, names: profile.Sites}
	for _, r := range c.Replicas {
		client, err := c.Dial(ctx, r.ID)
		require.NoError(t, err)
		t.Cleanup(func() { assert.NoError(t, client.Close()) })
		_, err = client.Put(ctx, measuredKey, []byte("value"))
		require.NoError(t, err)
		s.clients = append(s.clients, client)
	}
	return s
}

// setReaders makes the first sites local readers, and waits until they read locally.
func (s *fiveSites) setReaders(count int) {
	if count == 0 {
		return
	}
	_, err := s.clients[0].Admin().SetLocalReaders(s.ctx, measuredPrefix, firstReplicas(count))
	require.NoError(s, err)
	for _, client := range s.clients[:count] {
		for local := false; !local; {
			result, err := client.Get(s.ctx, measuredKey)
			require.NoError(s, err)
			local = result.Local
		}
	}
}

// repeat calls step in a closed loop at each of the first sites, for one phase.
func (s *fiveSites) repeat(siteCount int, step func(site, n int)) {
	var running sync.WaitGroup
	for site := range siteCount {
		running.Go(func() {
			for n, began := 0, time.Now(); time.Since(began) < *localReadsFlag && !s.Failed(); n++ {
				step(site, n)
			}
		})
	}
	running.Wait()
	require.False(s, s.Failed())
}

// measureGets alternates between linearizable and stale gets, so that both have the same conditions.
func (s *fiveSites) measureGets(readerCount int) (linearizable, stale [5][]time.Duration) {
	s.repeat(len(s.clients), func(site, n int) {
		times, consistency := &linearizable[site], clients.Linearizable
		if n%2 == 1 {
			times, consistency = &stale[site], clients.Stale
		}
		cluster.Sleep(s.ctx) // without a pause, the local reads would use all processors
		began := time.Now()
		result, err := s.clients[site].Get(s.ctx, measuredKey, consistency)
		*times = append(*times, time.Since(began))
		assert.NoError(s, err)
		assert.Equal(s, site < readerCount && consistency == clients.Linearizable, result.Local, s.names[site])
	})
	return linearizable, stale
}

// measurePuts writes keys that no other site writes.
func (s *fiveSites) measurePuts(siteCount int) (times [5][]time.Duration) {
	s.repeat(siteCount, func(site, n int) {
		began := time.Now()
		_, err := s.clients[site].Put(s.ctx, fmt.Sprint(measuredPrefix, site, "/", n), []byte("value"))
		times[site] = append(times[site], time.Since(began))
		assert.NoError(s, err)
	})
	return times
}

// killReader kills the last of five local readers while the other sites write.
func (s *fiveSites) killReader() {
	last := len(s.clients) - 1
	killed := make(chan error, 1)
	time.AfterFunc(*localReadsFlag/5, func() { killed <- s.cluster.Replicas[last].Kill() })
	during := s.measurePuts(last)
	require.NoError(s, <-killed)
	later := s.measurePuts(last)
	s.Logf("%s is killed, puts in ms:", s.names[last])
	s.Log("site longest  second longest  later: median  longest")
	for i, name := range s.names[:last] {
		slices.Sort(during[i])
		s.Logf("%-4s %7.0f %15.0f %14.1f %8.0f", name, summarize(during[i]).Max,
			summarize(during[i][:len(during[i])-1]).Max, summarize(later[i]).P50, summarize(later[i]).Max)
	}
}

func summarize(times []time.Duration) measure.Latency {
	return measure.Summarize(slices.Sorted(slices.Values(times)))
}
