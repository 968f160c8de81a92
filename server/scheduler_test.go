package server

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// schedulerTest is a scheduler that uses the cost which the test has set in each call.
type schedulerTest struct {
	scheduler
	t *testing.T
}

func newSchedulerTest(t *testing.T, recentBytes int) *schedulerTest {
	isAdmin := func(user string) bool { return user == "root" }
	return &schedulerTest{newScheduler(recentBytes, 512<<10, func(c *call) cost { return c.cost }, isAdmin), t}
}

func (s *schedulerTest) send(n int, user string, class callClass, size cost) {
	for range n {
		c := &call{request: epaxos.Request{User: user}, class: class, cost: size}
		if class == classRead {
			c.read = &replica.Read{User: user, Consistency: wire.Linearizable}
		}
		s.push(c)
	}
}

// emptyBuckets makes users count as if they had exceeded their guaranteed rate.
func (s *schedulerTest) emptyBuckets(now time.Duration, users ...string) {
	for _, user := range users {
		s.recent.usageOf(user).bucketFullAt = now + refillTimeMax
	}
}

// wantStarts starts all calls that may start in a cluster of three, and compares their numbers by user.
func (s *schedulerTest) wantStarts(now time.Duration, want map[string]int) (started []*call) {
	s.t.Helper()
	got := map[string]int{}
	for c := s.pop(now, 3); c != nil; c = s.pop(now, 3) {
		s.markStarted(now, 3, c)
		got[c.user()]++
		started = append(started, c)
	}
	if !maps.Equal(got, want) {
		s.t.Fatalf("violation of boundedness: %v have started, want %v", got, want)
	}
	return started
}

// The cost of a large request takes time to compute, and the scheduler looks at a waiting call in every turn.
func TestCostOfAWaitingCallIsComputedOnce(t *testing.T) {
	count := 0
	s := newSchedulerTest(t, 1<<30)
	s.send(1, "user", classCommand, cost{keyCount: 1})
	s.wantStarts(0, map[string]int{"user": 1})
	s.costOf = func(*call) cost { count++; return cost{keyCount: 2 * windowMax} }
	s.send(1, "user", classCommand, cost{})
	for range 3 {
		s.wantStarts(0, nil)
	}
	if count != 1 {
		t.Errorf("violation of boundedness: the cost was computed %d times", count)
	}
}

func TestEachUserHasAWindow(t *testing.T) {
	for _, quarter := range []cost{{keyCount: windowInitial / 4}, {rangeCount: windowInitial / rangeLoad / 4}, {bytes: windowInitial * bytesPerLoadUnit / 4}} {
		s := newSchedulerTest(t, 1<<30)
		s.send(10, "greedy", classCommand, quarter)
		s.send(2, "modest", classCommand, cost{keyCount: 2 * windowInitial})
		started := s.wantStarts(0, map[string]int{"greedy": 4, "modest": 1})
		if started[1].user() != "modest" {
			t.Error("the users do not take turns")
		}
		s.send(1, "greedy", classSession, cost{})
		s.wantStarts(0, map[string]int{"greedy": 1})
		open := callTable{open: map[epaxos.ProposalID]*call{1: started[0]}}
		open.remove(1)
		s.wantStarts(0, map[string]int{"greedy": 1})
	}
}

func TestWindowsAreSmallBeforeAGlobalCommand(t *testing.T) {
	for _, class := range []callClass{classCommand, classSession} {
		s := newSchedulerTest(t, 1<<30)
		s.expectsGlobal = true
		s.send(4, "greedy", class, cost{keyCount: windowQuiescent / 2})
		s.send(4, "root", class, cost{keyCount: windowQuiescent / 2})
		s.send(4, "", class, cost{keyCount: windowQuiescent / 2})
		s.send(1, "uneven", class, cost{})
		s.send(1, "uneven", class, cost{keyCount: windowQuiescent})
		s.wantStarts(0, map[string]int{"greedy": 2, "root": 4, "": 4, "uneven": 1})
		s.expectsGlobal = false
		s.wantStarts(0, map[string]int{"greedy": 2, "uneven": 1})
	}
}

func TestSmallWritesPassOneThatWaitsForAGlobalCommand(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.holdsLarge = true
	large := &call{request: epaxos.Request{User: "user", Payload: make([]byte, 600<<10)}, cost: cost{bytes: 600 << 10}}
	s.push(large)
	s.send(3, "user", classCommand, cost{keyCount: windowQuiescent / 2})
	s.wantStarts(0, map[string]int{"user": 4})
	s.send(1, "user", classCommand, cost{keyCount: windowQuiescent})
	s.expectsGlobal = true
	open := callTable{open: map[epaxos.ProposalID]*call{1: large}}
	open.remove(1)
	s.wantStarts(0, nil)
	require.Zero(t, large.window.excessLoad)
}

