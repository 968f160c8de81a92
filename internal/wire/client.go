package wire

import (
	"fmt"
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// ClientHello is the first message of a client. The server responds with ServerHello.
type ClientHello struct {
	Cluster   [16]byte
	FormatMin uint32
	FormatMax uint32
	Name      string // name of the client for logs, at most 64 bytes
}

// ServerHello is the response to ClientHello. It is sent again whenever something in it changes.
type ServerHello struct {
	Cluster   [16]byte
	Format    uint32
	Replica   epaxos.ReplicaID
	Draining  bool
	Members   []MemberInfo
	Epoch     epaxos.Epoch // the epoch of Members; 0 if unknown
	HistoryID epaxos.HistoryID
	Isolated  bool // whether the replica is cut off from a quorum (rule L16)
	// Slowness is how much longer a write takes because the replica is much slower than the others. It is usually 0.
	Slowness   time.Duration
	CatchingUp bool // whether the replica is far behind the others (rule L18)
	// Revocations are those of the members (rule M18). Older replicas send none.
	Revocations []Revocation
}

// ClientRequest is a request of a client. No other open request of the same connection may use the same ID.
type ClientRequest struct {
	ID            uint64
	Kind          RequestKind
	TimeoutMicros uint64 // microseconds that the client waits; 0 if unlimited
	Session       epaxos.SessionID
	Number        uint64
	Payload       []byte

	Consistency Consistency // set only with RequestRead and RequestSnapshotPart
	// Token is set for SessionConsistency and for the first RequestWatch of a watch (see AppendReadToken). Everything that
	// it covers must be included in the result. For SnapshotConsistency, it is the ID of the snapshot (see
	// AppendSnapshotID).
	Token []byte

	UnixMillis uint64 // when a RequestCommand was sent, by the clock of the client (rule E6); may be 0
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
	RequestExtendSnapshot                        // Payload is a SnapshotExtension for this replica
	RequestListSessions                          // Payload is a SessionsRequest, Response.Result a SessionsPage
	RequestSlowLog                               // the slowest writes of the replica; Response.Result is JSON
	RequestInFlight                              // the commands on the key in Payload; Response.Result is JSON
)

// Consistency determines which writes must be included in a read.
type Consistency uint8

const (
	Linearizable        Consistency = iota + 1 // all writes that were confirmed before the read began
	SessionConsistency                         // everything that Token covers
	Stale                                      // whatever the replica has executed
	SnapshotConsistency                        // exactly the state at the snapshot in Token
)

// ClientResponse is the response to the request with the same ID.
type ClientResponse struct {
	ID        uint64
	Code      Code
	Outcome   Outcome
	Retryable bool // whether the client can safely send the same request again, to any replica
	Replica   epaxos.ReplicaID
	FastPath  bool             // whether the instance was committed on the fast path
	Local     bool             // whether a local reader has served a linearizable read without asking other replicas
	Home      epaxos.ReplicaID // the leader of a forwarded request, or 0
	Result    []byte
	Detail    string // an explanation for humans; empty with CodeOK
	Token     []byte // covers everything that the result may include (see AppendReadToken); may be empty
	AgeMicros uint64 // age of a stale read, in microseconds; see AgeUnknown

	UnixMillis uint64 // the agreed time (rule E6); 0 if the replica does not know it
}

// AgeUnknown means that the replica cannot determine the age of the state. With any other AgeMicros, the state includes
// all writes that were confirmed at least that long ago.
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
	CodeBelowCheckpoint // the request number is below Session.Floor, so its record was deleted
	CodeAboveWindow     // the request number is beyond the window of its session
	CodeSettled         // SessionSettle has ruled out that the request is ever executed
	CodeRequestIDReused // a different request with the same number was executed

	CodeOtherHistory // a token or snapshot belongs to another history of the cluster

	CodeSnapshotGone // with SnapshotConsistency: this replica does not have the state at the snapshot

	CodeForbidden // the user may not do this

	CodeOverBudget     // the request exceeds BudgetMax; no copy of it takes effect
	CodeQuota          // the user has reached the storage quota
	CodeTooManyRecords // the sessions of the user hold too many results; the client must make a checkpoint

	CodeIsolated // the replica has not reached a quorum for seconds (rule L16)

	// CodeFailed means that the state machine has failed the request, and that no copy of it takes effect (rule X5).
	// ClientResponse.Result is its refusal, if it has one.
	CodeFailed
)

