package transport

import (
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// chunkBytes is the size of a chunk in a state transfer.
const chunkBytes = 256 << 10

// BenchmarkBesideBulk measures the round trip of a 100-byte body, one at a time, during a bulk transfer in the same
// direction. The transfer is either as fast as possible, or requests the next chunk after each one. p50 and p99
// should be compared with "alone".
func BenchmarkBesideBulk(b *testing.B) {
	for _, c := range []struct {
		name   string
		window int64 // chunks in flight
	}{
		{"alone", 0}, {"one by one", 1}, {"flood", 1 << 30},
	} {
		b.Run(c.name, func(b *testing.B) { benchmarkBesideBulk(b, c.window) })
	}
}

func benchmarkBesideBulk(b *testing.B, window int64) {
	cluster := newTestCluster(b, 2)
	pong := make(chan struct{}, 1)
	var chunks atomic.Int64
	var two *replica
	ready := make(chan struct{})
	two = cluster.startReplica(2, func(c *Config) {
		c.Receive = func(from epaxos.ReplicaID, body []byte) {
			if len(body) == chunkBytes {
				chunks.Add(1)
				return
			}
			<-ready
			two.Send(from, Flow{Class: Small}, body)
		}
	})
	close(ready)
	one := cluster.startReplica(1, func(c *Config) {
		c.Receive = func(epaxos.ReplicaID, []byte) { pong <- struct{}{} }
	})
	awaitValue(b, one.peerUps, "peer")
	awaitValue(b, two.peerUps, "peer")
	done := make(chan struct{})
	var sender sync.WaitGroup
	sender.Go(func() { sendChunks(one.Host, &chunks, window, done) })
	body := make([]byte, 100)
	times := make([]time.Duration, 0, 1<<16)
	begun, before := time.Now(), chunks.Load()
	b.ResetTimer()
	for b.Loop() {
		start := time.Now()
		one.Send(2, Flow{Class: Small}, body)
		<-pong
		times = append(times, time.Since(start))
	}
	took := time.Since(begun)
	close(done)
	sender.Wait()
	slices.Sort(times)
	for _, percent := range []int{50, 99} {
		b.ReportMetric(float64(times[len(times)*percent/100].Microseconds()), fmt.Sprintf("p%d-µs", percent))
	}
	b.ReportMetric(float64((chunks.Load()-before)*chunkBytes)/1e6/took.Seconds(), "bulk-MB/s")
	b.ReportMetric(0, "ns/op")
}

// sendChunks keeps at most window chunks in flight.
func sendChunks(one *Host, arrived *atomic.Int64, window int64, done <-chan struct{}) {
	chunk := make([]byte, chunkBytes)
	for sent := int64(0); window > 0; {
		select {
		case <-done:
			return
		default:
		}
		if sent-arrived.Load() < window && one.Send(2, Flow{Class: Bulk}, chunk) {
			sent++
		} else {
			time.Sleep(100 * time.Microsecond)
		}
	}
}