func TestOversizedCallRunsAlone(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.send(1, "greedy", classCommand, cost{})
	s.send(1, "greedy", classCommand, cost{keyCount: windowMax + 1})
	open := callTable{open: map[epaxos.ProposalID]*call{1: s.wantStarts(0, map[string]int{"greedy": 1})[0]}}
	open.remove(1)
	s.wantStarts(0, map[string]int{"greedy": 1})
}

func TestRecentCommandsAreShared(t *testing.T) {
	s := newSchedulerTest(t, 16*3000)
	s.send(20, "greedy", classCommand, cost{bytes: 1000})
	s.wantStarts(0, map[string]int{"greedy": 12})
	s.send(2, "modest", classCommand, cost{bytes: 1000})
	s.wantStarts(commandLifetime/2, map[string]int{"modest": 2})
	s.wantStarts(commandLifetime, map[string]int{"greedy": 8})
}

func TestDeferredAttemptsCountAsRecentCommands(t *testing.T) {
	s := newSchedulerTest(t, 16*3000)
	attempt := &epaxos.Command{Requests: []epaxos.Request{{OnBehalfOf: "greedy", Payload: make([]byte, 36_000)}}}
	s.chargeDeferred(0, attempt)
	s.send(1, "greedy", classCommand, cost{bytes: 1})
	s.send(1, "modest", classCommand, cost{bytes: 1})
	s.wantStarts(0, map[string]int{"modest": 1})
	s.wantStarts(commandLifetime, map[string]int{"greedy": 1})
	for i := range time.Duration(10) {
		s.chargeDeferred((2+i)*commandLifetime, attempt)
	}
	require.Len(t, s.recent.charges, 1, "violation of boundedness: charges stay while no call arrives")
}

func TestReadsThatBecomeCommandsCountAsRecent(t *testing.T) {
	s := newSchedulerTest(t, 64*3000)
	read := func(now time.Duration, class callClass, want map[string]int) []*call {
		s.send(1, "greedy", class, cost{bytes: 600})
		return s.wantStarts(now, want)
	}
	one := map[string]int{"greedy": 1}
	s.chargeProposedRead(0, 3, read(0, classMultiRead, one)[0])
	require.Equal(t, 1800, s.recent.bytes.Held("greedy"), "a large read counts twice")

	s.recent.charge(memoryCharge{user: "greedy", bytes: 48 * 3000})
	s.chargeProposedRead(0, 3, read(0, classRead, one)[0])
	s.chargeProposedRead(0, 3, read(0, classRead, one)[0]) // one such read holds back no others
	read(0, classRead, map[string]int{})
	s.wantStarts(commandLifetime, one)
}

func TestReadsOfSeveralKeysOnlyCountUntilTheyEnd(t *testing.T) {
	s := newSchedulerTest(t, 16*3000)
	s.setSaturated(true)
	s.emptyBuckets(0, "user")
	s.send(100, "user", classMultiRead, cost{bytes: 1000})
	const now = commandLifetime // the bucket has enough for four of them, and so has the share
	end := func(c *call) {
		open := callTable{open: map[epaxos.ProposalID]*call{1: c}, recent: &s.recent}
		open.remove(1)
	}
	for range 3 {
		for _, c := range s.wantStarts(now, map[string]int{"user": 4}) {
			end(c)
		}
	}
	for _, c := range s.wantStarts(now, map[string]int{"user": 4}) {
		s.chargeProposedRead(now, 3, c)
		end(c)
	}
	s.wantStarts(now, nil)
	s.wantStarts(now+commandLifetime, map[string]int{"user": 4})
}

func TestWindowsFollowTheSpeedOfTheMachine(t *testing.T) {
	w := window{size: windowInitial}
	for _, test := range []struct {
		each time.Duration // time for a unit of load
		want int
	}{{time.Microsecond, windowMax}, {delayTarget / 500, 500}, {time.Second, windowMin}, {time.Microsecond, windowMax}} {
		for range 2 * windowMax {
			w.load = w.size
			w.adjust(0, 1, 1, time.Duration(w.load)*test.each)
		}
		if w.size != test.want {
			t.Errorf("at %v for each call, the window has %d, want %d", test.each, w.size, test.want)
		}
	}
}

