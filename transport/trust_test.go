package transport

import (
	"encoding/pem"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/identity"
)

// installCredential replaces the files in dir.
func installCredential(t *testing.T, dir string, c *identity.Credential, trusted ...*identity.Authority) {
	require.NoError(t, os.RemoveAll(dir))
	require.NoError(t, c.WriteFiles(dir))
	var bundle []byte
	for _, a := range trusted {
		bundle = append(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: a.Certificate.Raw})...)
	}
	require.NoError(t, os.WriteFile(identity.FilesIn(dir).CA, bundle, 0o600))
}

// Connections must survive a new authority and new keys. They end with the old authority, and peers connect again.
func TestConnectionsEndWithTheirAuthority(t *testing.T) {
	dirs := []string{t.TempDir(), t.TempDir()}
	synctest.Test(t, func(t *testing.T) {
		cluster, network := newFakeCluster(t, 2)
		old := cluster.identities.Authority
		next, err := identity.NewAuthority(old.Cluster, time.Now())
		require.NoError(t, err)
		install := func(issuer *identity.Authority, trusted ...*identity.Authority) {
			for i, dir := range dirs {
				credential, err := issuer.IssueReplica(cluster.identities.Members[i].Name, time.Now())
				require.NoError(t, err)
				installCredential(t, dir, credential, trusted...)
			}
			time.Sleep(3*reloadInterval + oneWayDelay)
		}
		install(old, old)
		for i, dir := range dirs {
			cluster.identities.Replicas[i], err = identity.LoadFiles(identity.FilesIn(dir))
			require.NoError(t, err)
		}
		one, two := cluster.startFake(network, 1, nil), cluster.startFake(network, 2, nil)
		alice, err := old.IssueClient("alice", time.Now())
		require.NoError(t, err)
		client := &rawDialer{t: t, quic: &quic.Transport{Conn: network.listen("192.0.2.1:1")}}
		defer client.quic.Close()
		conn := client.dial(cluster, 1, alice, identity.ClientProtocol)
		<-one.peerUps

		install(old, old, next)
		install(next, old, next)
		require.Empty(t, one.peerDowns)
		require.NoError(t, conn.Context().Err())

		install(next, next)
		require.Equal(t, CloseUntrusted, client.awaitClose(conn).Code)
		require.EqualValues(t, 2, one.status(t, 2).Connects)
		one.Send(2, Flow{Class: Small}, []byte("again"))
		require.Equal(t, message{1, "again"}, <-two.received)
	})
}
