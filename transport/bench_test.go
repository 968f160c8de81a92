package transport

import (
	"bytes"
	"encoding/binary"
	"sync/atomic"
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// BenchmarkPingPong measures the round trip of a 100-byte body between two replicas, one at a time.
func BenchmarkPingPong(b *testing.B) {
	cluster := newTestCluster(b, 2)
	pong := make(chan struct{}, 1)
	var two *replica
	ready := make(chan struct{})
	two = cluster.startReplica(2, func(c *Config) {
		c.Receive = func(from epaxos.ReplicaID, body []byte) {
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
	body := make([]byte, 100)
	b.ResetTimer()
	for b.Loop() {
		one.Send(2, Flow{Class: Small}, body)
		<-pong
	}
}

// BenchmarkFlood measures the cost of a 150-byte message if a turn sends 64 of them in one body. One operation is one
// message.
func BenchmarkFlood(b *testing.B) {
	const messages, messageBytes = 64, 150
	cluster := newTestCluster(b, 2)
	var received atomic.Uint64
	cluster.startReplica(2, func(c *Config) {
		c.Receive = func(_ epaxos.ReplicaID, body []byte) { received.Add(uint64(len(body) / messageBytes)) }
	})
	one := cluster.startReplica(1, nil)
	awaitValue(b, one.peerUps, "peer")
	body := bytes.Repeat(binary.BigEndian.AppendUint16(nil, 0xabcd), messages*messageBytes/2)
	b.SetBytes(messageBytes)
	b.ReportAllocs()
	b.ResetTimer()
	start := time.Now()
	for sent := 0; sent < b.N; sent += messages {
		for !one.Send(2, Flow{Class: Small}, body) {
			time.Sleep(50 * time.Microsecond)
		}
	}
	for received.Load() < uint64(b.N) {
		time.Sleep(50 * time.Microsecond)
	}
	b.ReportMetric(float64(b.N)/time.Since(start).Seconds(), "msgs/s")
}