func TestExpensiveCallsLeaveTimeForOthers(t *testing.T) {
	const busy = 2 * delayTarget
	s := newSchedulerTest(t, 1<<30)
	s.send(2, "greedy", classCommand, cost{keyCount: windowMax})
	s.send(1, "modest", classCommand, cost{})
	for _, c := range s.wantStarts(0, map[string]int{"greedy": 1, "modest": 1}) {
		c.window.adjust(busy, 2, c.load, busy)
		c.window.load -= c.load
	}
	s.send(1, "modest", classCommand, cost{})
	s.wantStarts(busy, map[string]int{"modest": 1})
	s.wantStarts(3*busy, map[string]int{})
	s.wantStarts(5*busy, map[string]int{"greedy": 1})
}

// Another user can make a large call slow by taking the processors.
func TestSmallCallsPassThePauseOfTheirWindow(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.send(1, "user", classCommand, cost{keyCount: windowMax})
	c := s.wantStarts(0, map[string]int{"user": 1})[0]
	c.window.adjust(0, 3, c.load, 2*delayTarget)
	c.window.load -= c.load
	s.send(2, "user", classCommand, cost{keyCount: windowMin - 1})
	s.send(1, "user", classCommand, cost{keyCount: windowMin})
	for _, c := range s.wantStarts(0, map[string]int{"user": 2}) {
		c.window.adjust(0, 3, c.load, 0)
		c.window.load -= c.load
	}
	require.Equal(t, windowMin, c.window.size, "the window grows during its pause")
	s.wantStarts(0, nil)
	s.wantStarts(pauseMax, map[string]int{"user": 1})
}

// The background work for another user can keep a replica busy. Pauses would then halve the rate of a steady writer.
func TestSmallCallsDoNotPauseTheirWindow(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.send(2*windowMin, "steady", classCommand, cost{keyCount: 1})
	s.windows["steady"][classCommand].size = windowMin
	for _, c := range s.wantStarts(0, map[string]int{"steady": windowMin}) {
		c.window.adjust(0, 3, c.load, 2*delayTarget)
		c.window.load -= c.load
	}
	s.wantStarts(0, map[string]int{"steady": windowMin})
}

func TestSlowInspectionsLeaveTimeForOthers(t *testing.T) {
	s := newSchedulerTest(t, 1<<30)
	s.send(1, "greedy", classImmediate, cost{})
	s.wantStarts(0, map[string]int{"greedy": 1})[0].window.pauseAfter(0, 2*longTurnThreshold)
	s.send(1, "greedy", classImmediate, cost{})
	s.send(1, "modest", classImmediate, cost{})
	s.wantStarts(4*longTurnThreshold, map[string]int{"modest": 1})
	s.wantStarts(pauseMax, map[string]int{"greedy": 1})
}

func TestShortenKey(t *testing.T) {
	for key, want := range map[string]string{
		"short":                           "short",
		"a" + strings.Repeat("é", 1000):   "a" + strings.Repeat("é", 23) + "…",
		strings.Repeat("\xff", 1000):      strings.Repeat(`\xff`, 12) + "…",
		strings.Repeat("é", 100) + "\xff": strings.Repeat("é", 24) + "…",
	} {
		if got := shortenKey(key); got != want {
			t.Errorf("%.20q becomes %q, want %q", key, got, want)
		}
	}
}

// commandCost returns what the scheduler charges for an operation.
func commandCost(t *testing.T, op *wire.Op) cost {
	s := &Server{machine: kv.Machine{}, inbox: newInbox()}
	c := &call{request: epaxos.Request{Payload: wire.AppendOp(nil, op)}, done: func(_ Reply, err error) { t.Fatal(err) }}
	s.submit(c)
	return s.callCost(c)
}

func TestLeasesOfAWriteCount(t *testing.T) {
	put := wire.Op{Kind: wire.OpPut, Key: []byte("k")}
	require.Equal(t, 1, commandCost(t, &put).load())
	put.Lease = epaxos.SessionID{1}
	require.Equal(t, 3, commandCost(t, &put).load(), "violation of boundedness")
}

func TestRepeatedKeysCount(t *testing.T) {
	puts := slices.Repeat([]wire.Op{{Kind: wire.OpPut, Key: []byte("k")}}, wire.OpsMax)
	if load := commandCost(t, &wire.Op{Kind: wire.OpTxn, Else: puts}).load(); load != len(puts) {
		t.Errorf("%d puts of one key have a load of %d", len(puts), load)
	}
}

