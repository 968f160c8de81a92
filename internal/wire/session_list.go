package wire

import "github.com/epaxos/epaxos/epaxos"

// SessionsRequest requests a list of sessions or leases from a replica.
type SessionsRequest struct {
	Leases bool             // list leases instead of sessions
	After  epaxos.SessionID // the last ID of the previous page; zero for the first page
}

// SessionsPage is the response to a SessionsRequest, sorted by ID.
type SessionsPage struct {
	Sessions []SessionInfo
	More     bool
}

// SessionInfo describes a session, according to the state of the replica.
type SessionInfo struct {
	ID     epaxos.SessionID
	Holder string // describes the client
	TTL    uint64 // milliseconds
	Idle   uint64 // milliseconds since the last sign of life that this replica has seen
	Keys   uint64 // number of attached keys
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
	e.bool(r.Leases)
	e.sessionID(&r.After)
	return e.finish()
}

// DecodeSessionsRequest decodes the output of AppendSessionsRequest.
func DecodeSessionsRequest(body []byte) (SessionsRequest, error) {
	return decode("SessionsRequest", body, func(d *decoder) SessionsRequest {
		d.exactFields("array", 2)
		return SessionsRequest{Leases: d.bool("leases"), After: d.sessionIDOrNone("after")}
	})
}

// AppendSessionsPage appends [[[id, holder, ttl, silent, keys]...], more].
func AppendSessionsPage(dst []byte, p *SessionsPage) []byte {
	e := newEncoder(dst)
	e.array(2)
	e.array(len(p.Sessions))
	for i := range p.Sessions {
		s := &p.Sessions[i]
		e.array(sessionInfoFields)
		e.sessionID(&s.ID)
		e.text(s.Holder)
		e.uint(s.TTL)
		e.uint(s.Idle)
		e.uint(s.Keys)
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
					ID: d.sessionID("id"), Holder: d.text("holder", HolderMax),
					TTL: d.uint64("ttl"), Idle: d.uint64("silent"), Keys: d.uint64("keys"),
				})
			}
		}
		p.More = d.bool("more")
		return p
	})
}