// Outcome specifies whether a request has taken effect. For a request of a session, OutcomeNotApplied only refers to
// this copy, except with CodeSettled, because the client may have sent other copies.
type Outcome uint8

const (
	OutcomeApplied Outcome = iota + 1
	OutcomeNotApplied
	OutcomeUnknown
)

// AppendClientHello appends the hello of a client. Its name has at most NameMax bytes.
func AppendClientHello(dst []byte, h *ClientHello) []byte {
	e := newEncoder(dst)
	e.encodeMessageHeader(TypeClientHello, 4)
	e.bytes(h.Cluster[:])
	e.uint(uint64(h.FormatMin))
	e.uint(uint64(h.FormatMax))
	e.text(h.Name)
	return e.finish()
}

// DecodeClientHello decodes the output of AppendClientHello.
func DecodeClientHello(body []byte) (ClientHello, error) {
	return decode("ClientHello", body, (*decoder).decodeClientHello)
}

func (d *decoder) decodeClientHello() ClientHello {
	extra := d.decodeMessageHeader(TypeClientHello, 4)
	h := ClientHello{
		Cluster:   d.decodeCluster(),
		FormatMin: uint32(d.uint("format min", 1, math.MaxUint32)),
		FormatMax: uint32(d.uint("format max", 1, math.MaxUint32)),
		Name:      d.text("name", NameMax),
	}
	d.checkFormatRange(h.FormatMin, h.FormatMax)
	d.skipClientFields(extra)
	return h
}

// AppendServerHello appends a replica's response to the hello of a client.
func AppendServerHello(dst []byte, h *ServerHello) []byte {
	e := newEncoder(dst)
	e.encodeMessageHeader(TypeServerHello, 11)
	e.bytes(h.Cluster[:])
	e.uint(uint64(h.Format))
	e.uint(uint64(h.Replica))
	e.bool(h.Draining)
	e.encodeMemberInfos(h.Members)
	e.uint(uint64(h.Epoch))
	e.encodeHistory(h.HistoryID)
	e.bool(h.Isolated)
	e.duration(h.Slowness)
	e.bool(h.CatchingUp)
	e.encodeRevocations(h.Revocations)
	return e.finish()
}

// DecodeServerHello decodes the output of AppendServerHello.
func DecodeServerHello(body []byte) (ServerHello, error) {
	return decode("ServerHello", body, (*decoder).decodeServerHello)
}

func (d *decoder) decodeServerHello() ServerHello {
	extra := d.decodeMessageHeader(TypeServerHello, 9)
	h := ServerHello{
		Cluster:  d.decodeCluster(),
		Format:   uint32(d.uint("format", 1, math.MaxUint32)),
		Replica:  d.decodeReplica("replica"),
		Draining: d.bool("draining"),
	}
	h.Members = d.decodeMemberInfos()
	h.Epoch, h.HistoryID = d.decodeEpochOrNone("epoch"), d.decodeHistory()
	h.Isolated = d.bool("isolated")
	h.Slowness = d.duration("slowness")
	if extra > 0 {
		h.CatchingUp = d.bool("catching up")
		extra--
	}
	if extra > 0 {
		h.Revocations = d.decodeRevocations()
		extra--
	}
	d.skip(extra)
	return h
}

// MemberInfo describes a replica to clients.
type MemberInfo struct {
	Replica  epaxos.ReplicaID
	Endpoint string // host:port
	Name     string // the name in its certificate
	Role     MemberRole
}

// MemberRole determines which requests can be sent to a replica by a client. If the role is unknown to a client, it
// must not send any requests.
type MemberRole uint8

const (
	RoleVoter   MemberRole = iota
	RoleLearner            // copies the state, and only serves stale reads
)

// Infos returns the members in the form that is sent to clients, voters first.
func (m *Members) Infos() []MemberInfo {
	infos := make([]MemberInfo, 0, len(m.Voters)+len(m.Learners))
	for i := range m.Voters {
		infos = append(infos, m.Voters[i].info(RoleVoter))
	}
	for i := range m.Learners {
		infos = append(infos, m.Learners[i].info(RoleLearner))
	}
	return infos
}

func (m *Member) info(role MemberRole) MemberInfo {
	return MemberInfo{Replica: m.Replica, Endpoint: m.Addr, Name: m.Name, Role: role}
}

const memberInfoMinBytes = 4 // the array, a number and two empty strings; early versions of format 1 have no roles

