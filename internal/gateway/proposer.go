package gateway

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Request is a request from a client.
type Request struct {
	Kind    wire.RequestKind // any kind except RequestStatus and RequestPing
	Session epaxos.SessionID // zero if the client has no session
	Number  uint64
	Payload []byte // owned by the proposer

	Consistency  wire.Consistency // set for RequestRead
	Token        []byte           // the read token of a RequestRead or RequestWatch; not validated
	Client       string           // name and address of the client, for logs
	User         string           // the name in the certificate of the client
	CertIssuedAt uint64           // when this certificate became valid, in seconds since 1970
	UnixMillis   uint64           // when the client has sent it, by its own clock; may be 0
	// Deadline is the time when the client stops waiting. If the request has not been proposed by then, the proposer must
	// drop it and return CodeTimeout with OutcomeNotApplied, because only the proposer knows that the request had no
	// effect.
	Deadline time.Time
	// ClientNotReading reports whether the client is not going to read the response soon, because it has disconnected or
	// has many other responses to read. In this case, the proposer may reject requests that only read.
	ClientNotReading func() bool
	// Reserve counts bytes of memory that the proposer needs for the request besides its payload, until it responds. The
	// error wraps ErrShareExhausted. It must only be called within Propose, before done.
	Reserve func(bytes int) error
}

// Answer is the result of a request.
type Answer struct {
	Code    wire.Code        // 0 means CodeInternal
	Outcome wire.Outcome     // 0 means OutcomeUnknown
	Retry   bool             // whether the client can safely repeat the request, here or at another replica
	Fast    bool             // whether it was committed on the fast path
	Local   bool             // whether a linearizable read has needed no other replica
	Home    epaxos.ReplicaID // the leader of a forwarded request, or 0
	Result  []byte           // the state machine's result; must not be modified any more
	Detail  string           // an explanation for people; empty for CodeOK
	Token   []byte           // covers everything that the result may show; must not be modified any more
	Age     uint64           // maximum age of a stale read in microseconds, see wire.ClientResponse
}

// Proposer executes requests. It is implemented by package server.
type Proposer interface {
	// Propose takes ownership of a request. It must not block: if its queue is full, it must return CodeOverloaded. done
	// must be called exactly once. It doesn't block, and can be called from any goroutine and even before Propose returns.
	// Until then, the request counts against the limits of the gateway, even if the client has disconnected.
	Propose(request Request, done func(Answer))
}
