package consul

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/strictjson"
)

const (
	lockDelayDefault = 15 * time.Second
	// lockDelayMin is the shortest delay that we enforce. Clients turn the delay off by asking for 1 ms.
	lockDelayMin = 10 * time.Millisecond

	nodeCheckName = "serfHealth"
)

var errInvalidSession = errors.New("invalid session")

// session is a session in JSON. Its ID is that of a lease.
type session struct {
	ID            string
	Name          string
	Node          string
	LockDelay     lockDelay
	Behavior      string
	TTL           string
	NodeChecks    []string
	ServiceChecks []struct{} // we support none
	CreateIndex   uint64
	ModifyIndex   uint64
}

// storedSession is the value of the keys that describe a session. They are attached to the lease of the session.
type storedSession struct {
	session
	// DelayLease ends one lock delay after the session. The delay markers are attached to it.
	DelayLease clients.LeaseID `json:",omitzero"`
}

// lockDelay is a duration. In a request it is a string, a number of seconds below 1000, or a number of nanoseconds.
type lockDelay time.Duration

// UnmarshalJSON implements json.Unmarshaler.
func (d *lockDelay) UnmarshalJSON(data []byte) error {
	var text string
	if string(data) != "null" && json.Unmarshal(data, &text) == nil {
		parsed, err := time.ParseDuration(text)
		*d = lockDelay(parsed.Truncate(time.Microsecond)) // a stored value below 1000 ns would be read back as seconds
		return err
	}
	if json.Unmarshal(data, (*int64)(d)) != nil {
		return errors.New(`must be a duration such as "15s", or a whole number`)
	}
	if 0 < *d && *d < 1000 {
		*d *= lockDelay(time.Second)
	}
	return nil
}

func formatSessionID(id clients.LeaseID) string {
	return fmt.Sprintf("%x-%x-%x-%x-%x", id[:4], id[4:6], id[6:8], id[8:10], id[10:])
}

// parseSessionID converts a session ID of Consul to the ID of its lease. It returns zero for a malformed ID, which
// matches no session.
func parseSessionID(text string) clients.LeaseID {
	id, _ := clients.ParseLeaseID(strings.ReplaceAll(text, "-", ""))
	return id
}

func (r *request) sessionPrefix() string { return reservedPrefix + r.user.Name + "/" }

// The description of a session is stored twice, so that the list for a node does not read the sessions of others. Both
// keys end with the ID.
func (r *request) sessionIDPrefix() string { return r.sessionPrefix() + "id/" }

func (r *request) sessionNodePrefix(node string) string {
	return r.sessionPrefix() + "node/" + url.PathEscape(node) + "/"
}

func (r *request) sessionKey(id clients.LeaseID) string { return r.sessionIDPrefix() + id.String() }

// explainMissingRights adds which rights are missing if an access to the description of a session was denied.
func (r *request) explainMissingRights(err error) error {
	if errors.Is(err, clients.ErrForbidden) {
		return fmt.Errorf("to use sessions, user %q needs --write %s: %w", r.user.Name, r.sessionPrefix(), err)
	}
	return err
}

// storedSessionOf decodes the description of a session. It returns nil if there is none. The user can write these keys
// without an agent, so the value may be anything.
func storedSessionOf(value []byte, version uint64) *storedSession {
	var s storedSession
	if len(value) > storedSessionBytesMax || json.Unmarshal(value, &s) != nil {
		return nil
	}
	s.CreateIndex, s.ModifyIndex = version, version
	return &s
}

// sessionBytes estimates the size of a stored session in a reply. Indentation adds a line for each comma.
func sessionBytes(value []byte) int {
	const lineBytes = 16
	return escapedBytes(string(value)) + lineBytes*bytes.Count(value, []byte(","))
}

// findSession reads the description of one of the user's sessions. It returns nil if the session does not exist.
func (r *request) findSession(client *clients.Client, id clients.LeaseID) (*storedSession, error) {
	result, err := client.Get(r.ctx, r.sessionKey(id))
	// We only reserve what exceeds sessionBytesMax, which takes a name with many escape sequences. So a user who has run
	// out of memory can still read an ordinary session, and keeps its locks.
	excess := max(sessionBytes(result.Value)-sessionBytesMax, 0)
	if err = cmp.Or(err, r.reserveMemory(bufferCopies*excess)); err != nil {
		return nil, err
	}
	return storedSessionOf(result.Value, result.Version), nil
}

