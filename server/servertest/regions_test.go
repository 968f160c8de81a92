package servertest_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

type countingConn struct {
	net.PacketConn
	sent *atomic.Int64
}

func (c countingConn) WriteTo(p []byte, to net.Addr) (int, error) {
	c.sent.Add(1)
	return c.PacketConn.WriteTo(p, to)
}

func TestRegions(t *testing.T) {
	longtest.Slow(t)
	ctx := t.Context()
	cluster := servertest.NewRegions(t, 3, 10*time.Millisecond, 30*time.Millisecond, 50*time.Millisecond)
	var sent atomic.Int64
	cluster.Configure = func(config *server.Config) { config.Conn = countingConn{config.Conn, &sent} }
	cluster.StartAll()
	regions := cluster.DialRegions(ctx, clients.WithTimeout(time.Minute))
	put := func(region int, value string) {
		t.Helper()
		if _, err := regions[region].Put(ctx, "k", []byte(value)); err != nil {
			t.Fatal(err)
		}
	}
	awaitValue := func(client *clients.Client, want string, options ...clients.ReadOption) {
		t.Helper()
		poll.Until(t, "the value "+want, func() (any, bool) {
			result, err := client.Get(ctx, "k", options...)
			return []any{result, err}, string(result.Value) == want
		})
	}

	for region := range regions {
		put(region, "connected")
	}
	if sent.Load() == 0 {
		t.Error("no packet went through the sockets that Configure has wrapped")
	}

	awaitValue(regions[2], "connected")
	cluster.CutOff(2)
	put(0, "cut off")
	short, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
	defer cancel()
	if result, err := regions[2].Get(short, "k"); err == nil {
		t.Errorf("a region that is cut off has read %q from a majority", result.Value)
	}
	cluster.Reconnect(2)
	awaitValue(regions[2], "cut off")

	cluster.Crash(0)
	put(0, "crashed")
	cluster.Start(0)
	cluster.Crash(1) // the majority now needs the replica that has restarted
	awaitValue(regions[0], "crashed")
}
