package gateway

import (
	"errors"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
)

// ErrForbidden means that the cluster does not accept the certificate of a client, see Config.Authorize.
var ErrForbidden = errors.New("the certificate gives no access")

// certIssuedAt returns when the client's certificate became valid, in Unix seconds, or 0 if there is no certificate.
func certIssuedAt(qc *quic.Conn) uint64 {
	certificates := qc.ConnectionState().TLS.PeerCertificates
	if len(certificates) == 0 {
		return 0
	}
	return uint64(max(certificates[0].NotBefore.Unix(), 1))
}

// authorize returns an error if the client must not be served. The connection must already be in Gateway.conns, so
// that DisconnectUnauthorized finds it if the rights change after this check.
func (c *conn) authorize(deadline time.Time) error {
	if c.gateway.config.Authorize == nil {
		return nil
	}
	switch err := c.gateway.config.Authorize(c.user.name, c.certIssuedAt, deadline); {
	case err == nil:
		return nil
	case errors.Is(err, ErrForbidden):
		return closeError{clientproto.CloseForbidden, err}
	default:
		return closeError{clientproto.CloseUserUnconfirmed, err}
	}
}

// DisconnectUnauthorized ends the connections for whose certificates check returns an error. Responses that the
// proposer gives after the call are not sent on these connections. Their clients connect again, and Config.Authorize
// decides. DisconnectUnauthorized does not block.
func (g *Gateway) DisconnectUnauthorized(check func(user string, issued uint64) error) {
	for _, c := range g.connList() {
		if err := check(c.user.name, c.certIssuedAt); err != nil {
			c.mu.Lock()
			c.scheduleClose(clientproto.CloseUserUnconfirmed, err)
			c.mu.Unlock()
		}
	}
}
