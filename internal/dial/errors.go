package dial

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/identity"
)

// The causes for which a connection fails.
var (
	ErrNoResponse = errors.New("no response")
	ErrBusy       = errors.New("the replica has too many handshakes in progress, or is stopping")
	// ErrUntrusted means that one end has rejected the certificate of the other, and ErrCertificateTime that it has only
	// done so because of the time on its clock.
	ErrUntrusted       = errors.New("a certificate was rejected")
	ErrCertificateTime = errors.New("a certificate was rejected because of the time")
)

// plainError is an error of QUIC in plain words. Its codes mean nothing to a user, so only errors.As finds them.
type plainError struct {
	text  string
	cause error
}

func (e plainError) Error() string { return e.text }
func (e plainError) Unwrap() error { return e.cause }

// WithRemoteCloseReason returns the reason that a replica has given for closing a connection, or else err itself.
func WithRemoteCloseReason(err error) error {
	if closed, ok := errors.AsType[*quic.ApplicationError](err); ok && closed.Remote && closed.ErrorMessage != "" {
		return plainError{"the replica says: " + closed.ErrorMessage, err}
	}
	return err
}

// errorWithCause returns an error that matches both cause and err, but whose text only has cause and detail.
func errorWithCause(cause error, detail string, err error) error {
	return plainError{cause.Error() + detail, errors.Join(cause, err)}
}

// Explain replaces the code in an error of QUIC by a cause such as ErrNoResponse or ErrUntrusted, or by the reason that
// the replica has given. Dial does this itself, but a replica only rejects the certificate of the dialer after the
// handshake has ended there.
func Explain(err error) error {
	_, idle := errors.AsType[*quic.IdleTimeoutError](err)
	_, slow := errors.AsType[*quic.HandshakeTimeoutError](err)
	failed, ok := errors.AsType[*quic.TransportError](err)
	const expired = 0x100 + quic.TransportErrorCode(identity.AlertExpired)
	switch {
	case idle || slow || errors.Is(err, context.DeadlineExceeded):
		return ErrNoResponse
	case !ok:
		return WithRemoteCloseReason(err)
	case failed.Remote && (failed.ErrorCode == quic.ConnectionRefused || clientproto.IsHandshakeAborted(failed.ErrorCode)):
		return errorWithCause(ErrBusy, "", err)
	case failed.ErrorCode == quic.InternalError && !failed.Remote: // for example, a firewall here refuses to send
		return plainError{localReason(failed), err}
	case !failed.ErrorCode.IsCryptoError() || clientproto.IsHandshakeAborted(failed.ErrorCode):
		return err
	case failed.ErrorCode == expired && failed.Remote:
		return fmt.Errorf("%w: by the clock of the replica, our certificate has expired or is not valid yet: correct "+
			"that clock, or renew the certificate", ErrCertificateTime)
	case failed.ErrorCode == expired:
		return errorWithCause(ErrCertificateTime, ": "+localReason(failed), err)
	case failed.Remote:
		return errorWithCause(ErrUntrusted, ": the replica rejected this client's certificate; its log has the reason", err)
	default:
		return errorWithCause(ErrUntrusted, ": the replica is not trusted here; correct the authority (ca) or the address: "+
			localReason(failed), err)
	}
}

// localReason returns why a connection has failed at this end.
func localReason(failed *quic.TransportError) string {
	_, reason, _ := strings.Cut(failed.Error(), "(local): ")
	return cmp.Or(reason, failed.Error())
}
