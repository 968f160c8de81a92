package transport

import (
	"bytes"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// hasBulkFrom reports whether a replica has an open bulk connection from a peer.
func (r *replica) hasBulkFrom(from epaxos.ReplicaID) bool {
	p := r.peerTable.Load().peers[from]
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.acceptedConns[bulkLane] != nil
}

func TestBulkHasAConnectionWhileItIsUsed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, nil)
		two := cluster.startFake(network, 2, func(c *Config) { c.BulkIdleTimeout = 10 * time.Second })
		<-one.peerUps
		<-two.peerUps
		time.Sleep(time.Minute)
		if one.hasBulkFrom(2) {
			t.Fatal("a bulk connection without a need")
		}
		for range 2 {
			chunk := make([]byte, chunkBytes)
			for i := range byte(4) {
				chunk[0] = i
				if !two.SendBulk(1, chunk) {
					t.Fatal("no room")
				}
			}
			for i := range byte(4) {
				if got := <-one.received; len(got.body) != chunkBytes || got.body[0] != i || got.from != 2 {
					t.Fatalf("chunk %d: %d bytes from %d", got.body[0], len(got.body), got.from)
				}
			}
			if !one.hasBulkFrom(2) {
				t.Error("the chunks came on a lane of the protocol")
			}
			time.Sleep(9 * time.Second)
			if !one.hasBulkFrom(2) {
				t.Error("closed before it was idle for long")
			}
			time.Sleep(2 * time.Second)
			if one.hasBulkFrom(2) {
				t.Error("an idle bulk connection stays")
			}
		}
		s := two.status(t, 1)
		if !s.Up || s.Connects != 1 || s.BulkBytesSent < 8*chunkBytes || s.BulkQueueBytes != 0 || s.BulkDropped != 0 {
			t.Errorf("%+v", s)
		}
		if len(one.peerUps)+len(one.peerDowns)+len(two.peerUps)+len(two.peerDowns) != 0 {
			t.Error("bulk connections count as the peer's ups and downs")
		}
	})
}

func TestBulkForACrashedPeerIsBoundedAndDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, nil)
		chunk := make([]byte, chunkBytes)
		queued := 0
		for ; one.SendBulk(2, chunk); queued++ {
		}
		if want := DefaultBulkQueueBytes / (chunkBytes + frameHeaderBytes); queued != want {
			t.Errorf("%d chunks were queued, want %d", queued, want)
		}
		one.Send(2, 0, []byte("protocol"))
		if one.SendBulk(2, make([]byte, DefaultFrameBytesMax+1)) || one.SendBulk(3, nil) || one.SendBulk(1, nil) {
			t.Error("took what can never be sent")
		}
		time.Sleep(2 * dialTimeout)
		if s := one.status(t, 2); s.BulkQueueBytes != 0 || s.BulkDropped != uint64(queued)+2 || s.QueueBytes == 0 {
			t.Errorf("after a failed dial: %+v", s)
		}
		two := cluster.startFake(network, 2, nil)
		if got := <-two.received; got.body != "protocol" {
			t.Errorf("received %d bytes", len(got.body))
		}
		one.SendBulk(2, []byte("asked for again"))
		if got := <-two.received; got.body != "asked for again" {
			t.Errorf("received %d bytes", len(got.body))
		}
	})
}

// TestBlockedBulkOnlyDelaysBulk checks that a peer that does not read its chunks only delays chunks.
func TestBlockedBulkOnlyDelaysBulk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, nil)
		release := make(chan struct{})
		var chunks atomic.Int64
		two := cluster.startFake(network, 2, func(c *Config) {
			pass := c.Receive
			c.Receive = func(from epaxos.ReplicaID, body []byte) {
				if len(body) < chunkBytes {
					pass(from, body)
					return
				}
				<-release
				chunks.Add(1)
			}
		})
		<-one.peerUps
		chunk := make([]byte, chunkBytes)
		sent := int64(0)
		for range 40 {
			for ; one.SendBulk(2, chunk); sent++ {
			}
			time.Sleep(time.Second)
		}
		if inFlight := sent * chunkBytes; inFlight > streamWindowBytes+2*DefaultBulkQueueBytes {
			t.Errorf("%d bytes in flight to a peer that reads nothing", inFlight)
		}
		one.Send(2, 0, []byte("protocol"))
		start := time.Now()
		if got := <-two.received; got.body != "protocol" || time.Since(start) > 2*oneWayDelay {
			t.Errorf("received %d bytes after %v", len(got.body), time.Since(start))
		}
		close(release)
		time.Sleep(time.Minute)
		if got := chunks.Load(); got != sent {
			t.Errorf("%d of %d chunks arrived", got, sent)
		}
	})
}

func TestBulkRateLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		one := cluster.startFake(network, 1, func(c *Config) { c.BulkBytesPerSecond = 1 << 20 })
		two := cluster.startFake(network, 2, nil)
		<-one.peerUps
		start := time.Now()
		body := bytes.Repeat([]byte{1}, chunkBytes)
		for range 12 {
			one.SendBulk(2, body)
		}
		for range 12 {
			<-two.received
		}
		if took := time.Since(start); took < 2900*time.Millisecond || took > 4*time.Second {
			t.Errorf("3 MiB at 1 MiB/s took %v", took)
		}
	})
}

func TestPacerSlowsDown(t *testing.T) {
	const least = 40 * time.Millisecond
	p := newPacer(64 << 20)
	number := uint64(0)
	after := func(samples int, last time.Duration) float64 {
		for range samples {
			number++
			p.adjustRate(number, last, least)
			p.adjustRate(number, 10*time.Second, least) // already counted
		}
		return p.rate
	}
	if p.rate != bulkRateStart {
		t.Errorf("starts at %v bytes/s", p.rate)
	}
	if rate := after(10, least+bulkDelayMax); rate != 64<<20 {
		t.Errorf("on a free path: %v bytes/s", rate)
	}
	if rate := after(1, least+11*time.Millisecond); rate != 32<<20 {
		t.Errorf("after one late heartbeat: %v bytes/s", rate)
	}
	if rate := after(20, 2*least); rate != bulkRateMin {
		t.Errorf("on a full path: %v bytes/s", rate)
	}
	if rate := after(20, least); rate != 64<<20 {
		t.Errorf("on a path that is free again: %v bytes/s", rate)
	}
	slow := newPacer(1000)
	slow.adjustRate(1, time.Second, 0)
	if slow.rate != 1000 {
		t.Errorf("a bound below the least rate became %v bytes/s", slow.rate)
	}

	now := time.Unix(1, 0)
	q := &pacer{rateMax: 1e6, rate: 1e6}
	if wait := q.reserve(1000, now); wait != 0 {
		t.Errorf("a first millisecond's worth waits %v", wait)
	}
	if wait := q.reserve(5000, now); wait != 5*time.Millisecond {
		t.Errorf("five more wait %v", wait)
	}
	if wait := q.reserve(2000, now.Add(time.Hour)); wait != time.Millisecond {
		t.Errorf("after an hour of rest, two milliseconds' worth wait %v", wait)
	}
}