func (e *encoder) encodeMemberInfos(members []MemberInfo) {
	e.array(len(members))
	for i := range members {
		m := &members[i]
		e.array(4)
		e.uint(uint64(m.Replica))
		e.text(m.Endpoint)
		e.text(m.Name)
		e.uint(uint64(m.Role))
	}
}

func (d *decoder) decodeMemberInfos() []MemberInfo {
	n := d.array("members", memberInfoMinBytes, MembersMax)
	if n == 0 {
		return nil
	}
	members := make([]MemberInfo, 0, n)
	for i := 0; i < n && d.ok(); i++ {
		members = append(members, d.decodeMemberInfo())
	}
	return members
}

func (d *decoder) decodeMemberInfo() MemberInfo {
	extra := d.minFields("member", 3)
	m := MemberInfo{
		Replica:  d.decodeReplica("member replica"),
		Endpoint: d.text("member endpoint", EndpointMax),
		Name:     d.text("member name", NameMax),
	}
	if extra > 0 {
		m.Role = MemberRole(d.uint("member role", 0, math.MaxUint8))
		extra--
	}
	d.skip(extra)
	return m
}

// ClientMessageType returns the type of a message on a client's connection.
func ClientMessageType(body []byte) (MessageType, error) {
	return decode("client message", body, func(d *decoder) MessageType {
		d.minFields("array", 1)
		t := d.uint("type", uint64(TypeClientHello), uint64(TypeClientResponse))
		d.in.offset = len(d.in.body) // the decoder of that type reads the rest
		return MessageType(t)
	})
}

// ClientRequestID returns the ID of a request from the beginning of its encoding.
func ClientRequestID(start []byte) (uint64, error) {
	return decode("ClientRequest", start, func(d *decoder) uint64 {
		d.decodeMessageHeader(TypeClientRequest, 1)
		id := d.uint64("id")
		d.in.offset = len(d.in.body)
		return id
	})
}

// AppendClientRequest appends one request of a client.
func AppendClientRequest(dst []byte, r *ClientRequest) []byte {
	e := newEncoder(dst)
	e.encodeMessageHeader(TypeClientRequest, 8+trailingCount(r.UnixMillis))
	e.uint(r.ID)
	e.uint(uint64(r.Kind))
	e.uint(r.TimeoutMicros)
	e.encodeSessionID(&r.Session)
	e.uint(r.Number)
	e.bytes(r.Payload)
	e.uint(uint64(r.Consistency))
	e.bytes(r.Token)
	e.encodeTrailingNumbers(r.UnixMillis)
	return e.finish()
}

// DecodeClientRequest decodes the output of AppendClientRequest. The kind may be unknown to this version. In this case,
// the server responds with CodeInvalid, and the connection stays open.
func DecodeClientRequest(body []byte) (ClientRequest, error) {
	return decode("ClientRequest", body, (*decoder).decodeClientRequest)
}

func (d *decoder) decodeClientRequest() ClientRequest {
	extra := d.decodeMessageHeader(TypeClientRequest, 6)
	r := ClientRequest{
		ID:            d.uint64("id"),
		Kind:          RequestKind(d.uint("kind", 1, math.MaxUint8)),
		TimeoutMicros: d.uint64("timeout"),
		Session:       d.decodeSessionIDOrNone("session"),
		Number:        d.uint64("number"),
		Payload:       d.bytes("payload", ClientFrameMax),
	}
	if extra >= 2 { // early versions of format 1 have no reads
		r.Consistency = Consistency(d.uint("consistency", 0, math.MaxUint8))
		r.Token = d.bytes("token", ReadTokenMax)
		if extra -= 2; extra > 0 {
			r.UnixMillis = d.uint64("time")
			extra--
		}
	}
	d.skipClientFields(extra)
	return r
}

// AppendClientResponse appends a response. Its detail must not exceed DetailMax bytes.
func AppendClientResponse(dst []byte, r *ClientResponse) []byte {
	e := newEncoder(dst)
	e.encodeMessageHeader(TypeClientResponse, 12+trailingCount(r.UnixMillis))
	e.uint(r.ID)
	e.uint(uint64(r.Code))
	e.uint(uint64(r.Outcome))
	e.bool(r.Retryable)
	e.uint(uint64(r.Replica))
	e.bool(r.FastPath)
	e.bytes(r.Result)
	e.text(r.Detail)
	e.bytes(r.Token)
	e.uint(r.AgeMicros)
	e.uint(uint64(r.Home))
	e.bool(r.Local)
	e.encodeTrailingNumbers(r.UnixMillis)
	return e.finish()
}

