package clients_test

import (
	"context"
	"crypto/tls"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

// serveSecurely creates the certificates of a new cluster, and serves its only replica with them on a UDP socket.
func serveSecurely(t *testing.T) (*identity.Cluster, *gateway.Gateway) {
	t.Helper()
	packets := listenUDP(t)
	secrets, err := identity.NewCluster([]string{packets.LocalAddr().String()}, time.Now())
	require.NoError(t, err)
	return secrets, serveReplica(t, secrets, 1, secrets.Replicas[0], packets)
}

func listenUDP(t *testing.T) *net.UDPConn {
	t.Helper()
	packets, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	return packets
}

// serveReplica runs a gateway on a real transport with the certificates of a cluster.
func serveReplica(
	t *testing.T, secrets *identity.Cluster, id epaxos.ReplicaID, credential *identity.Credential, packets *net.UDPConn,
) *gateway.Gateway {
	t.Helper()
	members, err := identity.NewMembers(secrets.ID, nil)
	require.NoError(t, err)
	host, err := transport.NewHost(transport.Config{
		Self: id, Conn: packets, Credential: credential, Members: members,
		Hello:      func(epaxos.ReplicaID) []byte { return nil },
		CheckHello: func(epaxos.ReplicaID, []byte) error { return nil },
		Receive:    func(epaxos.ReplicaID, []byte) {},
	})
	require.NoError(t, err)
	g := gateway.New(gateway.Config{Proposer: echoProposer{}, Cluster: secrets.ID, Replica: id})
	var wg sync.WaitGroup
	wg.Go(func() {
		for {
			conn, err := host.AcceptClient(context.Background())
			if err != nil {
				return
			}
			wg.Go(func() { _ = g.Serve(conn) })
		}
	})
	t.Cleanup(func() {
		g.Close()
		if err := host.Close(); err != nil {
			t.Error(err)
		}
		wg.Wait()
	})
	return g
}

func TestCertificatesOfTheCluster(t *testing.T) {
	secrets, gate := serveSecurely(t)
	credential, err := secrets.Authority.IssueClient("tester", time.Now())
	require.NoError(t, err)
	c, err := clients.Dial(t.Context(), []string{secrets.Members[0].Addr},
		clients.WithTLS(credential.ClientConfig()), clients.WithCluster(secrets.ID), clients.WithName("tester"),
		clients.WithoutSession())
	require.NoError(t, err)
	defer c.Close()
	if reply, err := c.Raw().Do(t.Context(), []byte("command")); err != nil || reply.Replica != 1 {
		t.Errorf("%+v, %v", reply, err)
	}
	// A replica that joins later is not included in any profile. The client must trust it because of the authority.
	late, err := secrets.Authority.IssueReplica("late", time.Now())
	require.NoError(t, err)
	packets := listenUDP(t)
	serveReplica(t, secrets, 9, late, packets)
	gate.SetMembers(2, []wire.MemberInfo{
		{Replica: 1, Name: "n1", Endpoint: secrets.Members[0].Addr}, {Replica: 9, Name: "late", Endpoint: packets.LocalAddr().String()},
	})
	reply, err := c.Raw().Start(t.Context(), clients.Request{Payload: []byte("command"), Replica: 9}).Wait()
	if err != nil || reply.Replica != 9 {
		t.Errorf("%+v, %v", reply, err)
	}
}

// lineWriter passes on each line of a log, unless the channel is full.
type lineWriter chan string

func (w lineWriter) Write(line []byte) (int, error) {
	select {
	case w <- string(line):
	default:
	}
	return len(line), nil
}

func TestReplicaCannotUseTheIDOfAnotherName(t *testing.T) {
	secrets, gate := serveSecurely(t)
	user, err := secrets.Authority.IssueClient("tester", time.Now())
	require.NoError(t, err)
	log := make(lineWriter, 100)
	c, err := clients.Dial(t.Context(), []string{secrets.Members[0].Addr}, clients.WithTLS(user.ClientConfig()),
		clients.WithoutSession(), clients.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
	require.NoError(t, err)
	defer c.Close()
	packets := listenUDP(t)
	serveReplica(t, secrets, 2, secrets.Replicas[0], packets)
	gate.SetMembers(2, []wire.MemberInfo{
		{Replica: 1, Name: "n1", Endpoint: secrets.Members[0].Addr}, {Replica: 2, Name: "n2", Endpoint: packets.LocalAddr().String()},
	})
	for line := range log {
		if strings.Contains(line, packets.LocalAddr().String()) {
			require.Contains(t, line, "which is n2, but the certificate belongs to n1")
			return
		}
	}
}

func TestCertificatesOfAnotherClusterAreRefusedAtOnce(t *testing.T) {
	secrets, _ := serveSecurely(t)
	foreign, err := identity.NewAuthority(secrets.Authority.Cluster, time.Now())
	require.NoError(t, err)
	credential, err := foreign.IssueClient("stranger", time.Now())
	require.NoError(t, err)
	trusting := credential.ClientConfig() // trusts the replica, but the replica does not trust it
	trusting.VerifyConnection = nil
	for wantText, config := range map[string]*tls.Config{
		"correct the authority":                    credential.ClientConfig(),
		"the replica rejected this client's certi": trusting,
	} {
		_, err = clients.Dial(t.Context(), []string{secrets.Members[0].Addr}, clients.WithTLS(config))
		if err == nil || !strings.Contains(err.Error(), "every replica rejected the client") || !strings.Contains(err.Error(), wantText) {
			t.Errorf("error %v, want one that contains %q", err, wantText)
		}
	}
}
