// Package sessions tracks the sessions and leases of a cluster on one replica. It limits their number and their
// recorded results, and proposes to end those that are silent. The sessions themselves are in the applied state.
package sessions

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// DefaultCountMax is the default limit for the number of sessions, and for that of leases. They are counted separately,
// so that clients can still write if leases are never revoked. Since a replica can only count what it has executed,
// there may be a few more in the cluster.
const DefaultCountMax = 1 << 16

// BytesPerSession is the approximate memory for a session or a lease.
const BytesPerSession = 512

var (
	// ErrTooMany means that the cluster has the maximum number of sessions.
	ErrTooMany = wire.RefuseForNow(wire.CodeOverloaded,
		"too many sessions are open; close some, or wait until silent ones expire")
	// ErrTooManyLeases means that the cluster has the maximum number of leases.
	ErrTooManyLeases = wire.RefuseForNow(wire.CodeOverloaded,
		"there are too many leases; \"epaxos lease list\" shows their owners, and "+
			"\"epaxos lease revoke\" ends them")
)

const (
	// scanInterval is the interval at which we look for silent sessions. If one is about to end, we look again after
	// scanIntervalMin.
	scanInterval    = time.Second
	scanIntervalMin = 100 * time.Millisecond
	// otherLineageTTL is how long a session of an earlier lineage exists after a start. It cannot be kept alive by a
	// client (rule O8).
	otherLineageTTL = time.Second
	// revokedTTLMax limits the TTL of a session whose user has lost a right (rule U13). It equals the default TTL of
	// locks. So the holder of such a lock, which can no longer renew its lease, has stopped by the time the lease ends and
	// somebody else can take the lock (rule T6).
	revokedTTLMax = 10 * time.Second
	// expiryRetryDelay is the time after which the end of a session is proposed again, because the first proposal may have
	// been lost.
	expiryRetryDelay = 5 * time.Second
	// takeoverDelayMax limits the delay per rank before a voter proposes to end a session.
	takeoverDelayMax = time.Second
)

// Tracker keeps track of when each session was last active on this replica. If a client has been silent for too
// long, the end of the session is proposed, including the last known version of the session. Clocks only determine
// when this is proposed. Whether the session ends depends on the order of the commands alone (section O of
// docs/internals/protocol).
type Tracker struct {
	state      *state.State
	machine    *state.Machine
	lineageID  epaxos.LineageID // the lineage of the current epoch
	voterCount int              // number of voters in the current epoch

	countMax       int            // limit for the number of sessions, and for that of leases
	recordBytesMax int            // limit for the recorded results of one user
	recordedBytes  map[string]int // bytes of records by user
	listBytes      map[string]int // bytes in the lists of leases by user
	keyedBytes     map[string]int // bytes in the records of idempotency keys by user

	openSessions map[epaxos.SessionID]*sessionTimer
	sessionPool  *share.Pool // counts the open sessions that are not leases
	leasePool    *share.Pool
	// The small sessions have their own queue and limit, so that a lock does not wait for large leases.
	smallQueue, largeQueue expiryQueue
	ownRank                int           // of this replica at the last scan
	scannedAt              time.Duration // when we last looked for silent sessions; 0 after a start
	isExpiryNear           bool          // whether the last scan found a session that is about to end
	cleanUps               cleanUps
	sweeper                sweeper
}

// sessionTimer contains the time when a session was last active, using the clock of this replica.
type sessionTimer struct {
	id       epaxos.SessionID
	user     string
	isLease  bool
	ttl      time.Duration
	version  uint64
	activeAt time.Duration
	retryAt  time.Duration // we do not propose to end the session again before this time

	// These are set by schedule.
	endsAt     time.Duration // after this time, we propose to end the session
	queue      *expiryQueue  // nil when the session has ended
	queueIndex int           // in queue

	proposedAt time.Duration // when we last proposed to end the session
	expiryLoad int           // an estimate, because keys and records may have changed since; see loadOfEnding

	recordedBytes      int // bytes of its records
	listBytes          int // bytes in its list of keys
	newlyAttachedCount int // keys that we have attached since we last examined the list
}

// ProposeFunc proposes an operation on a session. It returns false if the replica is overloaded.
type ProposeFunc func(id epaxos.SessionID, op wire.SessionOp) bool

