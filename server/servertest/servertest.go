// Package servertest runs epaxos in the tests of other programs:
//
//	client := servertest.Start(t)
//	_, err := client.Put(t.Context(), "colour", []byte("blue"))
//
// The replicas run in the process of the test and are stopped when the test ends.
package servertest

import (
	"net"
	"path/filepath"
	"testing"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/server"
)

// Start starts a key-value cluster with one replica and returns a connected client.
func Start(t testing.TB, options ...clients.Option) *clients.Client {
	t.Helper()
	client, err := profile.Dial(t.Context(), StartCluster(t, 1), options...)
	if err != nil {
		t.Fatalf("connect to the replica: %v", err)
	}
	t.Cleanup(func() { client.Close() }) //nolint:errcheck // the test has ended
	return client
}

// StartCluster starts a key-value cluster with several replicas. It returns the path of a client profile, for
// profile.Dial or EPAXOS_PROFILE.
func StartCluster(t testing.TB, replicas int) (file string) {
	t.Helper()
	conns, addrs := make([]net.PacketConn, replicas), make([]string, replicas)
	for i := range conns {
		conn, err := net.ListenPacket("udp", "127.0.0.1:0")
		if err != nil {
			t.Fatalf("open a socket: %v", err)
		}
		conns[i], addrs[i] = conn, conn.LocalAddr().String()
	}
	dir := filepath.Join(t.TempDir(), "cluster")
	configs, err := server.Init(dir, addrs...)
	if err != nil {
		t.Fatalf("make a cluster: %v", err)
	}
	for i, path := range configs {
		config, err := server.Load(path)
		if err != nil {
			t.Fatalf("load the configuration of replica %d: %v", i+1, err)
		}
		config.Conn = conns[i]
		replica, err := server.Open(config, kv.Machine{})
		if err != nil {
			t.Fatalf("start replica %d: %v", i+1, err)
		}
		t.Cleanup(func() { replica.Close() }) //nolint:errcheck // the test has ended
	}
	return filepath.Join(dir, "client.yaml")
}
