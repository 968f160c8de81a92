package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// throttleTest is a throttle with a virtual clock.
type throttleTest struct {
	*throttle
	users    userTable
	clock    time.Duration
	waitTime time.Duration // how long each turn waits for a processor
}

// turn runs a turn in which users take some time, and returns whom the throttle begins to slow down.
func (t *throttleTest) turn(busyTime time.Duration, used map[string]time.Duration) []string {
	t.beginTurn(t.clock)
	for user, took := range used {
		t.Charge(user, took)
	}
	t.clock += t.waitTime + busyTime
	return t.endTurn(t.clock, busyTime, t.waitTime, t.users)
}

func (t *throttleTest) idle(d time.Duration) {
	for until := t.clock + d; t.clock < until; {
		t.turn(10*time.Millisecond, nil)
	}
}

var twoUsers = userTable{"root": {Admin: true}, "greedy": {Write: []string{"g"}}, "modest": {Write: []string{"m"}}}

const longTurn = 100 * time.Millisecond

func TestLongTurnsThrottleTheirUser(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	var throttled []string
	for range 8 {
		throttled = append(throttled, th.turn(2*longTurn, map[string]time.Duration{
			"greedy": longTurn, "modest": time.Millisecond, "root": longTurn / 2, "": longTurn / 2,
		})...)
	}
	require.Equal(t, []string{"greedy"}, throttled)
	require.Equal(t, sleepFactorMax*time.Millisecond, th.pace("greedy", time.Millisecond))
	require.Zero(t, th.pace("modest", time.Millisecond))
	require.True(t, th.allows("modest", windowMax-1))

	for th.anyPaused() {
		require.True(t, th.Paused("greedy"))
		th.idle(1)
	}
	require.True(t, th.allows("greedy", 0))
	require.False(t, th.allows("greedy", windowMin), "violation of boundedness: the windows are full again at once")
	th.idle(10 * time.Second)
	require.Empty(t, th.throttle.users)
}

func TestOccasionalLongTurnsThrottleNobody(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	for range 10 {
		th.idle(stallInterval)
		for _, took := range []time.Duration{turnTarget + time.Millisecond, time.Second, turnTarget * 4 / 3} {
			require.Empty(t, th.turn(took, map[string]time.Duration{"greedy": took}))
		}
	}
	th.idle(10 * time.Second)
	for range 10 {
		require.Empty(t, th.turn(longTurn, map[string]time.Duration{"modest": longTurn / 10}), "others are the cause")
	}
}

func TestWaitsForAProcessorThrottleTheBusiestUser(t *testing.T) {
	for waitTime, want := range map[time.Duration][]string{0: nil, turnTarget: {"greedy"}} {
		th := throttleTest{throttle: newThrottle(), users: twoUsers, waitTime: waitTime}
		var throttled []string
		for range 20 {
			throttled = append(throttled, th.turn(turnTarget/2, map[string]time.Duration{
				"greedy": turnTarget / 2, "modest": time.Millisecond,
			})...)
		}
		require.Equal(t, want, throttled)
	}
}

func TestLightUserIsNotThrottledForBusyProcessors(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers, waitTime: longTurn}
	for range 100 {
		require.Empty(t, th.turn(time.Millisecond, map[string]time.Duration{"modest": time.Millisecond}))
	}
}

func TestOnlyUserIsThrottledForAdministrators(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: userTable{"root": {Admin: true}, "greedy": twoUsers["greedy"]}}
	for range 10 {
		require.Empty(t, th.turn(longTurn, map[string]time.Duration{"greedy": longTurn}))
	}
	th.turn(longTurn, map[string]time.Duration{"root": time.Microsecond})
	require.NotEmpty(t, th.turn(longTurn, map[string]time.Duration{"greedy": longTurn}))
}

func TestOnlyRestrictedUsersWithOthersMayBePaused(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	th.turn(0, nil)
	for user, want := range map[string]bool{"greedy": true, "root": false, "": false, "+greedy": false} {
		require.Equal(t, want, th.MayPause(user), "user %q", user)
	}
	th.users = userTable{"root": twoUsers["root"], "greedy": twoUsers["greedy"]}
	th.turn(0, nil)
	require.False(t, th.MayPause("greedy"))
}

func TestSnapshotsOfAUserArePaced(t *testing.T) {
	s, scheduler := &Server{inbox: newInbox()}, newSchedulerTest(t, 1<<30)
	s.users.Store(&twoUsers)
	payload := wire.AppendControl(nil, &wire.Control{Kind: wire.ControlSnapshot, TTLMillis: 1})
	for _, user := range []string{"greedy", "greedy", "root", "root"} {
		c := &call{request: epaxos.Request{User: user, Payload: payload}, done: func(_ Reply, err error) { t.Fatal(err) }}
		s.submitControl(c)
		scheduler.push(c)
	}
	scheduler.wantStarts(0, map[string]int{"greedy": 1, "root": 2})
	scheduler.send(1, "greedy", classCommand, cost{})
	require.Equal(t, classCommand, scheduler.wantStarts(1, map[string]int{"greedy": 1})[0].class)
	scheduler.wantStarts(snapshotInterval, map[string]int{"greedy": 1})
}

