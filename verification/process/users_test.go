package process

import (
	"context"
	"net"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// Replicas limit handshakes and packets for each address, so users who stand for other machines need their own.
var lightIP, heavyIP = net.IPv4(127, 0, 0, 2), net.IPv4(127, 0, 0, 3)

// user is a restricted user of a cluster.
type user struct {
	profile.Profile
	cluster *cluster.Cluster
}

func profilePath(c *cluster.Cluster, name string) string { return filepath.Join(c.Dir(), name+".yaml") }

// addUser adds a user who may write some prefixes.
func addUser(t *testing.T, c *cluster.Cluster, name string, prefixes ...string) user {
	args := []string{"access", "add", name}
	for _, prefix := range prefixes {
		args = append(args, "--write", prefix)
	}
	result, err := c.Command(t.Context(), args...)
	require.NoError(t, err)
	require.NoError(t, result.Err())
	p, err := profile.Load(profilePath(c, name))
	require.NoError(t, err)
	return user{p, c}
}

// dialOnly connects a client at the site of a replica. It cannot reach the others, so it does not hide a failure of
// this one.
func (u user) dialOnly(ctx context.Context, r *cluster.Replica) (*clients.Client, error) {
	return clients.Dial(ctx, []string{r.Addr}, clients.WithTLS(u.TLS), clients.WithPacketConn(func() (net.PacketConn, error) {
		socket := pinnedSocket{remote: r.Addr}
		err := u.cluster.AtSite(r.ID, func() (err error) {
			socket.PacketConn, err = net.ListenUDP("udp", &net.UDPAddr{IP: lightIP})
			return err
		})
		return socket, err
	}))
}

// awaitService returns a client of dialOnly as soon as its replica has executed a write of key. A replica that has just
// started may be behind, and not even know the user.
func (u user) awaitService(t *testing.T, r *cluster.Replica, key string) *clients.Client {
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	for {
		client, err := u.dialOnly(ctx, r)
		if err == nil {
			if _, err = client.Put(ctx, key, nil); err == nil {
				t.Cleanup(func() { client.Close() })
				return client
			}
			client.Close()
		}
		require.True(t, cluster.Sleep(ctx), "replica %d does not serve %s: %v", r.ID, u.User, err)
	}
}

// pinnedSocket drops the datagrams for all addresses but one.
type pinnedSocket struct {
	net.PacketConn
	remote string
}

func (s pinnedSocket) WriteTo(p []byte, to net.Addr) (int, error) {
	if to.String() != s.remote {
		return len(p), nil
	}
	return s.PacketConn.WriteTo(p, to)
}

func (s pinnedSocket) SetReadBuffer(n int) error { return s.PacketConn.(*net.UDPConn).SetReadBuffer(n) }
func (s pinnedSocket) SetWriteBuffer(int) error  { return nil }