// NewTracker returns a tracker that limits sessions and leases to count each, and the recorded results of each user to
// recordBytes. Zero stands for DefaultCountMax, RecordedResultBytesMax and KeyLifetime. The caller must call SetState,
// BeginEpoch and Load before any other method.
func NewTracker(machine *state.Machine, count, recordBytes int, keyLifetime time.Duration) *Tracker {
	return &Tracker{
		machine:        machine,
		countMax:       cmp.Or(count, DefaultCountMax),
		recordBytesMax: cmp.Or(recordBytes, RecordedResultBytesMax),
		sweeper:        sweeper{keyLifetime: cmp.Or(keyLifetime, KeyLifetime)},
	}
}

// SetState sets the applied state that contains the sessions.
func (t *Tracker) SetState(applied *state.State) { t.state = applied }

// BeginEpoch sets the lineage and the number of voters of a new epoch.
func (t *Tracker) BeginEpoch(lineage epaxos.LineageID, voters int) {
	t.lineageID, t.voterCount = lineage, voters
}

// Counts returns the number of open sessions, not including leases, and the number of leases.
func (t *Tracker) Counts() (sessions, leases int) {
	return t.sessionPool.TotalUsed(), t.leasePool.TotalUsed()
}

// Quiet reports whether no session is about to end, and no clean-up or sweep waits, so that ticks may be less frequent.
func (t *Tracker) Quiet() bool {
	return !t.isExpiryNear && len(t.cleanUps.queue) == 0 && !t.sweeper.isInRound
}

// Load reads all sessions from the store. Their timeouts start again with the next tick (rule T6).
func (t *Tracker) Load(store storage.Store) error {
	t.openSessions, t.scannedAt = map[epaxos.SessionID]*sessionTimer{}, 0
	t.smallQueue = expiryQueue{}
	t.largeQueue = expiryQueue{}
	t.listBytes = map[string]int{}
	t.sessionPool, t.leasePool = share.NewPool(t.countMax), share.NewPool(t.countMax)
	from, to := []byte{byte(epaxos.SpaceSession)}, []byte{byte(epaxos.SpaceSession) + 1}
	t.recordedBytes = map[string]int{}
	t.keyedBytes = map[string]int{}
	t.cleanUps = cleanUps{}
	var last *sessionTimer // the records of a session follow its key
	_, err := store.Scan(storage.Scan{From: from, To: to}, func(e storage.Entry) error {
		key, size := e.Key, e.Size
		if id, ok := epaxos.ParseSessionKey(string(key[1:])); ok {
			err := t.updateSession(0, id, wire.SessionOpen)
			last = t.openSessions[id]
			return err
		}
		if user, bytes, ok := state.KeyedRecordOwner(string(key[1:]), size); ok {
			t.addKeyedBytes(user, bytes)
		}
		t.addRecordedBytes(last, state.RecordedBytes(key[1:], size))
		return nil
	})
	return err
}

// Admit returns an error if an operation on a session is malformed, or exceeds the user's share of sessions or leases.
func (t *Tracker) Admit(u *wire.User, request *epaxos.Request) error {
	op, err := wire.DecodeSessionOp(request.Payload)
	switch {
	case err != nil:
		return fmt.Errorf("operation on session %v: %w", request.Session, err)
	case op.Kind == wire.SessionOpen:
		return t.sessionPool.CheckRoom(u.Name, u.Admin, ErrTooMany)
	case op.Kind == wire.SessionGrantLease:
		return t.leasePool.CheckRoom(u.Name, u.Admin, ErrTooManyLeases)
	default:
		return nil
	}
}

// NoteExecuted updates the sessions that the requests of a command use. If this replica proposed the command, the keys
// that it attaches to leases are counted as well. The results are nil if the command only reads.
func (t *Tracker) NoteExecuted(
	now time.Duration, command *epaxos.Command, results []state.Result, led bool,
) error {
	if results == nil {
		return nil
	}
	for i := range command.Requests {
		request, status := &command.Requests[i], results[i].Status
		if state.IsKeyed(request) {
			t.addKeyedBytes(request.User, results[i].RecordedBytes)
			continue
		}
		t.addRecordedBytes(t.openSessions[request.Session], results[i].RecordedBytes)
		if led && request.User == "" && request.Number == 0 && !request.Session.IsZero() {
			t.cleanUps.noteExecuted(request.Session)
		}
		switch {
		case request.Session.IsZero() || status == state.Deferred:
		case status == state.Forbidden || status == state.SessionGone || status == state.ForeignSession:
			// Such a request does not renew the session (rule U6).
		case request.Number == 0:
			op, _ := wire.DecodeSessionOp(request.Payload)
			if err := t.updateSession(now, request.Session, op.Kind); err != nil {
				return err
			}
		default:
			if timer := t.openSessions[request.Session]; timer != nil {
				t.renew(now, timer)
			}
		}
	}
	if led {
		t.countAttached(command.Footprint)
	}
	return t.measureLists(command.Footprint)
}

