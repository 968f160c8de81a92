package dial

import (
	"context"
	"errors"
	"fmt"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/identity"
)

// The causes for which a connection fails.
var (
	ErrSilent = errors.New("no response")
	ErrBusy   = errors.New("the replica has too many handshakes in progress, or is stopping")
	// ErrUntrusted means that one end has rejected the certificate of the other, and ErrClock that it has only done so
	// because of the time on its clock.
	ErrUntrusted = errors.New("a certificate was rejected")
	ErrClock     = errors.New("a certificate was rejected because of the time")
)

// Explain adds one of these causes to an error of QUIC, if one applies. Dial does this itself, but a replica only
// rejects the certificate of the dialer after the handshake has ended there.
func Explain(err error) error {
	_, idle := errors.AsType[*quic.IdleTimeoutError](err)
	_, slow := errors.AsType[*quic.HandshakeTimeoutError](err)
	failed, ok := errors.AsType[*quic.TransportError](err)
	const expired = 0x100 + quic.TransportErrorCode(identity.AlertExpired)
	switch {
	case idle || slow || errors.Is(err, context.DeadlineExceeded):
		return ErrSilent
	case !ok:
		return err
	case failed.Remote && (failed.ErrorCode == quic.ConnectionRefused || clientproto.IsHandshakeAborted(failed.ErrorCode)):
		return fmt.Errorf("%w: %w", ErrBusy, err)
	case !failed.ErrorCode.IsCryptoError() || clientproto.IsHandshakeAborted(failed.ErrorCode):
		return err
	case failed.ErrorCode == expired && failed.Remote:
		return fmt.Errorf("%w: by the clock of the replica, our certificate has expired or is not valid yet: correct "+
			"that clock, or renew the certificate", ErrClock)
	case failed.ErrorCode == expired:
		return fmt.Errorf("%w: %w", ErrClock, err)
	case failed.Remote:
		return fmt.Errorf("%w: the replica rejected this client's certificate; its log has the reason: %w",
			ErrUntrusted, err)
	default:
		return fmt.Errorf("%w: the replica is not trusted here; correct the authority (ca) or the address: %w",
			ErrUntrusted, err)
	}
}
