package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// SessionsMax and LeasesMax limit the number of sessions and leases. They are counted separately, to ensure that
// clients can still write if leases are never revoked. Since a replica can only count what it has executed, there
// might be a few more in the cluster.
const (
	SessionsMax = 1 << 16
	LeasesMax   = 1 << 16
)

var (
	// ErrSessions means that the cluster has the maximum number of sessions.
	ErrSessions = errors.New("too many sessions are open; close some, or wait until silent ones expire")
	// ErrLeases means that the cluster has the maximum number of leases.
	ErrLeases = errors.New("there are too many leases; \"epaxos lease list\" shows their owners, and \"epaxos lease " +
		"revoke\" ends them")
)

const (
	// sessionInterval is the interval at which we look for silent sessions. If one is about to end, we look again after
	// sessionIntervalMin.
	sessionInterval    = time.Second
	sessionIntervalMin = 100 * time.Millisecond
	// strandedTTL is how long a session of an earlier history will exist after a start. It cannot be kept alive by a
	// client (rule O8).
	strandedTTL = time.Second
	// revokedTTL limits the TTL of a session whose user has lost a right (rule U13). It is the default TTL of locks, so
	// their holders stop before anybody else can take them (rule T6).
	revokedTTL = 10 * time.Second
	// againAfter is the time after which the end of a session should be proposed again, because the first proposal might
	// have been lost.
	againAfter = 5 * time.Second
	// endingMax limits the sessions of one user whose end we have proposed. If thousands expire at once, they must
	// neither fill the queue nor delay the end of other users' leases.
	endingMax = 256
	// keysHalf and keysStale determine when the list of keys that are attached to a lease should be cleaned up. It must
	// be half full and contain at least keysStale keys that are no longer attached.
	keysHalf  = wire.LeaseKeysMax / 2
	keysStale = wire.LeaseKeysMax / 16
)

// sessions keeps track of when each session was last active on this replica. If a client has been silent for too
// long, the end of the session is proposed, including the last known version of the session. Clocks only determine
// when this is proposed. Whether the session ends depends on the order of the commands alone (section O of
// docs/protocol.md).
type sessions struct {
	state   *state.State
	machine execution.StateMachine
	history epaxos.History // of the epoch
	voters  int            // in the epoch

	recordBytes int            // see RecordBytes
	recorded    map[string]int // bytes of records by user

	open     map[epaxos.SessionID]*patience
	sessions *share.Pool // those of open that are not leases
	leases   *share.Pool
	looked   time.Duration      // when we last looked for silent sessions; 0 after a start
	ending   bool               // we found one that is about to end
	crowded  []epaxos.SessionID // leases whose lists of keys we should examine
}

// patience contains the time when a session was last active, using the clock of this replica.
type patience struct {
	user    string
	lease   bool
	ttl     time.Duration
	version uint64
	heard   time.Duration
	next    time.Duration // we do not propose to end the session again before this time

	recorded int // bytes of its records
	attached int // keys that we have attached since we last examined the list
}

// propose proposes an operation on a session. It returns false if the replica is overloaded.
type propose func(id epaxos.SessionID, op wire.SessionOp) bool

// load reads all sessions from the store. Their timeouts will start again with the next tick (rule T6).
func (s *sessions) load(store storage.Store) error {
	s.open, s.looked = map[epaxos.SessionID]*patience{}, 0
	s.sessions, s.leases = share.NewPool(SessionsMax), share.NewPool(LeasesMax)
	from, to := []byte{byte(epaxos.SpaceSession)}, []byte{byte(epaxos.SpaceSession) + 1}
	s.recorded = map[string]int{}
	var last *patience // its records follow its own key
	return store.ScanHeads(from, to, func(key, _ []byte, size int, _ func() ([]byte, error)) error {
		if id, is := epaxos.ParseSessionKey(string(key[1:])); is {
			err := s.update(0, id, wire.SessionOpen)
			last = s.open[id]
			return err
		}
		s.addRecords(last, size)
		return nil
	})
}

// admit returns an error if an operation on a session should not be proposed.
func (s *sessions) admit(u *wire.User, request *epaxos.Request) error {
	op, err := wire.DecodeSessionOp(request.Payload)
	switch {
	case err != nil:
		return fmt.Errorf("operation on session %v: %w", request.Session, err)
	case op.Kind == wire.SessionOpen:
		return checkShare(s.sessions, u, ErrSessions)
	case op.Kind == wire.SessionGrant:
		return checkShare(s.leases, u, ErrLeases)
	default:
		return nil
	}
}

// executed updates the sessions that the requests of a command use. If this replica proposed the command, the keys
// that it attaches to leases are counted as well. The results are nil if the command only reads.
func (s *sessions) executed(now time.Duration, command *epaxos.Command, results []state.Result, led bool) error {
	if results == nil {
		return nil
	}
	for i := range command.Requests {
		request, verdict := &command.Requests[i], results[i].Status
		s.addRecords(s.open[request.Session], results[i].RecordedBytes)
		switch {
		case request.Session.IsZero() || verdict == state.Deferred:
		case verdict == state.Forbidden || verdict == state.SessionGone: // see rule U6
		case request.Number == 0:
			op, _ := wire.DecodeSessionOp(request.Payload)
			if err := s.update(now, request.Session, op.Kind); err != nil {
				return err
			}
		default:
			if p := s.open[request.Session]; p != nil {
				s.renew(now, p)
			}
		}
	}
	if led {
		s.countAttached(command.Footprint)
	}
	return nil
}