// The budget that a large value gives a request also pays for its scans, which can take a seek for each key.
func TestScansThatAPayloadPaysForCount(t *testing.T) {
	op := wire.Op{Kind: wire.OpTxn, Then: []wire.Op{
		{Kind: wire.OpRange, Key: []byte("a"), End: []byte("b")},
		{Kind: wire.OpPut, Key: []byte("k")},
	}}
	if load := commandCost(t, &op).load(); load > 2*rangeLoad {
		t.Errorf("a short transaction with a range has a load of %d", load)
	}
	op.Then[1].Value = make([]byte, 6<<10)
	if load := commandCost(t, &op).load(); load < windowMin {
		t.Errorf("a transaction that may scan 256 keys has a load of %d", load)
	}
}

func TestLeasesOfARequestCountAsMemory(t *testing.T) {
	leases := slices.Repeat(epaxos.Footprint{{Space: epaxos.SpaceSession}}, 1000)
	if bytes := min(costOf(nil, leases).bytes, footprintBytes(leases)); bytes < 900*accessBytes {
		t.Errorf("%d leases count as %d bytes", len(leases), bytes)
	}
}

func TestEmptyCommandCountsAsAnInstance(t *testing.T) {
	if bytes := commandCost(t, &wire.Op{Kind: wire.OpTxn}).bytes; bytes < 500 {
		t.Errorf("violation of boundedness: an empty transaction counts as %d bytes", bytes)
	}
}

func TestLongKeyCountsForEachOfItsLeases(t *testing.T) {
	f := append(slices.Repeat(epaxos.Footprint{{Space: epaxos.SpaceSession}}, 200), epaxos.Access{Key: string(make([]byte, 4096))})
	if bytes := costOf(make([]byte, 200*4096), f).bytes; bytes < 190*keyCopies*4096 {
		t.Errorf("it counts as %d bytes", bytes)
	}
}

func TestLongKeysCostMoreThanValues(t *testing.T) {
	long := make([]byte, wire.KeyMax)
	key := commandCost(t, &wire.Op{Kind: wire.OpPut, Key: long})
	value := commandCost(t, &wire.Op{Kind: wire.OpPut, Key: []byte("k"), Value: long})
	if key.bytes < keyCopies*value.bytes {
		t.Errorf("a key costs %d bytes, and a value of the same size %d", key.bytes, value.bytes)
	}
}

func TestLargeReadOfOneKeyCountsAsACommand(t *testing.T) {
	s := &Server{machine: kv.Machine{}, inbox: newInbox()}
	compare := wire.Compare{Key: []byte("k"), Target: wire.CompareValue, Relation: wire.Equal, Value: make([]byte, 1<<20)}
	s.submitRead(&gateway.Request{
		Consistency: wire.Linearizable, Payload: wire.AppendOp(nil, &wire.Op{Kind: wire.OpTxn, Compares: []wire.Compare{compare}}),
	}, func(_ Reply, err error) { t.Fatal(err) })
	if s.inbox.waiting.calls[0].class != classMultiRead {
		t.Error("violation of boundedness: its bytes do not count")
	}
}

func TestWaitOfAPollDoesNotEndInTheQueue(t *testing.T) {
	s, deadline := &Server{inbox: newInbox()}, time.Now().Add(time.Hour)
	s.submitWatch(&gateway.Request{
		Deadline: deadline, Payload: wire.AppendWatchRequest(nil, &wire.WatchRequest{WaitMillis: 1}),
		Reserve: func(int) error { return nil },
	}, func(_ Reply, err error) { t.Fatal(err) })
	if got := s.inbox.waiting.calls[0].deadline; !got.Equal(deadline) {
		t.Errorf("the queued poll fails %v before the deadline of its client", deadline.Sub(got))
	}
}

func TestRepeatedKeysOfAReadCount(t *testing.T) {
	s := &Server{machine: kv.Machine{}, inbox: newInbox()}
	gets := slices.Repeat([]wire.Op{{Kind: wire.OpGet, Key: []byte("k")}}, wire.OpsMax)
	s.submitRead(&gateway.Request{
		Consistency: wire.Stale, Payload: wire.AppendOp(nil, &wire.Op{Kind: wire.OpTxn, Then: gets}),
	}, func(_ Reply, err error) { t.Fatal(err) })
	if load := s.callCost(s.inbox.waiting.calls[0]).load(); load != len(gets) {
		t.Errorf("%d gets of one key have a load of %d", len(gets), load)
	}
}

func TestSecondUserHasRoomForTheLargestRequest(t *testing.T) {
	config := Config{MemoryBytes: 256 << 20}
	pool := share.NewPool(config.memoryLimits().requestBytes)
	pool.Add("greedy", pool.Room("greedy", false))
	if room := pool.Room("modest", false); room < PayloadBytesMax+FootprintBytesMax+4000*accessBytes {
		t.Errorf("only %d bytes are left", room)
	}
}

