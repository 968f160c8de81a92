package process

import (
	"fmt"
	"math/rand/v2"
	"os/exec"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// These attacks make a replica read what it usually has in memory.

// withRestart begins the names of attacks during which the third replica is restarted, see restartAndList.
const withRestart = "restart-"

// withCrashes begins the names of attacks during which the third replica crashes, see crashRepeatedly.
const withCrashes = "crash-"

// withEviction begins the names of attacks at whose start the files of the replicas leave the page cache, as if there
// were much more data than memory. They need -disk, unless the disk is slow.
const withEviction = "uncached-"

func init() {
	attacks = append(attacks,
		attack{withRestart + "timers", fillTimers, nil},
		attack{withCrashes + "none", nil, nil},
		attack{withCrashes + "large-txns", nil, []flood{largeTxns}},
		attack{withCrashes + "nested-ranges", nil, []flood{nestedRanges, writes}},
		attack{"long-lease-ends", putSmallValues, []flood{{conns: 1, run: (*attacker).fillLeasesAndRewrite}}},
		attack{"cold-sessions", nil, []flood{{conns: 1, firstOnly: true, run: (*attacker).useColdSessions}}},
		attack{withEviction + "values", putScatteredValues, []flood{scatteredCompares}},
		attack{withEviction + "ranges", putScatteredValues, []flood{scatteredRanges}},
	)
}

const scatteredValues = 1 << 16

func scatteredKey(i int) string { return fmt.Sprintf("a/s/%05d", i) }

// putScatteredValues writes the shortest values that go to the value log, in a random order.
func putScatteredValues(c *rawConn) {
	for part := range slices.Chunk(rand.Perm(scatteredValues), 256) {
		mustDo(c, command(txn(len(part), func(i int) wire.Op { return put(scatteredKey(part[i]), 2048) })))
	}
}

// scatteredCompares reads thousands of these values in a write, so that all replicas execute it.
var scatteredCompares = commands(1, func(*rawConn) wire.Op {
	op := txn(1, func(int) wire.Op { return put(randomKey(16), 0) })
	for range 3900 {
		key := []byte(scatteredKey(rand.IntN(scatteredValues)))
		op.Compares = append(op.Compares, wire.Compare{Target: wire.CompareValue, Relation: wire.NotEqual, Key: key})
	}
	return op
})

var scatteredRanges = commands(1, func(*rawConn) wire.Op {
	const keysPerRange = 400
	op := txn(8, func(int) wire.Op {
		first := rand.IntN(scatteredValues - keysPerRange)
		return wire.Op{Kind: wire.OpRange, Key: []byte(scatteredKey(first)), End: []byte(scatteredKey(first + keysPerRange))}
	})
	op.Then = append(op.Then, put(randomKey(16), 0))
	return op
})

// evictFiles drops the files below a directory from the page cache, except for their mapped pages.
func evictFiles(t *testing.T, dir string) {
	find := exec.CommandContext(t.Context(), "find", dir, "-ignore_readdir_race", "-type", "f", "-size", "+1M",
		"-exec", "dd", "if={}", "iflag=nocache", "count=0", "status=none", ";")
	require.NoError(t, find.Run())
}

// fillTimers writes short keys with a TTL until the share of the user is full.
func fillTimers(c *rawConn) {
	const keysPerTxn = 500
	var next atomic.Int64
	var running sync.WaitGroup
	for _, conn := range dialAll(c) {
		running.Go(func() {
			for code := wire.CodeOK; code == wire.CodeOK; code = orExit(conn.receive()).Code {
				first := int(next.Add(keysPerTxn))
				conn.send(command(txn(keysPerTxn, func(i int) wire.Op {
					k := first + i
					op := put(string([]byte{'a', '/', byte(k >> 16), byte(k >> 8), byte(k)}), 0)
					op.Expiry.TTLMillis = uint64(time.Hour.Milliseconds())
					return op
				})))
			}
		})
	}
	running.Wait()
}

// restartAndList restarts a replica. As soon as it serves the victim again, the victim lists a key with a TTL.
func restartAndList(t *testing.T, r *cluster.Replica, victim *profile.Profile) {
	timed := func(request wire.ClientRequest) time.Duration {
		conn, err := dialRaw(victim, r.Addr, victimIP)
		require.NoError(t, err)
		defer conn.close()
		began := time.Now()
		require.NoError(t, conn.do(request))
		return time.Since(began)
	}
	op := put("v-ttl/1", 8)
	op.Expiry.TTLMillis = uint64(time.Hour.Milliseconds())
	timed(command(op))
	for i := range 10 { // these are loaded first
		timed(command(thousandTimers(fmt.Sprint("v-cache/", i, "/"))))
	}
	time.Sleep(2 * time.Second)
	require.NoError(t, r.Kill())
	require.NoError(t, r.Start(t.Context()))
	awaitService(t, r, victim)
	took := timed(read(wire.Linearizable, wire.Op{Kind: wire.OpRange, Key: []byte("v-ttl/"), End: []byte("v-ttl0")}))
	t.Logf("the list after the restart: delay %d ms", took.Milliseconds())
	assert.LessOrEqual(t, took, victimDelayMax)
}

// useColdSessions leaves many packs of records in some sessions, and pushes these out of memory with 66,000 others. It
// then sends one short request in each of them.
func (a *attacker) useColdSessions(addr string) {
	const packs, recordsPerPack = 64, 16
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	conns, heavy := dialAll(c), openSessions(c, wire.SessionOpen, 768, time.Hour)
	var light []epaxos.SessionID
	for range 33 {
		light = slices.Concat(light, openSessions(c, wire.SessionOpen, 1000, time.Hour),
			openSessions(c, wire.SessionGrantLease, 1000, time.Hour))
	}
	mustDo(c, snapshotRequest(time.Hour))
	sendAll := func(sessions []epaxos.SessionID, each, offset int, op wire.Op) {
		a.spread(conns, requestsOf(each*len(sessions), func(i int) wire.ClientRequest {
			r := command(op)
			r.Session, r.Number = sessions[i/each], uint64(1+i%each*recordsPerPack+offset)
			return r
		}))
	}
	for version := range 9 { // enough to make a scan seek past each pack
		sendAll(heavy, packs, version, txn(0, nil))
	}
	for {
		sendAll(light, 1, 0, txn(0, nil))
		time.Sleep(2 * time.Second)
		sendAll(heavy, 1, 0, deleteOf("a/hot"))
	}
}

// spread divides requests between connections, and waits for their responses.
func (a *attacker) spread(conns []*rawConn, requests []wire.ClientRequest) {
	var running sync.WaitGroup
	for i, conn := range conns {
		running.Go(func() {
			for part := range slices.Chunk(requests[i*len(requests)/len(conns):(i+1)*len(requests)/len(conns)], 2000) {
				a.exchange(conn, part)
			}
		})
	}
	running.Wait()
}

// crashRepeatedly kills a replica, and starts it again before the connections of its peers time out. The victim
// writes there at once, and its ranges at the other replicas wait for this write.
func crashRepeatedly(t *testing.T, r *cluster.Replica, victim *profile.Profile, length time.Duration) {
	time.Sleep(4 * time.Second)
	for end := time.Now().Add(length); time.Now().Before(end); time.Sleep(4 * time.Second) {
		require.NoError(t, r.Kill())
		time.Sleep(3 * time.Second)
		require.NoError(t, r.Start(t.Context()))
		awaitService(t, r, victim)
	}
}

// fillLeasesAndRewrite fills leases with long keys. Just before they expire, it begins to rewrite values that these keys
// have pushed out of the cache.
func (a *attacker) fillLeasesAndRewrite(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	defer c.close()
	for end := time.Now().Add(22 * time.Second); time.Until(end) > 2*time.Second; {
		leases := openSessions(c, wire.SessionGrantLease, 4, time.Until(end))
		a.exchange(c, requestsOf(len(leases), func(i int) wire.ClientRequest {
			return command(txn(16, func(int) wire.Op {
				op := put(randomLongKey(), 0)
				op.Lease = leases[i]
				return op
			}))
		}))
	}
	a.runOnce(rewrites, addr)
}
