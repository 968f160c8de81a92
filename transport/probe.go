package transport

import (
	"context"

	"github.com/epaxos/epaxos/internal/identity"
	"github.com/quic-go/quic-go"
)

// Probe connects to a member, verifies that it has the right name, and disconnects. It does not affect other connections
// between the two replicas.
func Probe(ctx context.Context, credential *identity.Credential, to identity.Member) error {
	conn, err := quic.DialAddr(ctx, to.Addr, credential.PeerConfig(to), dialConfig())
	if err != nil {
		return err
	}
	closeConn(conn, CloseShutdown, "the connection was only a test")
	return nil
}
