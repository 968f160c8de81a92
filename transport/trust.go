package transport

import (
	"context"
	"log/slog"
	"time"

	"github.com/quic-go/quic-go"
)

// reloadInterval is how often the host reads the files of its credential.
const reloadInterval = time.Second

// watchConnTrust makes reloadCredentialLoop check the certificate of a connection until it ends.
func (h *Host) watchConnTrust(conn *quic.Conn) {
	// Version 0 causes one more check if the authorities have ever changed, because this may have happened just after the
	// handshake.
	h.checkedTrustVersions.Store(conn, new(uint64))
	context.AfterFunc(conn.Context(), func() { h.checkedTrustVersions.Delete(conn) })
}

// reloadCredentialLoop reloads the credential, and closes the connections of peers and clients whose authority is no
// longer trusted. If the other side has a new certificate by now, it connects again at once.
func (h *Host) reloadCredentialLoop() {
	ticker := time.NewTicker(reloadInterval)
	defer ticker.Stop()
	credential := h.config.Credential
	for {
		select {
		case <-h.ctx.Done():
			return
		case <-ticker.C:
		}
		credential.Reload()
		version := credential.TrustVersion()
		for key, value := range h.checkedTrustVersions.Range {
			conn, checked := key.(*quic.Conn), value.(*uint64)
			if *checked == version {
				continue
			}
			*checked = version
			if credential.CheckStillTrusted(conn.ConnectionState().TLS.PeerCertificates) != nil {
				h.config.Logger.Info("closing a connection whose authority is no longer trusted",
					slog.Any("remote", conn.RemoteAddr()))
				const reason = "the connection began with a certificate whose authority was removed"
				h.wg.Go(func() { closeConn(conn, CloseUntrusted, reason) }) // a client can delay the end
			}
		}
	}
}