func TestSmallTransactionsOfRestrictedUsersCountAsInstances(t *testing.T) {
	s := &Server{}
	s.users.Store(&twoUsers)
	for user, want := range map[string]int{"greedy": instanceLoad, "root": 2} {
		c := &call{request: epaxos.Request{User: user}, footprint: epaxos.Footprint{{Key: "a"}, {Key: "b"}}}
		require.Equal(t, want, s.callCost(c).load(), user)
		c.footprint, c.opCount = c.footprint[:1], 2
		require.Equal(t, 2, s.callCost(c).load(), "a compare-and-set is packed like a put")
	}
}

// The long turns may come from commands that other replicas lead.
func TestThrottledUserDoesNotStarve(t *testing.T) {
	th, servedAt := throttleTest{throttle: newThrottle(), users: twoUsers}, time.Duration(0)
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
	s.throttle.Charge("greedy", 2*time.Second)
	s.throttle.endTurn(0, time.Second, 0, twoUsers)
	s.throttle.endTurn(0, time.Second, 0, twoUsers)
	for class := range classCount {
		if class != classKeepAlive {
			s.send(1, "greedy", class, cost{})
		}
	}
	keepAlive := epaxos.Request{
		User: "greedy", Session: epaxos.SessionID{1},
		Payload: wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionKeepAlive}),
	}
	server := &Server{inbox: newInbox()}
	server.submitSession(keepAlive, "", time.Time{}, func(_ Reply, err error) { t.Fatal(err) })
	s.push(server.inbox.waiting.calls[0])
	require.Equal(t, keepAlive, s.wantStarts(0, map[string]int{"greedy": 1})[0].request)
	s.throttle.beginTurn(pauseMax)
	s.wantStarts(pauseMax, map[string]int{"greedy": int(classCount) - 1})
}

func TestFloodOfKeepAlivesIsThrottled(t *testing.T) {
	const now, burst = time.Hour, int(sparedKeepAlivesBurst/time.Second)*sparedKeepAlivesPerSecond + 1
	s := newSchedulerTest(t, 1<<30)
	s.throttle.Charge("greedy", 2*time.Second)
	s.throttle.endTurn(0, time.Second, 0, twoUsers)
	s.throttle.endTurn(0, time.Second, 0, twoUsers)
	s.send(windowMax, "greedy", classKeepAlive, cost{})
	s.windows["greedy"][classKeepAlive].size = windowMax
	s.wantStarts(now, map[string]int{"greedy": burst})
	s.wantStarts(now+time.Second, map[string]int{"greedy": sparedKeepAlivesPerSecond})
	s.throttle = newThrottle()
	s.wantStarts(now+time.Second, map[string]int{"greedy": windowMax - burst - sparedKeepAlivesPerSecond})
}

// Rule U18. All turns are short, so nothing else would pause a user.
func TestUsersKeepAQuarterWhileAVoterIsSaturated(t *testing.T) {
	const turn, turns = 10 * time.Millisecond, 1000
	for saturated, want := range map[bool]int{false: turns, true: turns * 3 / saturatedPauseFactor} {
		th := throttleTest{throttle: newThrottle(), users: twoUsers}
		th.setSaturated(saturated)
		served := 0
		for range turns {
			used := map[string]time.Duration{"modest": turn / 5, "root": turn / 3}
			if th.beginTurn(th.clock); th.allows("greedy", windowMax-1) {
				used["greedy"] = turn / 3
				served++
			}
			th.turn(turn, used)
			require.False(t, th.Paused("modest") || th.Paused("root"), "violation of progress")
		}
		require.InEpsilon(t, want, served, 0.05, "violation of boundedness: the user has another share of the turns")
	}
}

// An administrator is heavier, and so is another user once the pauses have begun. Neither may soon take its place.
func TestHeaviestUserOfAVoterKeepsASixteenth(t *testing.T) {
	const turn, turns = 10 * time.Millisecond, 1000
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	for range 100 { // the voter falls behind
		th.turn(turn, map[string]time.Duration{"greedy": turn / 4, "modest": turn / 8})
	}
	var total time.Duration
	for range turns {
		th.setSaturated(true, th.heaviestUser())
		used := map[string]time.Duration{"modest": turn / 8, "root": turn / 2}
		if th.beginTurn(th.clock); !th.Paused("greedy") {
			used["greedy"], total = turn/3, total+turn/3
		}
		th.turn(turn, used)
		require.False(t, th.Paused("modest"), "violation of progress: a lighter user is paused")
	}
	require.InEpsilon(t, 1./16, float64(total)/float64(turns*turn), 0.1, "violation of boundedness: it has another share")
}

