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
	"5 s into the attack, the victim of TestIsolation starts this load at -steady-rate: hot, puts, registry or upload")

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
	)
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

// startLateLoad starts -victim-late, which ends with ctx. An upload comes from one distant client.
func startLateLoad(
	ctx context.Context, t *testing.T, worst *worstCase, running *sync.WaitGroup, victim *profile.Profile, replicas []*cluster.Replica,
) {
	kind, rtt := *victimLateFlag, time.Duration(0)
	switch kind {
	case "":
		return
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