// DecodeClientResponse decodes the output of AppendClientResponse. The code may be unknown to this version, but the
// outcome is valid anyway.
func DecodeClientResponse(body []byte) (ClientResponse, error) {
	return decode("ClientResponse", body, (*decoder).decodeClientResponse)
}

func (d *decoder) decodeClientResponse() ClientResponse {
	extra := d.decodeMessageHeader(TypeClientResponse, 8)
	r := ClientResponse{
		ID:        d.uint64("id"),
		Code:      Code(d.uint("code", uint64(CodeOK), math.MaxUint8)),
		Outcome:   Outcome(d.uint("outcome", uint64(OutcomeApplied), uint64(OutcomeUnknown))),
		Retryable: d.bool("retry"),
		Replica:   d.decodeReplica("replica"),
		FastPath:  d.bool("fast"),
		Result:    d.bytes("result", ClientFrameMax),
		Detail:    d.text("detail", DetailMax),
	}
	if extra >= 2 { // early versions of format 1 have no tokens
		r.Token = d.bytes("token", ReadTokenMax)
		r.AgeMicros = d.uint64("age")
		extra -= 2
		if extra > 0 {
			r.Home = epaxos.ReplicaID(d.uint("home", 0, math.MaxUint32))
			extra--
		}
		if extra > 0 {
			r.Local = d.bool("local")
			extra--
		}
		if extra > 0 {
			r.UnixMillis = d.uint64("time")
			extra--
		}
	}
	d.skip(extra)
	return r
}

// ReadToken contains what a client has seen: all instances up to Deps in Epoch, and all earlier epochs, in one history
// of the cluster (rule Q4 in docs/internals/protocol.md). The zero token is empty.
type ReadToken struct {
	HistoryID epaxos.HistoryID
	Epoch     epaxos.Epoch
	Deps      epaxos.Dependencies
}

// Merge extends the token, so that other is covered as well. It may retain the memory of other. If the histories
// differ, the later one is used.
func (t *ReadToken) Merge(other ReadToken) {
	switch {
	case other.HistoryID != t.HistoryID:
		if other.HistoryID > t.HistoryID {
			*t = other
		}
	case other.Epoch > t.Epoch:
		*t = other
	case other.Epoch == t.Epoch && len(other.Deps) == len(t.Deps):
		t.Deps.Raise(other.Deps)
	}
}

// SnapshotID identifies a snapshot by its instance and the history of the cluster.
type SnapshotID struct {
	HistoryID epaxos.HistoryID
	Instance  epaxos.InstanceID
}

func (id SnapshotID) IsZero() bool { return id == SnapshotID{} }

// String returns the history and the instance, separated by a slash.
func (id SnapshotID) String() string { return fmt.Sprintf("%v/%v", id.HistoryID, id.Instance) }

// AppendSnapshotID appends [history, instance].
func AppendSnapshotID(dst []byte, id SnapshotID) []byte {
	e := newEncoder(dst)
	e.array(2)
	e.encodeHistory(id.HistoryID)
	e.encodeInstance(id.Instance)
	return e.finish()
}

// DecodeSnapshotID decodes the output of AppendSnapshotID.
func DecodeSnapshotID(body []byte) (SnapshotID, error) {
	return decode("SnapshotID", body, func(d *decoder) SnapshotID {
		d.exactFields("snapshot", 2)
		return SnapshotID{HistoryID: d.decodeHistory(), Instance: d.decodeInstance("instance")}
	})
}

// AppendReadToken appends [history, epoch, [slots...]].
func AppendReadToken(dst []byte, t *ReadToken) []byte {
	e := newEncoder(dst)
	e.array(3)
	e.encodeHistory(t.HistoryID)
	e.uint(uint64(t.Epoch))
	e.encodeDependencies(t.Deps)
	return e.finish()
}

// DecodeReadToken decodes the output of AppendReadToken.
func DecodeReadToken(body []byte) (ReadToken, error) {
	return decode("Token", body, func(d *decoder) ReadToken {
		d.exactFields("token", 3)
		return ReadToken{
			HistoryID: d.decodeHistory(), Epoch: epaxos.Epoch(d.uint("epoch", 0, math.MaxUint32)),
			Deps: d.decodeDependencies("slots"),
		}
	})
}
