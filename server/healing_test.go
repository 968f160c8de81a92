package server_test

import (
	"net"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
)

// noHairpin is a socket behind a NAT that drops the packets to its own address.
type noHairpin struct{ net.PacketConn }

func (c noHairpin) WriteTo(p []byte, to net.Addr) (int, error) {
	if to.String() == c.LocalAddr().String() {
		return len(p), nil
	}
	return c.PacketConn.WriteTo(p, to)
}

func TestVotersThatCannotReachThemselvesFinishAReplacement(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	ctx, c := testContext(t), newHastyCluster(t, 3, false)
	c.StartAll()
	must(c.Dial(ctx).Put(ctx, "colour", []byte("blue")))(t)
	for i := range 2 {
		c.Stop(i)
		config := c.Config(i)
		config.Conn = noHairpin{must(net.ListenPacket("udp", config.Listen))(t)}
		c.Servers[i] = must(server.Open(config, c.Machine))(t)
	}
	c.Crash(2)
	c.restartEmpty(2)
	require.EqualValues(t, 4, must(c.Dial(ctx).Admin().ReplaceMember(ctx, "n3", nil))(t).Replica)
}