// The first user needs a little more than a sixteenth, and the second one stays below the quarter of rule U18.
func TestHeavierUserReplacesTheHeaviestUser(t *testing.T) {
	const turn, turns = 10 * time.Millisecond, 6000
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	named := map[string]int{}
	for i := range turns {
		named[th.heaviestUser()]++
		th.setSaturated(true, th.heaviestUser())
		used := map[string]time.Duration{}
		if th.beginTurn(th.clock); !th.Paused("modest") {
			used["modest"] = turn / 12
		}
		if i == turns/20 {
			th.Charge("modest", 100*time.Millisecond) // a stall
		}
		if i >= turns/10 && !th.Paused("greedy") {
			used["greedy"] = turn / 5
		}
		th.turn(turn, used)
	}
	require.Greater(t, named["greedy"], turns*8/10, "violation of boundedness: a heavy user hides behind a lighter one")
}

func TestSaturationSparesLighterUsers(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	th.setSaturated(true)
	for range 20 {
		th.turn(0, map[string]time.Duration{"greedy": turnTarget})
	}
	th.turn(0, map[string]time.Duration{"modest": 150 * time.Millisecond})
	require.False(t, th.Paused("modest"), "violation of progress: a light user is paused for a stall")
	for range 100 {
		th.turn(20*time.Millisecond, map[string]time.Duration{"greedy": 11 * time.Millisecond, "modest": 9 * time.Millisecond})
	}
	require.True(t, th.Paused("modest"), "violation of boundedness: a heavy user hides behind a heavier one")
}

// The commands that other replicas lead take more than the share of the user, so no pause here can reduce them.
func TestPausesForASaturatedVoterAreShort(t *testing.T) {
	const turn = 10 * time.Millisecond
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	th.setSaturated(true)
	var servedAt time.Duration
	var throttled []string
	for range 1000 {
		throttled = append(throttled, th.turn(turn, map[string]time.Duration{"greedy": turn / 2})...)
		if th.beginTurn(th.clock); !th.Paused("greedy") {
			servedAt = th.clock
		}
		require.LessOrEqual(t, th.clock-servedAt, saturatedPauseMax+turn, "violation of progress")
	}
	require.Equal(t, []string{"greedy"}, throttled, "the user must be reported once")
}

// Rule U8: the full window of a user does not pause for the long commands of another one.
func TestWindowOnlyPausesForItsOwnUser(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.send(2, "greedy", classCommand, cost{keyCount: windowMax})
	s.send(2, "modest", classCommand, cost{keyCount: windowMax})
	started := s.wantStarts(0, map[string]int{"greedy": 1, "modest": 1})
	s.addBusyTime(4*delayTarget, 0)
	s.throttle.Charge("greedy", 3*delayTarget)
	s.throttle.Charge("modest", delayTarget/2)
	for _, c := range started {
		c.window.adjust(0, 3, c.load, s.busyTimeFor(c))
		c.window.load -= c.load
	}
	s.wantStarts(0, map[string]int{"modest": 1})
}

func TestWindowOfALightUserDoesNotGrowDuringAnOverload(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.send(1, "modest", classCommand, cost{keyCount: windowInitial})
	c := s.wantStarts(0, map[string]int{"modest": 1})[0]
	s.addBusyTime(4*delayTarget, 0)
	s.throttle.Charge("greedy", 3*delayTarget)
	c.window.adjust(0, 3, c.load, s.busyTimeFor(c))
	require.Equal(t, windowInitial, c.window.size)
}

func TestBusyUserIsNotThrottledWithAHeavyOne(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	for range 10 {
		used := map[string]time.Duration{"greedy": 350 * time.Millisecond, "modest": 50 * time.Millisecond}
		require.NotContains(t, th.turn(400*time.Millisecond, used), "modest")
	}
	require.True(t, th.Paused("greedy"))
}

// If the event loop loses its processor during a short command, the time counts for the user of this command.
func TestStallsDuringAPauseThrottleNobodyElse(t *testing.T) {
	th := throttleTest{throttle: newThrottle(), users: twoUsers}
	for range 8 {
		th.turn(longTurn, map[string]time.Duration{"greedy": longTurn})
	}
	for range 2 {
		used := map[string]time.Duration{"greedy": 150 * time.Millisecond, "modest": 150 * time.Millisecond}
		require.Empty(t, th.turn(300*time.Millisecond, used), "violation of progress: the victim is paused")
	}
	for range 8 {
		th.turn(longTurn, map[string]time.Duration{"greedy": longTurn / 4, "modest": longTurn})
	}
	require.True(t, th.Paused("modest"), "violation of progress: a heavier user hides behind a paused one")
}