// parseSession decodes the request for a new session.
func (r *request) parseSession() (s session, ttl time.Duration, err error) {
	wanted := struct {
		session
		scope
		Checks        []string
		ServiceChecks []any
	}{LockDelay: lockDelay(lockDelayDefault)}
	if len(r.body) > sessionBytesMax {
		return s, 0, errorf(http.StatusRequestEntityTooLarge, "Session too large, max size: %d bytes", sessionBytesMax)
	}
	if err := strictjson.UnmarshalV1(r.body, &wanted, sessionBytesMax); err != nil && len(r.body) > 0 {
		return s, 0, errorf(http.StatusBadRequest, "Request decode failed: %v", err)
	}
	s = wanted.session
	s.Node, s.Behavior = cmp.Or(s.Node, r.options.Node), cmp.Or(s.Behavior, "release")
	unknown := func(check string) bool { return check != nodeCheckName }
	switch ttl, err = time.ParseDuration(cmp.Or(s.TTL, "0s")); {
	case err != nil || ttl != 0 && (ttl < sessionTTLMin || ttl > clients.LeaseTTLMax):
		err = errorf(http.StatusInternalServerError,
			"Invalid Session TTL '%s', must be between [%v=%v]", s.TTL, sessionTTLMin, clients.LeaseTTLMax)
	case s.Behavior != "release" && s.Behavior != "delete":
		err = errorf(http.StatusInternalServerError, "Invalid Behavior setting '%s'", s.Behavior)
	case s.LockDelay < 0 || s.LockDelay > lockDelay(lockDelayMax):
		err = errorf(http.StatusBadRequest, "Invalid LockDelay %v, must be between 0s and %v", time.Duration(s.LockDelay),
			lockDelayMax)
	case s.ID != "":
		err = errorf(http.StatusBadRequest, "Invalid ID: the agent chooses it, so omit it")
	case wanted.check() != nil:
		err = wanted.check()
	case len(wanted.ServiceChecks) > 0 || slices.ContainsFunc(append(wanted.Checks, s.NodeChecks...), unknown):
		err = errorf(http.StatusNotImplemented, "Health checks are not supported: use a session with a TTL")
	case ttl == 0 && (wanted.Checks != nil || s.NodeChecks != nil) && len(wanted.Checks)+len(s.NodeChecks) == 0:
		err = errorf(http.StatusNotImplemented, "Sessions that never end are not supported: set a TTL, or the check %s",
			nodeCheckName)
	case ttl == 0 && s.Node != r.options.Node:
		err = errorf(http.StatusNotImplemented, "Node %q cannot check the health of node %.128q: set a TTL, or start the "+
			"agent with --consul-node", r.options.Node, s.Node)
	}
	s.NodeChecks = []string{}
	if ttl == 0 {
		s.NodeChecks = []string{nodeCheckName}
	}
	return s, ttl, err
}

func (r *request) createSession(client *clients.Client, _ string) (err error) {
	wanted, ttl, err := r.parseSession()
	if err != nil {
		return err
	}
	s, delay := storedSession{session: wanted}, time.Duration(wanted.LockDelay)
	leaseTTL := cmp.Or(max(ttl, min(2*ttl, clients.LeaseTTLMax-delay)), nodeSessionLeaseTTL) // Consul also doubles the TTL
	var leases []*clients.Lease
	defer func() {
		for _, l := range leases {
			if err != nil {
				_ = l.Revoke(r.ctx) // if this fails, the lease expires
			} else {
				l.Close() // the program or startRenewingSession renews it from now on
			}
		}
	}()
	lease, err := client.GrantLease(r.ctx, leaseTTL)
	if err != nil {
		return err
	}
	s.ID, leases = formatSessionID(lease.ID()), append(leases, lease)
	if delay >= lockDelayMin {
		delayLease, err := client.GrantLease(r.ctx, min(leaseTTL+delay, clients.LeaseTTLMax))
		if err != nil {
			return err
		}
		s.DelayLease, leases = delayLease.ID(), append(leases, delayLease)
	}
	if err := r.storeSession(client, lease.ID(), &s); err != nil {
		return err
	}
	if ttl == 0 && !r.startRenewingSession(r.user, lease.ID(), s.DelayLease, renewInterval) {
		return errOutOfMemory
	}
	return r.reply(struct{ ID string }{s.ID})
}

