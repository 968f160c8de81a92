package process

import (
	"bytes"
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"net"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

var victimLateFlag = flag.String("victim-late", "",
	"5 s into the attack, the victim of TestIsolation starts this kind of lateRequests at -steady-rate")

var victimDeletesFlag = flag.Int("victim-deletes", 0, "the victim of TestIsolation first deletes this many keys (rule L17)")

// These attacks cheaply take something that a later user needs.
func init() {
	conflictOnKeys := simultaneously(200*time.Millisecond, func(n int) wire.Op {
		return wire.Op{Kind: wire.OpTxn, Else: txn(230, func(i int) wire.Op { return put(fmt.Sprint("a/", n%20, "/", i), 0) }).Then}
	})
	conflictOnRanges := simultaneously(100*time.Millisecond, func(n int) wire.Op {
		op := listOf(fmt.Sprint("a/", n%16, "/"))
		op.Kind = wire.OpDeleteRange
		return op
	})
	attacks = append(attacks,
		attack{"key-homes", nil, []flood{conflictOnKeys}},
		attack{"range-homes", nil, []flood{conflictOnRanges}},
		attack{"idle-windows", holdReceiveWindows, nil},
		attack{"deferred-budgets", func(c *rawConn) { putNumberedKeys(c, "a/c/", 300, 0) }, []flood{queuedCounts}},
		attack{"bytes-in-flight", nil, []flood{largeComparisons}},
		attack{"repeats-beside-scans", prepareRepeats, []flood{{conns: 1, run: (*attacker).repeatBeforeExpiries}}},
	)
}

var (
	// queuedCounts always has a deferred scan in flight (rule X12).
	queuedCounts = flood{conns: 1, depth: 120, firstOnly: true, request: func(*rawConn) wire.ClientRequest {
		return countPrefixAndPut("a/c/", randomKey(16))
	}}
	// largeComparisons keeps the limit for bytes in flight used (rule L5), and writes nothing.
	largeComparisons = flood{conns: 1, depth: 3, firstOnly: true, request: func(*rawConn) wire.ClientRequest {
		op := txn(1, func(int) wire.Op { return put(randomKey(16), 0) })
		large := wire.Compare{Target: wire.CompareValue, Relation: wire.Equal, Key: op.Then[0].Key, Value: make([]byte, 970<<10)}
		op.Compares = []wire.Compare{large, large}
		return command(op)
	}}
)

func countPrefixAndPut(prefix, key string) wire.ClientRequest {
	count := listOf(prefix)
	count.Options = wire.RangeCount
	return command(wire.Op{Kind: wire.OpTxn, Then: []wire.Op{count, put(key, 8)}})
}

func putNumberedKeys(c *rawConn, prefix string, count, valueBytes int) {
	mustDo(c, command(txn(count, func(i int) wire.Op { return put(fmt.Sprint(prefix, i), valueBytes) })))
}

// simultaneously sends write n to all replicas at the beginning of interval n.
func simultaneously(interval time.Duration, op func(n int) wire.Op) flood {
	return flood{conns: 1, run: func(a *attacker, addr string) {
		c := orExit(dialRaw(&a.profile, addr, attackerIP))
		go func() {
			for r, err := c.receive(); err == nil && r.Code == wire.CodeOK; r, err = c.receive() {
				a.applied.Add(1)
			}
		}()
		for err := error(nil); err == nil; {
			at := time.Now().Truncate(interval).Add(interval)
			time.Sleep(time.Until(at))
			err = c.send(command(op(int(at.UnixNano() / int64(interval)))))
		}
	}}
}

// holdReceiveWindows enlarges the receive windows of 40 connections, which then stay idle.
func holdReceiveWindows(first *rawConn) {
	var running sync.WaitGroup
	for range 8 {
		running.Go(func() {
			for range 5 {
				c := orExit(dialFar(first.profile, first.addr, attackerIP, 40*time.Millisecond))
				for range 2 {
					_ = c.do(wire.ClientRequest{Kind: wire.RequestPing, Payload: randomValue()}) // only its size matters
				}
			}
		})
	}
	running.Wait()
}

// lateRequests return request n of -victim-late for the replica at addr.
var lateRequests = map[string]func(addr string, n int) wire.ClientRequest{
	"blobs": func(_ string, n int) wire.ClientRequest { return command(put(fmt.Sprint("v-blobs/", n%500), 64<<10)) },
	"deferred": func(_ string, n int) wire.ClientRequest {
		if n%2 == 0 {
			return countPrefixAndPut("v-count/", fmt.Sprint("v-total/", n))
		}
		return command(wire.Op{Kind: wire.OpAppend, Key: fmt.Append(nil, "v-append/", n/2%20)})
	},
	"scans": func(string, int) wire.ClientRequest { return countPrefixAndPut("v-jobs/", "v-total") },
	"hot": func(string, int) wire.ClientRequest {
		return command(wire.Op{Kind: wire.OpIncrement, Key: []byte("v-hot"), Delta: 1})
	},
	"puts": func(addr string, n int) wire.ClientRequest {
		return command(put(fmt.Sprint("v-puts/", addr, "/", n%500), 8))
	},
	"registry": func(addr string, n int) wire.ClientRequest {
		if n%2 == 0 {
			return read(wire.Linearizable, listOf("v-registry/"))
		}
		return command(put(fmt.Sprint("v-registry/", addr, rand.IntN(30)), 8))
	},
	"upload": func(_ string, n int) wire.ClientRequest { return command(put(fmt.Sprint("v-upload/", n%500), 64<<10)) },
}

// prepareVictim does the deletes of -victim-deletes, and writes the keys that -victim-late needs.
func prepareVictim(t *testing.T, victim *profile.Profile, addr string) {
	c, err := dialRaw(victim, addr, victimIP)
	require.NoError(t, err)
	defer c.close()
	for range *victimDeletesFlag / 250 {
		mustDo(c, command(txn(500, func(i int) wire.Op {
			key := fmt.Sprint("v-deleted/", i/2)
			return []wire.Op{put(key, 0), deleteOf(key)}[i%2]
		})))
	}
	switch *victimLateFlag {
	case "deferred":
		putNumberedKeys(c, "v-count/", 300, 8)
		putNumberedKeys(c, "v-append/", 20, 40<<10)
	case "scans": // 4,000 keys between 96,000 deleted ones
		mustDo(c, snapshotRequest(time.Hour))
		for n := range 800 {
			mustDo(c, command(txn(250, func(i int) wire.Op {
				key := fmt.Sprintf("v-jobs/%06d", n%400*250+i)
				if n >= 400 && i%25 != 0 {
					return deleteOf(key)
				}
				return put(key, 1)
			})))
		}
	}
}

// startLateLoad starts -victim-late, which ends with ctx. Some kinds have one client, and that of an upload is distant.
func startLateLoad(
	ctx context.Context, t *testing.T, worst *worstCase, running *sync.WaitGroup, victim *profile.Profile, replicas []*cluster.Replica,
) {
	kind, rtt := *victimLateFlag, time.Duration(0)
	switch kind {
	case "":
		return
	case "blobs", "deferred", "scans":
		replicas = replicas[:1]
	case "upload":
		replicas, rtt = replicas[:1], 70*time.Millisecond
	}
	require.Contains(t, lateRequests, kind)
	time.Sleep(5 * time.Second)
	for _, replica := range replicas {
		c, err := dialFar(victim, replica.Addr, victimIP, rtt)
		require.NoError(t, err)
		context.AfterFunc(ctx, c.close)
		sessions := openSessions(c, wire.SessionOpen, 32, time.Hour) // without one, a write is not forwarded (rule N2)
		firstID, began := c.lastID+1, time.Now()
		dueAt := func(n int) time.Time {
			return began.Add(time.Duration(n) * time.Second / time.Duration(*steadyRateFlag))
		}
		running.Go(func() {
			for n, err := 0, error(nil); err == nil; n++ {
				r := lateRequests[kind](c.addr, n)
				if r.Kind == wire.RequestCommand {
					r.Session, r.Number = sessions[n%len(sessions)], uint64(n/len(sessions)+1)
				}
				time.Sleep(time.Until(dueAt(n)))
				err = c.send(r)
			}
		})
		running.Go(func() {
			r, err := c.receive()
			for ; err == nil && r.Code == wire.CodeOK; r, err = c.receive() {
				worst.record(kind, dueAt(int(r.ID-firstID)), nil)
			}
			if ctx.Err() == nil {
				worst.record(kind, time.Now(), errors.Join(err, errors.New(r.Detail)))
			}
		})
	}
}

// delayedConn delays the packets that it sends.
type delayedConn struct {
	net.PacketConn
	delay time.Duration

	mu    sync.Mutex
	queue [][]byte // timers do not fire in order, so each sends the oldest packet
}

// withDelay returns a socket for packets to a single address.
func withDelay(socket *net.UDPConn, delay time.Duration) net.PacketConn {
	if delay == 0 {
		return socket
	}
	return &delayedConn{PacketConn: socket, delay: delay}
}

func (c *delayedConn) WriteTo(packet []byte, to net.Addr) (int, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.queue = append(c.queue, bytes.Clone(packet))
	time.AfterFunc(c.delay, func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		_, _ = c.PacketConn.WriteTo(c.queue[0], to) // like a lost packet
		c.queue = c.queue[1:]
	})
	return len(packet), nil
}
