package wire

import (
	"encoding/binary"
	"errors"
	"hash/crc32"
	"math"

	"github.com/vmihailenco/msgpack/v5/msgpcode"

	"github.com/epaxos/epaxos/epaxos"
)

// SessionOpKind is the kind of an operation on a session.
type SessionOpKind uint8

const (
	// SessionOpen creates a session. The replica that proposes the operation chooses the ID.
	SessionOpen SessionOpKind = iota + 1
	// SessionKeepAlive increments the version of the session, which restarts its timeout and defeats a concurrent
	// SessionExpire.
	SessionKeepAlive
	// SessionCheckpoint deletes all records below Number, because they are no longer needed by the client.
	SessionCheckpoint
	// SessionSettle returns the outcome of request Number. If the request has not been executed yet, it never will be.
	SessionSettle
	// SessionExpire ends the session, unless its version differs from Version.
	SessionExpire
	// SessionClose ends the session.
	SessionClose
	// SessionInspect returns the keys that are attached to the session, and cleans up its list of keys.
	SessionInspect
	// SessionGrantLease creates a lease, which is a session to which keys can be attached.
	SessionGrantLease

	sessionKindLast = SessionGrantLease
)

// Opens reports whether the operation creates a session.
func (k SessionOpKind) Opens() bool { return k == SessionOpen || k == SessionGrantLease }

// SessionOp is an operation on a session.
type SessionOp struct {
	Kind      SessionOpKind
	Number    uint64 // the request number for SessionCheckpoint and SessionSettle
	TTLMillis uint64 // for SessionOpen and SessionGrantLease: the silence after which the session may expire
	Holder    string // for SessionOpen and SessionGrantLease: describes the client
	Version   uint64 // the expected version for SessionExpire
}

// Session is a session in the applied state.
type Session struct {
	Floor     uint64 // records below this number were deleted
	Version   uint64 // number of keep-alives
	TTLMillis uint64 // the silence after which the session may expire
	Holder    string // describes the client, for operators
	User      string // who opened it
	IsLease   bool   // whether it is a lease, to which keys can be attached
	// For a lease: the number of attached keys, and the total length of their names.
	KeyCount uint64
	KeyBytes uint64

	UserRevocationCount uint64 // User.RevocationCount when the session was opened

	// For a lease: how often its list of keys has moved, and the weight of the entries removed since then (rule T2).
	ListGeneration uint64
	RemovedWeight  uint64
}

// SessionResult is the result of an operation on a session.
// If a close or an inspection must be proposed again (rule T3), its Outcome is OutcomeNotApplied.
type SessionResult struct {
	NotFound   bool             // whether the session does not exist
	ID         epaxos.SessionID // the new session, for SessionOpen
	Session    Session          // the session after the operation, if it exists
	Outcome    Outcome          // also for a close or inspection; for a settle, final unless the number is out of range
	Result     []byte           // the result of the settled request, if Outcome is OutcomeApplied
	NotApplied []uint64         // for SessionCheckpoint: numbers below the new floor that were never applied
	Keys       []string         // for SessionInspect: the attached keys in ascending order
	Window     uint64           // for an open, keep-alive or checkpoint: the size of the window; 0 is SessionWindowMin
}

// AppendSessionOp appends [kind, number, ttl, version, holder].
func AppendSessionOp(dst []byte, op *SessionOp) []byte {
	e := newEncoder(dst)
	e.array(5)
	e.uint(uint64(op.Kind))
	e.uint(op.Number)
	e.uint(op.TTLMillis)
	e.uint(op.Version)
	e.text(op.Holder)
	return e.finish()
}

// DecodeSessionOp decodes the output of AppendSessionOp.
func DecodeSessionOp(body []byte) (SessionOp, error) {
	return decode("SessionOp", body, func(d *decoder) SessionOp {
		d.exactFields("array", 5)
		return SessionOp{
			Kind:   SessionOpKind(d.uint("kind", uint64(SessionOpen), uint64(sessionKindLast))),
			Number: d.uint64("number"), TTLMillis: d.uint64("ttl"), Version: d.uint64("version"),
			Holder: d.text("holder", HolderBytesMax),
		}
	})
}

// AppendSession appends [floor, version, ttl, holder, lease, keys, key bytes, user]. UserRevocationCount,
// ListGeneration and RemovedWeight follow, without the zeros at their end.
func AppendSession(dst []byte, s *Session) []byte {
	e := newEncoder(dst)
	e.array(8 + trailingCount(s.UserRevocationCount, s.ListGeneration, s.RemovedWeight))
	e.uint(s.Floor)
	e.uint(s.Version)
	e.uint(s.TTLMillis)
	e.text(s.Holder)
	e.bool(s.IsLease)
	e.uint(s.KeyCount)
	e.uint(s.KeyBytes)
	e.text(s.User)
	e.encodeTrailingNumbers(s.UserRevocationCount, s.ListGeneration, s.RemovedWeight)
	return e.finish()
}