// update updates a session after an operation on it was executed.
func (s *sessions) update(now time.Duration, id epaxos.SessionID, kind wire.SessionKind) error {
	session, found, err := s.state.Session(id)
	if err != nil {
		return err
	}
	p, known := s.open[id]
	switch {
	case !found && known:
		s.count(p, -1)
		s.addRecords(p, -p.recorded)
		delete(s.open, id)
		return nil
	case !found:
		return nil
	case !known:
		p = &patience{user: session.User, lease: session.Lease}
		s.count(p, 1)
		s.open[id] = p
	}
	p.ttl = time.Duration(min(session.TTL, wire.LeaseTTLMax)) * time.Millisecond
	if !id.Of(s.history) {
		p.ttl = min(p.ttl, strandedTTL)
	}
	usable, err := s.state.SessionUsable(id, &session)
	if err != nil {
		return err
	}
	if !usable {
		p.ttl = min(p.ttl, revokedTTL)
	}
	p.version = session.Version
	switch {
	case kind == wire.SessionExpire && known:
		p.next = min(p.next, now) // we proposed to end it too early, or without one of its keys
	case kind == wire.SessionInspect && known: // anyone can inspect a session, so this is not a sign of life
	case !usable && known:
	default:
		s.renew(now, p)
	}
	return nil
}

// revoke lets all sessions of a user expire soon (rule U13).
func (s *sessions) revoke(user string) {
	//lint:ordered each for itself
	for _, p := range s.open {
		if p.user == user {
			p.ttl = min(p.ttl, revokedTTL)
		}
	}
}

func (s *sessions) count(p *patience, more int) {
	if p.lease {
		s.leases.Add(p.user, more)
	} else {
		s.sessions.Add(p.user, more)
	}
}

// renew postpones the end of a session.
func (s *sessions) renew(now time.Duration, p *patience) {
	p.heard, p.next = now, now
}

// expire proposes to end the sessions that have been silent for too long. Replicas do this in the order of their
// rank, so that usually only one of them has to.
func (s *sessions) expire(now time.Duration, rank int, propose propose) {
	if since := now - s.looked; s.looked > 0 && (since < sessionIntervalMin || since < sessionInterval && !s.ending) {
		return
	}
	if s.looked == 0 {
		//lint:ordered each for itself
		for _, p := range s.open {
			s.renew(now, p)
		}
	}
	s.looked, s.ending = now, false
	var silent []epaxos.SessionID
	proposed := map[string]int{}
	//lint:ordered they are sorted below
	for id, p := range s.open {
		if p.next > now {
			proposed[p.user]++
		}
		ends := max(p.next, p.heard+p.ttl+time.Duration(rank)*min(p.ttl/4, takeOverAfter))
		if now > ends {
			silent = append(silent, id)
		} else if ends-now < 2*sessionInterval {
			s.ending = true
		}
	}
	slices.SortFunc(silent, epaxos.SessionID.Compare)
	for _, id := range silent {
		p := s.open[id]
		if proposed[p.user]++; proposed[p.user] > endingMax {
			s.ending = true
			continue
		}
		if !propose(id, wire.SessionOp{Kind: wire.SessionExpire, Version: p.version}) {
			return // we try again in the next interval
		}
		p.next = now + max(p.ttl/4*time.Duration(s.voters), againAfter)
	}
}

// countAttached counts the keys that a command of this replica attaches to leases.
func (s *sessions) countAttached(footprint epaxos.Footprint) {
	for i := range footprint {
		a := &footprint[i]
		if a.Space != epaxos.SpaceSession || a.Mode != epaxos.Write {
			continue
		}
		id, _ := epaxos.ParseSessionKey(a.Key) // zero for the record of a request
		p := s.open[id]
		if p == nil {
			continue
		}
		if p.attached++; p.attached >= keysStale {
			p.attached = 0
			s.crowded = append(s.crowded, id)
		}
	}
}

// cleanUp removes keys that are no longer attached from the lists of the leases in crowded. Otherwise, a lease would
// become full if its keys are created and deleted all the time.
func (s *sessions) cleanUp(propose propose) error {
	crowded := s.crowded
	s.crowded = crowded[:0]
	for _, id := range crowded {
		session, _, err := s.state.Session(id)
		if err != nil {
			return err
		}
		if session.Keys < keysHalf && session.KeyBytes < wire.LeaseBytesMax/2 {
			continue
		}
		detached, err := s.state.CountDetached(s.machine, id)
		if err != nil {
			return err
		}
		if detached >= keysStale {
			propose(id, wire.SessionOp{Kind: wire.SessionInspect}) // if this fails, the next puts trigger it again
		}
	}
	return nil
}

// page returns a page of the sessions or leases. It is small enough to be created within one turn.
func (s *sessions) page(now time.Duration, r *wire.SessionsRequest) (page wire.SessionsPage, err error) {
	next := make([]epaxos.SessionID, 0, wire.SessionsPageMax+1)
	//lint:ordered the lowest are kept, in their order
	for id, p := range s.open {
		if p.lease != r.Leases || id.Compare(r.After) <= 0 {
			continue
		}
		at, _ := slices.BinarySearchFunc(next, id, epaxos.SessionID.Compare)
		if len(next) == cap(next) {
			if at == len(next) {
				continue
			}
			next = next[:len(next)-1]
		}
		next = slices.Insert(next, at, id)
	}
	if page.More = len(next) > wire.SessionsPageMax; page.More {
		next = next[:wire.SessionsPageMax]
	}
	for _, id := range next {
		session, _, err := s.state.Session(id)
		if err != nil {
			return page, err
		}
		silent := now - s.open[id].heard
		page.Sessions = append(page.Sessions, wire.SessionInfo{
			ID: id, Holder: session.Holder, TTL: session.TTL, Keys: session.Keys,
			Silent: uint64(silent.Milliseconds()),
		})
	}
	return page, nil
}