// updateSession creates, renews or deletes the timer of a session according to the applied state, after an operation of
// the given kind.
func (t *Tracker) updateSession(now time.Duration, id epaxos.SessionID, kind wire.SessionOpKind) error {
	session, found, err := t.state.Session(id)
	if err != nil {
		return err
	}
	timer, known := t.openSessions[id]
	switch {
	case !found && known:
		t.addToPool(timer, -1)
		t.addRecordedBytes(timer, -timer.recordedBytes)
		t.setListBytes(timer, &wire.Session{})
		delete(t.openSessions, id)
		timer.unschedule()
		return nil
	case !found:
		return nil
	case !known:
		timer = &sessionTimer{id: id, user: session.User, isLease: session.IsLease}
		t.addToPool(timer, 1)
		t.openSessions[id] = timer
	}
	timer.ttl = time.Duration(min(session.TTLMillis, wire.LeaseTTLMillisMax)) * time.Millisecond
	if !id.InLineage(t.lineageID) {
		timer.ttl = min(timer.ttl, otherLineageTTL)
	}
	usable, err := t.state.SessionUsable(id, &session)
	if err != nil {
		return err
	}
	if !usable {
		timer.ttl = min(timer.ttl, revokedTTLMax)
	}
	timer.version = session.Version
	t.setListBytes(timer, &session)
	switch {
	case kind == wire.SessionExpire && known:
		// The expiry had no effect (too early, or a key was missing), so allow a retry.
		timer.retryAt = min(timer.retryAt, now)
	case kind == wire.SessionInspect && known: // anyone can inspect a session, so this is not a sign of life
	case !usable && known:
	default:
		timer.expiryLoad = loadOfEnding(&session, 0)
		t.renew(now, timer)
		return nil
	}
	t.schedule(timer)
	return nil
}

// ExpireUserSessionsSoon lets all sessions of a user expire soon (rule U13).
func (t *Tracker) ExpireUserSessionsSoon(user string) {
	//lint:ordered each entry is handled independently
	for _, timer := range t.openSessions {
		if timer.user == user {
			timer.ttl = min(timer.ttl, revokedTTLMax)
			t.schedule(timer)
		}
	}
}

func (t *Tracker) addToPool(timer *sessionTimer, more int) {
	if timer.isLease {
		t.leasePool.Add(timer.user, more)
	} else {
		t.sessionPool.Add(timer.user, more)
	}
}

// renew postpones the end of a session.
func (t *Tracker) renew(now time.Duration, timer *sessionTimer) {
	timer.activeAt, timer.retryAt = now, now
	t.schedule(timer)
}

// Page returns a page of the sessions or leases. It is small enough to be created within one turn.
func (t *Tracker) Page(now time.Duration, r *wire.SessionsRequest) (page wire.SessionsPage, err error) {
	next := make([]epaxos.SessionID, 0, wire.SessionsPageMax+1)
	//lint:ordered the lowest are kept, in their order
	for id, timer := range t.openSessions {
		if timer.isLease != r.ListLeases || id.Compare(r.After) <= 0 {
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
	page.More = len(next) > wire.SessionsPageMax
	if page.More {
		next = next[:wire.SessionsPageMax]
	}
	for _, id := range next {
		session, _, err := t.state.Session(id)
		if err != nil {
			return page, err
		}
		silent := now - t.openSessions[id].activeAt
		page.Sessions = append(page.Sessions, wire.SessionInfo{
			ID: id, Holder: session.Holder, TTLMillis: session.TTLMillis, KeyCount: session.KeyCount,
			IdleMillis: uint64(silent.Milliseconds()),
		})
	}
	return page, nil
}