const (
	sessionFields       = 3
	sessionResultFields = 6
)

// DecodeSession decodes the output of AppendSession.
func DecodeSession(body []byte) (Session, error) {
	return decode("Session", body, func(d *decoder) Session {
		extra := d.minFields("session", 8)
		s := Session{
			Floor: d.uint64("floor"), Version: d.uint64("version"), TTLMillis: d.uint64("ttl"),
			Holder: d.text("holder", HolderBytesMax), IsLease: d.bool("lease"),
			KeyCount: d.uint("keys", 0, LeaseKeysMax), KeyBytes: d.uint("key bytes", 0, LeaseBytesMax),
			User: d.decodeUserName("user"),
		}
		d.decodeTrailingNumbers("session", extra, &s.UserRevocationCount, &s.ListGeneration, &s.RemovedWeight)
		return s
	})
}

// encodeSession encodes the part of a session that is visible to clients.
func (e *encoder) encodeSession(s *Session) {
	e.array(sessionFields)
	e.uint(s.Floor)
	e.uint(s.Version)
	e.uint(s.TTLMillis)
}

func (d *decoder) decodeSession() Session {
	d.exactFields("session", sessionFields)
	return Session{Floor: d.uint64("floor"), Version: d.uint64("version"), TTLMillis: d.uint64("ttl")}
}

// AppendSessionResult appends [not found, id or nil, session, outcome, result, [not applied...]]. If there are keys,
// [key...] follows. The number of attached keys is not included. Without an outcome, result may hold the window as a
// varint, because clients of format level 1 refuse further fields.
func AppendSessionResult(dst []byte, r *SessionResult) []byte {
	e := newEncoder(dst)
	e.array(sessionResultFields + min(1, len(r.Keys)))
	e.bool(r.NotFound)
	e.encodeSessionID(&r.ID)
	e.encodeSession(&r.Session)
	e.uint(uint64(r.Outcome))
	if r.Outcome == 0 && r.Window > 0 {
		e.bytes(binary.AppendUvarint(nil, r.Window))
	} else {
		e.bytes(r.Result)
	}
	e.array(len(r.NotApplied))
	for _, n := range r.NotApplied {
		e.uint(n)
	}
	if len(r.Keys) > 0 {
		e.array(len(r.Keys))
		for _, key := range r.Keys {
			e.blob(key)
		}
	}
	return e.finish()
}

// DecodeSessionResult decodes the output of AppendSessionResult.
func DecodeSessionResult(body []byte) (SessionResult, error) {
	return decode("SessionResult", body, func(d *decoder) SessionResult {
		n := d.array("array", 1, sessionResultFields+1)
		r := SessionResult{
			NotFound: d.bool("gone"), ID: d.decodeSessionIDOrNone("id"), Session: d.decodeSession(),
			Outcome: Outcome(d.uint("outcome", 0, uint64(OutcomeUnknown))), Result: d.bytes("result", ClientFrameMax),
		}
		if r.Outcome == 0 && len(r.Result) > 0 {
			window, length := binary.Uvarint(r.Result)
			if length != len(r.Result) || window == 0 {
				d.fail("window", "%d bytes are not a positive varint", len(r.Result))
			}
			r.Window, r.Result = window, nil
		}
		if n := d.array("missing", 1, math.MaxInt); n > 0 {
			r.NotApplied = make([]uint64, 0, n)
			for i := 0; i < n && d.ok(); i++ {
				r.NotApplied = append(r.NotApplied, d.uint64("missing"))
			}
		}
		switch n {
		case sessionResultFields:
		case sessionResultFields + 1:
			r.Keys = d.decodeKeys("keys")
		default:
			d.fail("array", "%d fields, want %d or one more", n, sessionResultFields)
		}
		return r
	})
}

func (d *decoder) decodeKeys(field string) []string {
	n := d.array(field, 1, LeaseKeysMax)
	if n == 0 {
		return nil
	}
	keys := make([]string, 0, n)
	for i := 0; i < n && d.ok(); i++ {
		keys = append(keys, d.text(field, KeyMax))
	}
	return keys
}

// SessionRecord is the record of a request of a session.
type SessionRecord struct {
	Executed bool   // if false, the request was settled and will never be executed
	Checksum uint32 // checksum of the payload, see PayloadChecksum
	Result   []byte
}