// The pause for a turn ends after a second, which is too short for the most expensive commands.
func TestSlowCommandsPauseBulkCommands(t *testing.T) {
	const took = turnTarget + 300*time.Millisecond
	s := newSchedulerTest(t, 1<<30)
	startsAt := func(now time.Duration, want map[string]int) {
		t.Helper()
		s.throttle.beginTurn(now)
		s.wantStarts(now, want)
	}
	s.throttle.Charge("heavy", took)
	require.False(t, s.throttle.pauseBulk("heavy", 0, took), "a single slow command may be a stall")
	require.True(t, s.throttle.pauseBulk("heavy", 0, took))
	s.throttle.Charge("light", took/20)
	for range 2 {
		require.False(t, s.throttle.pauseBulk("light", 0, took), "the other user has made its commands slow")
	}
	s.send(1, "heavy", classCommand, cost{keyCount: windowMin - 1})
	s.send(1, "heavy", classCommand, cost{keyCount: windowMin})
	s.send(1, "light", classCommand, cost{keyCount: windowMin})
	startsAt(0, map[string]int{"heavy": 1, "light": 1})
	startsAt(2*time.Second, nil)
	startsAt(3*time.Second, map[string]int{"heavy": 1})
}

// The slow commands of a user at other leaders cause both kinds of pauses, but must not keep it out for ever.
func TestBulkCommandsDoNotStarve(t *testing.T) {
	for took := 80 * time.Millisecond; took <= 300*time.Millisecond; took += 10 * time.Millisecond {
		for _, gap := range []time.Duration{5 * time.Millisecond, 100 * time.Millisecond, 300 * time.Millisecond} {
			throttle := newThrottle()
			var now, nextAt, allowedAt time.Duration
			for ; now < time.Minute; now += 5 * time.Millisecond {
				if throttle.beginTurn(now); throttle.allows("heavy", 0) && throttle.allowsBulk("heavy") {
					allowedAt = now
				}
				require.Less(t, now-allowedAt, bulkPauseMax+3*pauseMax, "violation of progress: %v every %v", took, gap)
				if now >= nextAt {
					now, nextAt = now+took, now+took+gap
					throttle.Charge("heavy", took)
					throttle.endTurn(now, took, 0, userTable{"heavy": {}, "light": {}})
					throttle.pauseBulk("heavy", now, took)
				}
			}
		}
	}
}

// Compactions must also wait between long turns, or they would make the next one long.
func TestLongTurnIsRemembered(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Server{startedAt: time.Now()}
		turn := func(length time.Duration) {
			start := s.now()
			time.Sleep(length)
			s.noteTurnEnd(start)
		}
		turn(turnTarget)
		require.False(t, s.hasLongTurns())
		turn(2 * turnTarget)
		turn(turnTarget)
		require.True(t, s.hasLongTurns())
		time.Sleep(time.Second)
		require.False(t, s.hasLongTurns())
	})
}

func TestOnlyUserIsThrottledDuringAShortage(t *testing.T) {
	users, used := userTable{"greedy": twoUsers["greedy"]}, map[string]time.Duration{"greedy": turnTarget}
	short, other := throttleTest{throttle: newThrottle(), users: users}, throttleTest{throttle: newThrottle(), users: users}
	for _, isShort := range []bool{false, true} {
		short.setShortOfMemory(isShort)
		short.turn(turnTarget, used)
		other.setSaturated(true, short.heaviestUser())
		for range 5 {
			other.turn(turnTarget, used)
		}
		require.Equal(t, isShort, other.Paused("greedy"), "violation of boundedness: only a shortage must pause the user")
	}
}

func TestSnapshotsOfLongPrefixesAreRarer(t *testing.T) {
	s, scheduler := &Server{}, newSchedulerTest(t, 1<<30)
	s.users.Store(&userTable{"greedy": {Read: []string{string(make([]byte, 2*snapshotBytesPerInterval))}}})
	c := &call{class: classSnapshot, request: epaxos.Request{User: "greedy"}}
	scheduler.send(2, "greedy", classSnapshot, s.callCost(c))
	scheduler.wantStarts(0, map[string]int{"greedy": 1})
	scheduler.wantStarts(4*snapshotInterval, map[string]int{})
	scheduler.wantStarts(5*snapshotInterval, map[string]int{"greedy": 1})
}

func TestTimeForCopyingALongResultIsCharged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, isCharged := openIdleServer(t), false
		s.inbox.runOnLoop(func() {
			c := &call{request: epaxos.Request{User: "eve"}, done: func(Reply, error) { time.Sleep(time.Millisecond) }}
			s.finishCall(c, Reply{Result: make([]byte, 1<<20)}, nil)
			isCharged = s.scheduler.throttle.users["eve"] != nil
		})
		require.True(t, isCharged)
	})
}
