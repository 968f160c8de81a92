package sessions

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

// A user can let 100,000 sessions end at once, and only a few hundred are proposed at a time.
func TestScanOnlyVisitsTheSessionsThatItEnds(t *testing.T) {
	const count, perScan = 20_000, expiryLoadMax / expiryLoadMin
	tracker := &Tracker{state: state.New(memstore.New(memstore.Options{})), openSessions: map[epaxos.SessionID]*sessionTimer{}, scannedAt: 1}
	var want []epaxos.SessionID
	for i := range count {
		timer := &sessionTimer{user: "user", ttl: time.Duration(i), expiryLoad: expiryLoadMin}
		binary.BigEndian.PutUint32(timer.id[:], uint32(count-i))
		tracker.renew(0, timer)
		tracker.openSessions[timer.id] = nil // so that a visit panics
		if i < 2*perScan {
			tracker.openSessions[timer.id], want = timer, append(want, timer.id)
		}
	}
	scanAt := func(now time.Duration) (proposed []epaxos.SessionID) {
		require.NotPanics(t, func() {
			require.NoError(t, tracker.ProposeExpiry(now, 0, func(id epaxos.SessionID, _ wire.SessionOp) bool {
				proposed = append(proposed, id)
				return true
			}))
		}, "violation of boundedness")
		return proposed
	}
	require.Equal(t, want[:perScan], scanAt(2*time.Second))
	require.Empty(t, scanAt(3*time.Second), "violation of boundedness: the first ones are still in flight")
	for _, id := range want[:perScan] {
		tracker.openSessions[id].unschedule()
	}
	require.Equal(t, want[perScan:], scanAt(4*time.Second))
}

// trackerTest is a tracker whose sessions the test writes to the state.
type trackerTest struct {
	*Tracker
	t *testing.T
}

func newTrackerTest(t *testing.T) trackerTest {
	tt := trackerTest{NewTracker(nil, 0, 0, 0), t}
	tt.SetState(state.New(memstore.New(memstore.Options{})))
	tt.BeginEpoch(0, 3)
	tt.load()
	return tt
}

// load installs a state without sessions.
func (tt trackerTest) load() { require.NoError(tt.t, tt.Load(memstore.New(memstore.Options{}))) }

func (tt trackerTest) openLease(user string, ttl time.Duration) (id epaxos.SessionID) {
	_, err := tt.state.SetUser(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, &wire.User{Name: user, Write: []string{user}})
	require.NoError(tt.t, err)
	binary.BigEndian.PutUint32(id[len(id)-4:], uint32(1+len(tt.openSessions)))
	lease := wire.Session{User: user, IsLease: true, TTLMillis: uint64(ttl.Milliseconds()), Version: 1, Floor: 1}
	tt.state.Put(epaxos.SpaceSession, id.Key(), wire.AppendSession(nil, &lease))
	require.NoError(tt.t, tt.updateSession(0, id, wire.SessionGrantLease))
	return id
}

// scan returns the sessions whose end is proposed.
func (tt trackerTest) scan(now time.Duration) (proposed []epaxos.SessionID) {
	require.NoError(tt.t, tt.ProposeExpiry(now, 0, func(id epaxos.SessionID, _ wire.SessionOp) bool {
		proposed = append(proposed, id)
		return true
	}))
	return proposed
}

func TestRevokedLeaseEndsSoon(t *testing.T) {
	tt := newTrackerTest(t)
	tt.openLease("user", time.Hour)
	tt.scan(1)
	tt.ExpireUserSessionsSoon("user")
	require.Empty(t, tt.scan(revokedTTLMax))
	require.Len(t, tt.scan(revokedTTLMax+time.Second), 1)
}

func TestFailedExpiryIsRepeatedAtOnce(t *testing.T) {
	tt := newTrackerTest(t)
	id := tt.openLease("user", time.Second)
	tt.scan(1)
	require.Len(t, tt.scan(2*time.Second), 1)
	require.Empty(t, tt.scan(3*time.Second))
	require.NoError(t, tt.updateSession(3*time.Second, id, wire.SessionExpire))
	require.Len(t, tt.scan(4*time.Second), 1)
}

// Rule T6.
func TestInstalledStateEndsOldTimers(t *testing.T) {
	tt := newTrackerTest(t)
	tt.openLease("user", time.Second)
	tt.scan(1)
	tt.load()
	require.Empty(t, tt.scan(2*time.Second))
}