// PayloadChecksum returns a checksum that distinguishes requests with the same number.
func PayloadChecksum(payload []byte) uint32 { return crc32.Checksum(payload, castagnoli) }

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// AppendSessionRecord appends [executed, checksum, result].
func AppendSessionRecord(dst []byte, r *SessionRecord) []byte {
	e := newEncoder(dst)
	e.array(3)
	e.bool(r.Executed)
	e.uint(uint64(r.Checksum))
	e.bytes(r.Result)
	return e.finish()
}

// SessionRecordExecuted only decodes whether the request was executed. The beginning of a record is enough.
func SessionRecordExecuted(head []byte) (bool, error) {
	if len(head) < 2 || head[0] != msgpcode.FixedArrayLow|3 {
		return false, errors.New("malformed SessionRecord: want an array of 3 fields")
	}
	return decode("SessionRecord", head[1:2], func(d *decoder) bool { return d.bool("executed") })
}

// DecodeSessionRecord decodes the output of AppendSessionRecord.
func DecodeSessionRecord(body []byte) (SessionRecord, error) {
	return decode("SessionRecord", body, func(d *decoder) SessionRecord {
		d.exactFields("array", 3)
		return SessionRecord{
			Executed: d.bool("executed"), Checksum: uint32(d.uint("sum", 0, math.MaxUint32)),
			Result: d.bytes("result", ClientFrameMax),
		}
	})
}

// SessionsRequest requests a list of sessions or leases from a replica.
type SessionsRequest struct {
	ListLeases bool             // whether to list leases instead of sessions
	After      epaxos.SessionID // the last ID of the previous page; zero for the first page
}

// SessionsPage is the response to a SessionsRequest, sorted by ID.
type SessionsPage struct {
	Sessions []SessionInfo
	More     bool
}

// SessionInfo describes a session, according to the state of the replica.
type SessionInfo struct {
	ID         epaxos.SessionID
	Holder     string // describes the client
	TTLMillis  uint64 // the silence after which the session may expire
	IdleMillis uint64 // milliseconds since the last sign of life that this replica has seen
	KeyCount   uint64 // number of attached keys
}

// SessionsPageMax is the maximum number of sessions in a page.
const SessionsPageMax = 2048

const (
	sessionInfoFields   = 5
	sessionInfoMinBytes = 1 + sessionInfoFields + len(epaxos.SessionID{})
)

// AppendSessionsRequest appends [leases, after or nil].
func AppendSessionsRequest(dst []byte, r *SessionsRequest) []byte {
	e := newEncoder(dst)
	e.array(2)
	e.bool(r.ListLeases)
	e.encodeSessionID(&r.After)
	return e.finish()
}

// DecodeSessionsRequest decodes the output of AppendSessionsRequest.
func DecodeSessionsRequest(body []byte) (SessionsRequest, error) {
	return decode("SessionsRequest", body, func(d *decoder) SessionsRequest {
		d.exactFields("array", 2)
		return SessionsRequest{ListLeases: d.bool("leases"), After: d.decodeSessionIDOrNone("after")}
	})
}

// AppendSessionsPage appends [[[id, holder, ttl, idle, keys]...], more].
func AppendSessionsPage(dst []byte, p *SessionsPage) []byte {
	e := newEncoder(dst)
	e.array(2)
	e.array(len(p.Sessions))
	for i := range p.Sessions {
		s := &p.Sessions[i]
		e.array(sessionInfoFields)
		e.encodeSessionID(&s.ID)
		e.text(s.Holder)
		e.uint(s.TTLMillis)
		e.uint(s.IdleMillis)
		e.uint(s.KeyCount)
	}
	e.bool(p.More)
	return e.finish()
}

// DecodeSessionsPage decodes the output of AppendSessionsPage.
func DecodeSessionsPage(body []byte) (SessionsPage, error) {
	return decode("SessionsPage", body, func(d *decoder) SessionsPage {
		d.exactFields("array", 2)
		var p SessionsPage
		if n := d.array("sessions", sessionInfoMinBytes, SessionsPageMax); n > 0 {
			p.Sessions = make([]SessionInfo, 0, n)
			for i := 0; i < n && d.ok(); i++ {
				d.exactFields("session", sessionInfoFields)
				p.Sessions = append(p.Sessions, SessionInfo{
					ID: d.decodeSessionID("id"), Holder: d.text("holder", HolderBytesMax),
					TTLMillis: d.uint64("ttl"), IdleMillis: d.uint64("silent"), KeyCount: d.uint64("keys"),
				})
			}
		}
		p.More = d.bool("more")
		return p
	})
}