func TestSteadyLoadDoesNotKeepOutALargeCommand(t *testing.T) {
	s := newSchedulerTest(t, 16*3000)
	s.send(20, "greedy", classMultiRead, cost{bytes: 1000})
	s.wantStarts(0, map[string]int{"greedy": 12})
	s.send(1, "modest", classMultiRead, cost{bytes: 10})
	s.wantStarts(0, map[string]int{"modest": 1})
	s.send(2, "modest", classCommand, cost{bytes: 5000})
	s.emptyBuckets(0, "modest")
	s.wantStarts(0, map[string]int{"modest": 1})
}

func TestLargeCommandsLeaveAnEvenShare(t *testing.T) {
	for saturated, want := range map[bool]int{false: 12, true: 7} {
		s := newSchedulerTest(t, 28*3000)
		s.setSaturated(saturated)
		s.send(1, "greedy", classMultiRead, cost{bytes: 21_000})
		s.wantStarts(0, map[string]int{"greedy": 1})
		s.send(28, "modest", classCommand, cost{bytes: 1000})
		s.emptyBuckets(0, "modest")
		s.wantStarts(0, map[string]int{"modest": want})
	}
}

func TestLargeCommandsOfTwoUsersLeaveRoomForSmallOnes(t *testing.T) {
	s := newSchedulerTest(t, 16*3000)
	s.send(3, "a", classCommand, cost{bytes: 4000})
	s.send(3, "b", classCommand, cost{bytes: 4000})
	s.emptyBuckets(0, "a", "b", "modest")
	s.wantStarts(0, map[string]int{"a": 2, "b": 2})
	s.send(10, "modest", classCommand, cost{bytes: 50})
	s.wantStarts(0, map[string]int{"modest": 6}) // the least share, and one more
}

// Rule U18.
func TestRecentCommandsShrinkWhileAVoterIsSaturated(t *testing.T) {
	const commandBytes = 1000
	s := newSchedulerTest(t, 64*3*commandBytes)
	s.setSaturated(true)
	s.send(48, "greedy", classCommand, cost{bytes: commandBytes})
	s.emptyBuckets(0, "greedy", "root")
	s.wantStarts(0, map[string]int{"greedy": 16})
	s.send(30, "root", classCommand, cost{bytes: commandBytes})
	s.wantStarts(0, map[string]int{"root": 30})
	s.setSaturated(false)
	s.wantStarts(commandLifetime, map[string]int{"greedy": 32})
}

func TestLargeCommandDoesNotHoldBackSmallOnesOfItsUser(t *testing.T) {
	const smallBytes, smallCount = 100, 10
	s := newSchedulerTest(t, 64*3*smallCount*smallBytes)
	s.setSaturated(true)
	s.send(1, "user", classCommand, cost{bytes: 32 * smallCount * smallBytes}) // twice its share
	s.send(3*smallCount, "user", classCommand, cost{bytes: smallBytes})
	s.emptyBuckets(0, "user")
	s.wantStarts(0, map[string]int{"user": 1 + smallCount})
	s.wantStarts(commandLifetime, map[string]int{"user": 2 * smallCount})
	s.send(1000, "user", classCommand, cost{bytes: smallBytes})
	s.emptyBuckets(commandLifetime, "user")
	s.wantStarts(commandLifetime, map[string]int{"user": (16 - 2) * smallCount})
}

func TestLargeReadDoesNotHoldBackSmallCommandsOfItsUser(t *testing.T) {
	s := newSchedulerTest(t, 64*3000)
	s.setSaturated(true)
	s.emptyBuckets(0, "user")
	s.send(1, "user", classMultiRead, cost{bytes: 32_000}) // twice its share
	read := s.wantStarts(0, map[string]int{"user": 1})[0]
	s.send(2, "user", classCommand, cost{bytes: 1000})
	s.wantStarts(0, map[string]int{"user": 1})
	s.recent.setReservation(read, 0)
	s.recent.expire(commandLifetime)
	require.Zero(t, s.recent.bytes.Total())
	require.Zero(t, s.recent.users["user"].largeBytes)
	require.Zero(t, s.recent.users["user"].reservedBytes)
}

func TestSlowCallDoesNotShortenAPause(t *testing.T) {
	w := window{size: windowMin, largePausedUntil: 2 * pauseMax}
	w.adjust(0, 3, windowMin, 2*delayTarget)
	require.Equal(t, 2*pauseMax, w.largePausedUntil)
}
