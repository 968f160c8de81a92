package transport

import (
	"context"
	"errors"
	"fmt"
	"os"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/dial"
)

// CloseCode is the reason why a connection between replicas was closed. It is sent to the other side.
type CloseCode uint64

const (
	CloseShutdown     CloseCode = iota + 1 // the host is closing
	CloseHelloRefused                      // CheckHello returned an error, which is the reason
	CloseProtocol                          // an invalid or unexpected frame
	CloseSuperseded                        // the same peer has begun another lane group
	CloseBusy                              // too many connections; try again later
	CloseRemoved                           // the peer was removed and can never be a member again
	CloseTimeout                           // no hello within the timeout
	CloseNotMember                         // this replica does not know the peer as a member
	CloseRedial                            // the peer's entry in the members has changed, or it seems restarted
	CloseIdle                              // the dialer no longer needs this lane
	CloseLaneFailed                        // another lane of the same group has failed
	CloseWrongReplica                      // the dialer has reached another replica than it wanted
	CloseUntrusted                         // the authority of the other side is no longer trusted
)

func (c CloseCode) String() string {
	switch c {
	case CloseShutdown:
		return "shutting down"
	case CloseHelloRefused:
		return "hello rejected"
	case CloseProtocol:
		return "protocol violation"
	case CloseSuperseded:
		return "superseded"
	case CloseBusy:
		return "busy"
	case CloseRemoved:
		return "removed"
	case CloseTimeout:
		return "no hello in time"
	case CloseNotMember:
		return "not a member"
	case CloseRedial:
		return "dial again"
	case CloseIdle:
		return "idle"
	case CloseLaneFailed:
		return "another lane has failed"
	case CloseWrongReplica:
		return "wrong replica"
	case CloseUntrusted:
		return "no longer trusted"
	default:
		return fmt.Sprintf("code %d", uint64(c))
	}
}

const closeReasonBytesMax = 512

// closeConn closes a connection and sends the code and the reason to the other side.
func closeConn(conn *quic.Conn, code CloseCode, reason string) {
	// An error only means that the connection was already closed.
	_ = conn.CloseWithError(quic.ApplicationErrorCode(code), reason[:min(len(reason), closeReasonBytesMax)])
}

// closeConnFor closes a connection because of an error on this side.
func closeConnFor(conn *quic.Conn, err error) {
	var why closeReason
	if !errors.As(err, &why) {
		why = closeReason{closeCodeFor(err), err.Error()}
	}
	closeConn(conn, why.code, why.reason)
}

// closeWhenDone closes a lane when the context of its peer or its lane group ends, unless stop is called first.
func closeWhenDone(ctx context.Context, conn *quic.Conn) (stop func() bool) {
	return context.AfterFunc(ctx, func() { closeConnFor(conn, closeReasonOf(ctx)) })
}

// closeReasonOf returns what a peer is told when the context of a peer or a lane group has ended.
func closeReasonOf(ctx context.Context) (why closeReason) {
	switch cause := context.Cause(ctx); {
	case errors.As(cause, &why):
		return why
	case errors.Is(cause, errClosed):
		return closeReason{CloseShutdown, "the replica is shutting down"}
	default:
		return closeReason{CloseLaneFailed, cause.Error()}
	}
}

// closeCause returns the reason why a connection has ended. If there is none, it returns err, which is often just a
// consequence.
func closeCause(conn *quic.Conn, err error) error {
	var local *quic.ApplicationError
	cause := context.Cause(conn.Context())
	if cause == nil || errors.As(cause, &local) && !local.Remote {
		return translateError(err)
	}
	return translateError(cause)
}

// asProtocolError returns err if the peer violated the protocol. Other errors are just consequences of the end of the
// connection.
func asProtocolError(err error) error {
	if broken, ok := errors.AsType[protocolError](err); ok {
		return broken
	}
	return nil
}

// PeerError means that the peer closed the connection.
type PeerError struct {
	Code   CloseCode
	Reason string // an explanation for people
}

// asNotMemberError returns the PeerError in err if this replica is not a member according to the peer.
func asNotMemberError(err error) (*PeerError, bool) {
	var closed *PeerError
	if errors.As(err, &closed) && (closed.Code == CloseRemoved || closed.Code == CloseNotMember) {
		return closed, true
	}
	return nil, false
}

func (e *PeerError) Error() string {
	return fmt.Sprintf("closed by the peer: %s: %q", e.Code, e.Reason)
}

// protocolError is an invalid or unexpected frame.
type protocolError struct{ detail string }

// Error returns a message that both sides log.
func (e protocolError) Error() string {
	return "the peer violates the protocol: " + e.detail + "; make sure that both replicas support the same format"
}

// helloError is an error of CheckHello.
type helloError struct{ err error }

func (e helloError) Error() string { return "rejected the peer's hello: " + e.err.Error() }
func (e helloError) Unwrap() error { return e.err }

// errNoHello ends a connection if Hello didn't return anything, because the host is about to be closed. An empty hello
// can't be sent, since the peer would consider it an error.
var errNoHello = errors.New("this replica is stopping")

// closeCodeFor returns the close code for an error of this side.
func closeCodeFor(err error) CloseCode {
	var broken protocolError
	var refused helloError
	switch {
	case errors.As(err, &refused):
		return CloseHelloRefused
	case errors.As(err, &broken):
		return CloseProtocol
	case errors.Is(err, os.ErrDeadlineExceeded), errors.Is(err, context.DeadlineExceeded):
		return CloseTimeout
	default:
		return CloseShutdown
	}
}

var errRestarted = errors.New("the peer has forgotten the connection: it was restarted or paused")

// translateError turns a close by the peer into a *PeerError, and adds a plain explanation to other known QUIC errors.
func translateError(err error) error {
	if closed, ok := errors.AsType[*quic.ApplicationError](err); ok && closed.Remote {
		return &PeerError{Code: CloseCode(closed.ErrorCode), Reason: closed.ErrorMessage}
	}
	if _, ok := errors.AsType[*quic.StatelessResetError](err); ok {
		return fmt.Errorf("%w: %w", errRestarted, err)
	}
	return dial.Explain(err)
}