func (r *request) storeSession(client *clients.Client, id clients.LeaseID, s *storedSession) error {
	value, err := json.Marshal(s)
	if err != nil {
		return err
	}
	_, err = client.Txn(r.ctx).Then(
		clients.OpPut(r.sessionKey(id), value, clients.WithLease(id)),
		clients.OpPut(r.sessionNodePrefix(s.Node)+id.String(), value, clients.WithLease(id)),
	).Commit()
	return err
}

// withPriorityClient runs a change of a session with the user's priority client, so that a flood of other requests
// cannot make the user lose a lock.
func withPriorityClient(serve func(*request, *clients.Client, string) error) func(*request, string) error {
	return func(r *request, id string) error {
		err := serve(r, r.user.PriorityClient, id)
		if errors.Is(err, clients.ErrOutcomeUnknown) {
			return errorf(http.StatusInternalServerError, "The request may or may not take effect, please repeat it: %v", err)
		}
		return r.explainMissingRights(err)
	}
}

func (r *request) renewSession(client *clients.Client, text string) error {
	id := parseSessionID(text)
	s, err := r.findSession(client, id)
	if s != nil {
		err = renewLeases(r.ctx, client, id, s.DelayLease)
	}
	switch {
	case s == nil && err == nil, errors.Is(err, clients.ErrLeaseGone):
		return errorf(http.StatusNotFound, "Session id '%s' not found", text)
	case err != nil:
		return err
	}
	return r.reply([]session{s.session})
}

// renewLeases renews the lease of a session, and then that of its lock delay, which may be zero.
func renewLeases(ctx context.Context, client *clients.Client, id, delayLease clients.LeaseID) error {
	if _, err := client.KeepAliveOnce(ctx, id); err != nil || delayLease.IsZero() {
		return err
	}
	if _, err := client.KeepAliveOnce(ctx, delayLease); !errors.Is(err, clients.ErrLeaseGone) {
		return err
	}
	return nil
}

func (r *request) destroySession(client *clients.Client, text string) error {
	id := parseSessionID(text)
	if id.IsZero() {
		return errorf(http.StatusBadRequest, "Missing session: %q is not an ID", text)
	}
	r.ctx = context.WithoutCancel(r.ctx) // the program may exit without waiting for the response
	s, err := r.findSession(client, id)
	if s != nil {
		err = client.RevokeLease(r.ctx, id)
	}
	if err != nil {
		return err
	}
	if s != nil && !s.DelayLease.IsZero() {
		_ = r.startLockDelay(client, id, s) // if this fails, the delay lasts as long as if the session had expired
	}
	return r.reply(true)
}

// startLockDelay lets the delay markers of a session expire one lock delay from now.
func (r *request) startLockDelay(client *clients.Client, id clients.LeaseID, s *storedSession) error {
	ttl := clients.WithTTL(time.Duration(s.LockDelay))
	info, err := client.LeaseInfo(r.ctx, s.DelayLease)
	if err != nil {
		return err
	}
	if err := r.reserveMemory(max(len(info.Keys)-1, 0) * goroutineBytes); err != nil {
		return err
	}
	errs := make(chan error, len(info.Keys))
	for _, marker := range info.Keys {
		go func() {
			_, err := client.CompareAndSet(r.ctx, marker, id[:], id[:], ttl)
			errs <- err
		}()
	}
	for range info.Keys {
		err = cmp.Or(err, <-errs)
	}
	if err != nil {
		return err
	}
	return client.RevokeLease(r.ctx, s.DelayLease)
}

func (r *request) sessionInfo(text string) error {
	return r.serveSessions(clients.SingleKey(r.sessionKey(parseSessionID(text))))
}

func (r *request) listSessions(string) error {
	return r.serveSessions(clients.Prefix(r.sessionIDPrefix()))
}

func (r *request) listNodeSessions(node string) error {
	if node == "" {
		return errorf(http.StatusBadRequest, "Missing node name")
	}
	return r.serveSessions(clients.Prefix(r.sessionNodePrefix(node)))
}

func (r *request) serveSessions(span clients.Span) error {
	return r.explainMissingRights(r.serveQuery(query{kind: querySessions, span: span}))
}
