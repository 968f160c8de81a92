package clients

import (
	"context"
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/contexts"
	"github.com/epaxos/epaxos/internal/wire"
)

// SessionID identifies a session. Keep it secret, because it allows any client to use the session.
type SessionID = epaxos.SessionID

// ParseSessionID parses the result of SessionID.String.
func ParseSessionID(text string) (SessionID, error) {
	id, err := parseID(text)
	if err != nil {
		return SessionID{}, fmt.Errorf("session %w", err)
	}
	return id, nil
}

func parseID(text string) (id [16]byte, err error) {
	if len(text) == hex.EncodedLen(len(id)) {
		_, err = hex.Decode(id[:], []byte(text))
	}
	if err != nil || id == [16]byte{} {
		return id, fmt.Errorf("%q: want %d hexadecimal digits", text, hex.EncodedLen(len(id)))
	}
	return id, nil
}

// RequestID identifies one request of a session. The zero value means no request.
type RequestID struct {
	Session SessionID
	Number  uint64 // starts at 1
}

// IsZero reports whether id is the zero value.
func (id RequestID) IsZero() bool { return id == RequestID{} }

// String returns the session ID, a slash and the number.
func (id RequestID) String() string { return fmt.Sprintf("%v/%d", id.Session, id.Number) }

// ParseRequestID parses the result of RequestID.String.
func ParseRequestID(text string) (RequestID, error) {
	session, number, _ := strings.Cut(text, "/")
	n, err := strconv.ParseUint(number, 10, 64)
	if err != nil || n == 0 {
		return RequestID{}, fmt.Errorf("request %q: want SESSION/NUMBER", text)
	}
	id, err := ParseSessionID(session)
	if err != nil {
		return RequestID{}, err
	}
	return RequestID{Session: id, Number: n}, nil
}

// WithRequestID returns a context that can be used for exactly one write, with the given request ID. The ID must
// belong to a session that the caller manages, see Raw.OpenSession. If the same request is sent with the same ID
// by several processes, it takes effect only once.
func WithRequestID(ctx context.Context, id RequestID) context.Context {
	return context.WithValue(ctx, requestIDKey{}, &callerRequestID{id: id})
}

type requestIDKey = contexts.RequestIDKey

// callerRequestID is the request ID of one write. If it were used for a second write, the result of the first one would
// be returned.
type callerRequestID struct {
	id   RequestID
	err  error // why there is no ID
	used atomic.Bool
}

// Consistency determines what a read returns. It is a ReadOption.
type Consistency uint8

const (
	// Linearizable is the default. The read includes every write that was acknowledged before the read began. It takes one
	// round trip between the replica and the nearest majority, without disk access. A read of several keys or a range is
	// as expensive as a write while these keys are being written.
	Linearizable = Consistency(wire.Linearizable)
	// SessionConsistent reads include all writes that this client has sent or seen, and those that a given ReadToken
	// covers. The replica can respond immediately, unless it is behind the client.
	SessionConsistent = Consistency(wire.SessionConsistency)
	// Stale reads return the current state of the nearest replica, which may be a learner. If the client moves to another
	// replica, a later read may return an older state. Result.Age contains the maximum age of the state.
	Stale = Consistency(wire.Stale)
)

// ReadOption is an option of a read. It can be a Consistency, a ReadToken, a Snapshot, or AtReplica.
type ReadOption interface {
	RangeOption
	applyRead(request *Request)
}

func (c Consistency) applyRead(request *Request) { request.Consistency = c }

func (t ReadToken) applyRead(request *Request) {
	request.Consistency, request.Token = SessionConsistent, t
}

func (c Consistency) applyRange(_ *wire.Op, request *Request) { c.applyRead(request) }

func (t ReadToken) applyRange(_ *wire.Op, request *Request) { t.applyRead(request) }

// ReplicaID identifies a replica. IDs are never reused.
type ReplicaID = epaxos.ReplicaID

// LineageID identifies the data of a cluster. Each restore creates a new lineage.
type LineageID = epaxos.LineageID

// AtReplica selects the replica that serves the read. It can be a learner.
func AtReplica(replica ReplicaID) ReadOption { return atReplica(replica) }

type atReplica ReplicaID

func (a atReplica) applyRange(_ *wire.Op, request *Request) { a.applyRead(request) }

func (a atReplica) applyRead(request *Request) { request.Replica = ReplicaID(a) }

// copyReadOptions is an option that applies the read options of another request.
type copyReadOptions Request

func (o copyReadOptions) applyRange(_ *wire.Op, request *Request) { o.applyRead(request) }

func (o copyReadOptions) applyRead(request *Request) {
	request.Consistency = o.Consistency
	request.Token = o.Token
	request.Replica = o.Replica
	request.Snapshot = o.Snapshot
}
