package wire

import (
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// ClientHello is the first message of a client. The server responds with ServerHello.
type ClientHello struct {
	Cluster   [16]byte
	FormatMin uint32
	FormatMax uint32
	Name      string // for logs, at most 64 bytes
}

// ServerHello is the response to ClientHello. It is sent again whenever something in it changes.
type ServerHello struct {
	Cluster  [16]byte
	Format   uint32
	Replica  epaxos.ReplicaID
	Draining bool
	Members  []MemberInfo
	Epoch    epaxos.Epoch // of Members; 0 if unknown
	History  epaxos.History
	Isolated bool // the replica does not reach a quorum, so it can only serve stale reads
	// Slowness is how much longer a write takes because the replica is much slower than the others. It is usually 0.
	Slowness time.Duration
}

// ClientRequest is a request of a client. No other open request of the same connection may use the same ID.
type ClientRequest struct {
	ID      uint64
	Kind    RequestKind
	Timeout uint64 // microseconds that the client will wait; 0 if unlimited
	Session epaxos.SessionID
	Number  uint64
	Payload []byte

	Consistency Consistency // with RequestRead and RequestSnapshotPart
	// Token is set for SessionConsistency and for the first RequestWatch of a watch (see AppendReadToken). Everything that
	// it covers has to be included in the result. For SnapshotConsistency, it is the ID of the snapshot (see
	// AppendSnapshotID).
	Token []byte
}

// RequestKind is the kind of a ClientRequest.
type RequestKind uint8

const (
	RequestCommand        RequestKind = iota + 1 // execute Payload as a command of the state machine
	RequestStatus                                // the status of the replica; Response.Result is JSON
	RequestPing                                  // measures the round-trip time
	RequestControl                               // execute Payload, a Control; Response.Result is a ControlResult
	RequestSnapshotPart                          // Response.Result is the SnapshotPart after the key in Payload; see Token
	RequestSession                               // execute Payload, a SessionOp; Response.Result is a SessionResult
	RequestRead                                  // execute Payload, which only reads, with the given Consistency
	RequestWatch                                 // Payload is a WatchRequest, Response.Result a WatchResult; see Token
	RequestExtendSnapshot                        // Payload is an Extension of a snapshot at this replica
	RequestListSessions                          // Payload is a SessionsRequest, Response.Result a SessionsPage
	RequestSlowLog                               // the slowest writes of the replica; Response.Result is JSON
	RequestInFlight                              // the commands on the key in Payload; Response.Result is JSON
)

// Consistency determines which writes have to be included in a read.
type Consistency uint8

const (
	Linearizable        Consistency = iota + 1 // all writes that were confirmed before the read began
	SessionConsistency                         // everything that Token covers
	Stale                                      // whatever the replica has executed
	SnapshotConsistency                        // exactly the state at the snapshot in Token
)

// ClientResponse is the response to the request with the same ID.
type ClientResponse struct {
	ID      uint64
	Code    Code
	Outcome Outcome
	Retry   bool // the client can safely send the same request again, to any replica
	Replica epaxos.ReplicaID
	Fast    bool             // the instance was committed on the fast path
	Home    epaxos.ReplicaID // the leader of a forwarded request, or 0
	Result  []byte
	Detail  string // an explanation for humans; empty with CodeOK
	Token   []byte // covers everything that the result may include (see AppendReadToken); may be empty
	Age     uint64 // of a stale read, in microseconds; see AgeUnknown
}

// AgeUnknown means that the replica cannot determine the age of the state. Otherwise, the state includes all writes
// that were confirmed before that time.
const AgeUnknown = math.MaxUint64

// Code is the result code of a response.
type Code uint8

const (
	CodeOK          Code = iota + 1
	CodeInvalid          // the request is invalid
	CodeOverloaded       // the queue of the replica is full
	CodeUnavailable      // the replica is starting or draining, or its disk is full
	CodeTimeout
	CodeInternal // the replica is stopping because of an error

	// The following codes are only used for requests of sessions.

	CodeSessionGone     // the session has expired or was closed
	CodeSessionCovered  // the number is below the last checkpoint
	CodeSessionWindow   // the number is too high
	CodeSettled         // the request was settled before it was executed, so it never will be
	CodeRequestIDReused // a different request with the same number was executed

	CodeHistory // a token or snapshot belongs to another history of the cluster

	CodeSnapshotGone // with SnapshotConsistency: this replica does not have the state at the snapshot

	CodeForbidden // the user may not do this

	CodeOverBudget     // the request exceeds BudgetMax; no copy of it takes effect
	CodeQuota          // the user has reached the storage quota
	CodeTooManyRecords // the sessions of the user hold too many results; the client must make a checkpoint
)

// Outcome specifies whether a request has taken effect. For a request of a session, OutcomeNotApplied only refers to
// this copy, except with CodeSettled, because the client might have sent other copies.
type Outcome uint8

const (
	OutcomeApplied Outcome = iota + 1
	OutcomeNotApplied
	OutcomeUnknown
)
