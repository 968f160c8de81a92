package process

import (
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// withRejoin begins the names of the attacks during which the third replica is killed, and must catch up later.
const withRejoin = "rejoin-"

// ballastCount is the number of large values that putBallast writes. A transfer of them takes eight seconds.
const ballastCount = 1000

func putBallast(c *rawConn) {
	writeInParallel(c, ballastCount/4, func(i int) wire.Op {
		return txn(4, func(k int) wire.Op { return put(smallValueKey(4*i+k), 255<<10) })
	})
}

var nextBallast atomic.Int64

// ballastAppends rewrites the ballast faster than a transfer can send it. The unused branch causes renewals.
var ballastAppends = commands(16, func(*rawConn) wire.Op {
	key := smallValueKey(int(nextBallast.Add(1) % ballastCount))
	return wire.Op{
		Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpAppend, Key: []byte(key)}}, Else: []wire.Op{put(key, 32<<10)},
	}
})

// chunkOverwrites adds versions to as many keys as fit into one chunk. With ballast, the store keeps millions of them.
var chunkOverwrites = commands(1, func(*rawConn) wire.Op {
	const keyCount = 530
	first := rand.IntN(4) * keyCount
	return txn(keyCount, func(i int) wire.Op {
		op := put(string(gapKey(first+i)), 0)
		op.Expiry.TTLMillis = 3_600_000
		return op
	})
})

// smallNewKeys causes the most work for each byte of a transfer.
var smallNewKeys = commands(4, func(*rawConn) wire.Op {
	return txn(500, func(int) wire.Op { return put(randomKey(16), 0) })
})

// killAndAwaitRejoin keeps a replica down for the time of an attack, and then waits until it serves the victim again.
func killAndAwaitRejoin(t *testing.T, r *cluster.Replica, victim *profile.Profile, downtime time.Duration) {
	time.Sleep(2 * time.Second) // so that its base includes the prepared data
	require.NoError(t, r.Kill())
	time.Sleep(downtime)
	require.NoError(t, r.Start(t.Context()))
	began := time.Now()
	time.Sleep(2 * time.Second) // it may serve a request before it knows that it is behind
	awaitService(t, r, victim)
	t.Logf("replica %d has caught up after %.0f s", r.ID, time.Since(began).Seconds())
}

// awaitService waits until a replica has executed a write of the victim.
func awaitService(t *testing.T, r *cluster.Replica, victim *profile.Profile) {
	require.Eventually(t, func() bool {
		conn, err := dialRaw(victim, r.Addr, victimIP)
		if err != nil {
			return false
		}
		defer conn.close()
		return probes["put"](conn) == nil
	}, 90*time.Second, probeInterval, "the replica does not catch up")
}
