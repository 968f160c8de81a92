package gateway

import (
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Request is a request from a client.
type Request struct {
	// ClientRequest has any kind except RequestStatus and RequestPing. The proposer owns its payload and its token, which
	// are not validated.
	wire.ClientRequest

	Client       string // name and address of the client, for logs
	User         string // the name in the certificate of the client
	CertIssuedAt uint64 // when this certificate became valid, in seconds since 1970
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

// Proposer executes requests. It is implemented by package server.
type Proposer interface {
	// Propose takes ownership of a request. It must not block: if its queue is full, it must return CodeOverloaded. done
	// must be called exactly once. It doesn't block, and can be called from any goroutine and even before Propose returns.
	// Until then, the request counts against the limits of the gateway, even if the client has disconnected.
	//
	// The gateway fills in the ID, the replica and the time of the response. Its result and token must not change any
	// more.
	Propose(request Request, done func(wire.ClientResponse))
}
