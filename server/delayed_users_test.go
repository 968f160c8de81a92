package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/identity"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

func TestHeavyUserYieldsToADelayedOne(t *testing.T) {
	const short, long = longTurnThreshold / 2, 2 * longTurnThreshold
	for name, test := range map[string]struct {
		heavy, delayed string
		turn           time.Duration
		processorCount int // if set, the user keeps one of them busy, instead of the event loop
		pausedPart     float64
	}{
		"long turns":            {"greedy", "modest", long, 0, 0.5},
		"delayed administrator": {"greedy", "root", long, 0, 0.5},
		"half of the machine":   {"greedy", "modest", short, 2, 0.5},
		"large machine":         {"greedy", "modest", short, 16, 0},
		"short turns":           {"greedy", "modest", short, 0, 0},
		"its own delay":         {"greedy", "greedy", long, 0, 0},
		"heavy administrator":   {"root", "modest", long, 0, 0},
	} {
		th := throttleTest{throttle: newThrottle(), users: twoUsers}
		th.processorCount = max(test.processorCount, 1)
		th.setDelayedUsers([]string{test.delayed})
		var paused time.Duration
		for th.clock < 10*time.Second { // the work goes on during a pause, as if it came from other replicas
			used := map[string]time.Duration{test.heavy: test.turn, "modest": test.turn / 20}
			if test.processorCount > 0 {
				delete(used, test.heavy)
				sleep := th.pace(test.heavy, test.turn)
				require.Equal(t, th.Paused(test.heavy), sleep > 0, name)
			}
			if th.turn(test.turn, used); !th.allows(test.heavy, windowMax-1) {
				require.True(t, th.anyPaused(), name)
				paused += test.turn
			}
			require.False(t, th.Paused("modest"), name)
		}
		require.InDelta(t, test.pausedPart, paused.Seconds()/th.clock.Seconds(), 0.05, "violation of progress: %s", name)
	}
}

func TestOnlyTheHeaviestUserYields(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	th.setDelayedUsers([]string{"root", "greedy", "modest"})
	var throttled []string
	for th.clock < 10*time.Second {
		used := map[string]time.Duration{"greedy": 15 * time.Millisecond, "modest": 4 * time.Millisecond}
		if th.Paused("greedy") {
			th.clock, used["greedy"] = th.clock+used["greedy"], 0
		}
		throttled = append(throttled, th.turn(used["greedy"]+used["modest"], used)...)
	}
	require.Equal(t, []string{"greedy"}, throttled, "violation of progress: the users who are paused")
}

func TestPauseEndsWithTheDelay(t *testing.T) {
	const turn = 2 * longTurnThreshold
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	for range 50 {
		th.turn(turn, map[string]time.Duration{"greedy": turn})
	}
	for _, want := range []string{"greedy", "", "greedy"} { // the first pause leaves credit for the second
		delayed := []string{"greedy"}
		if want != "" {
			delayed = append(delayed, "modest")
		}
		th.setDelayedUsers(delayed)
		th.turn(turn, nil)
		require.Equal(t, want, th.userInDelayPause())
	}
	th.setSaturated(true)
	for range 20 {
		require.Empty(t, th.turn(turn, map[string]time.Duration{"modest": turn}), "the pause must not stop both users")
	}
	th.setSaturated(true, "modest")
	require.NotEmpty(t, th.turn(turn, map[string]time.Duration{"modest": turn}), "violation of boundedness: rule U19")
}

func TestUserDoesNotYieldForTheWorkOfNobody(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	th.setDelayedUsers([]string{"greedy"})
	for range 100 {
		require.Empty(t, th.turn(20*time.Millisecond, map[string]time.Duration{"modest": 5 * time.Millisecond}))
	}
}

func TestPollsAndRecentCallsAreNoDelay(t *testing.T) {
	calls := callTable{open: map[epaxos.ProposalID]*call{
		1: {request: epaxos.Request{User: "writer"}},
		2: {request: epaxos.Request{User: "writer"}},
		3: {read: &replica.Read{User: "reader"}},
		4: {poll: &replica.Poll{User: "watcher"}},
		5: {read: &replica.Read{User: "pretender", Consistency: wire.SessionConsistency}},
		6: {request: epaxos.Request{User: "recent"}, progress: writeProgress{arrivedAt: 2}},
	}}
	for _, c := range calls.open {
		c.window = &window{}
	}
	require.Equal(t, []string{"reader", "writer"}, calls.usersWaitingSince(2, 1))
}

func TestUserAboveItsShareIsNotDelayed(t *testing.T) {
	s := newSchedulerTest(t, 16*3000)
	s.send(13, "greedy", classCommand, cost{bytes: 1000})
	calls := callTable{open: map[epaxos.ProposalID]*call{1: s.wantStarts(0, map[string]int{"greedy": 12})[0]}}
	require.Empty(t, calls.usersWaitingSince(2*delayedAfter, delayedAfter), "violation of progress: others are paused")
	require.Equal(t, []string{"greedy"}, calls.usersWaitingSince(commandLifetime, delayedAfter))

	s.send(1, "greedy", classKeepAlive, cost{})
	calls.open[2] = s.wantStarts(0, map[string]int{"greedy": 1})[0]
	require.Equal(t, []string{"greedy"}, calls.usersWaitingSince(2*delayedAfter, delayedAfter), "its other windows count")
}

func TestContendedCommandThatWaitedForItsShareIsNotDelayed(t *testing.T) {
	s := newSchedulerTest(t, 16*3000)
	s.send(13, "greedy", classCommand, cost{bytes: 1000})
	s.wantStarts(0, map[string]int{"greedy": 12})
	s.wantStarts(commandLifetime-1, nil)
	s.pushContended(s.pop(commandLifetime, 3))
	calls := callTable{open: map[epaxos.ProposalID]*call{1: s.wantStarts(commandLifetime, map[string]int{"greedy": 1})[0]}}
	require.Empty(t, calls.usersWaitingSince(commandLifetime, delayedAfter), "violation of progress: others are paused")
}

func TestLateHandshakeDelaysItsUser(t *testing.T) {
	s := &Server{startedAt: time.Now()}
	s.users.Store(&userTable{"late": {}, "prompt": {}, "revoked": {NotBefore: uint64(s.startedAt.Unix()) + 1}})
	authority, err := identity.NewAuthority("prod", s.startedAt)
	require.NoError(t, err)
	for user, waitTime := range map[string]time.Duration{
		"late": delayedAfter, "prompt": delayedAfter - 1, "revoked": time.Second, "removed": time.Second,
	} {
		credential, err := authority.IssueClient(user, s.startedAt)
		require.NoError(t, err)
		s.noteHandshake(credential.Certificate(), waitTime)
	}
	require.Equal(t, []string{"late"}, s.lateHandshakes.usersSince(0))
	require.Empty(t, s.lateHandshakes.usersSince(s.now()+1))
}
