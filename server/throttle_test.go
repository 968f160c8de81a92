package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// throttleTest is a throttle with a virtual clock.
type throttleTest struct {
	*throttle
	clock time.Duration
}

// turn runs a turn in which users take some time, and returns whom the throttle begins to slow down.
func (t *throttleTest) turn(busyTime time.Duration, used map[string]time.Duration) []string {
	t.beginTurn(t.clock)
	for user, took := range used {
		t.Charge(user, took)
	}
	t.clock += busyTime
	return t.endTurn(t.clock, busyTime)
}

func (t *throttleTest) idle(d time.Duration) {
	for until := t.clock + d; t.clock < until; {
		t.turn(10*time.Millisecond, nil)
	}
}

const longTurn = 100 * time.Millisecond

func TestLongTurnsThrottleTheirUser(t *testing.T) {
	th := throttleTest{throttle: newThrottle(isRoot)}
	var throttled []string
	for range 8 {
		throttled = append(throttled, th.turn(2*longTurn, map[string]time.Duration{
			"greedy": longTurn, "modest": time.Millisecond, "root": longTurn / 2, "": longTurn / 2,
		})...)
	}
	require.Equal(t, []string{"greedy"}, throttled)
	require.Equal(t, sleepMax, th.pace("greedy", time.Millisecond))
	require.Zero(t, th.pace("modest", time.Millisecond))
	require.True(t, th.allows("modest", windowMax-1))

	for th.anyPaused() {
		require.True(t, th.Paused("greedy"))
		th.idle(1)
	}
	require.True(t, th.allows("greedy", 0))
	require.False(t, th.allows("greedy", windowMin), "violation of boundedness: the windows are full again at once")
	th.idle(10 * time.Second)
	require.Empty(t, th.users)
}

func TestOccasionalLongTurnsThrottleNobody(t *testing.T) {
	th := throttleTest{throttle: newThrottle(isRoot)}
	for range 10 {
		th.idle(time.Second)
		require.Empty(t, th.turn(2*turnTarget, map[string]time.Duration{"busy": 2 * turnTarget}))
	}
	th.idle(5 * time.Second)
	require.Empty(t, th.turn(time.Second, map[string]time.Duration{"modest": time.Millisecond}), "a pause of the machine")
}

// The long turns may come from commands that other replicas lead.
func TestThrottledUserDoesNotStarve(t *testing.T) {
	th, servedAt := throttleTest{throttle: newThrottle(isRoot)}, time.Duration(0)
	for range 100 {
		if th.beginTurn(th.clock); !th.Paused("greedy") {
			servedAt = th.clock
		}
		require.LessOrEqual(t, th.clock-servedAt, pauseMax+longTurn, "violation of progress")
		th.turn(longTurn, map[string]time.Duration{"greedy": longTurn})
	}
}

func TestThrottleSparesKeepAlives(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.throttle.Charge("greedy", time.Second)
	s.throttle.endTurn(0, time.Second)
	for class := range classCount {
		s.send(1, "greedy", class, cost{})
	}
	require.Equal(t, classSession, s.wantStarts(0, map[string]int{"greedy": 1})[0].class)
	s.throttle.beginTurn(pauseMax)
	s.wantStarts(pauseMax, map[string]int{"greedy": int(classCount) - 1})
}
