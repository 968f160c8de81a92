package replica_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

var scanOfBob = wire.Op{Kind: wire.OpDeleteRange, Key: []byte("b/"), End: []byte("b0")}

// untilFinalStage is the time after which the quiescence of an idle cluster is in epaxos.FinalStage.
const untilFinalStage = 500 * time.Millisecond

// newDeletersCluster returns three replicas at which these users have caused a raise of the floor. The scans of
// eve's keys are stuck at the third one.
func newDeletersCluster(t *testing.T, deleters ...string) (*testCluster, *stuckScanStore) {
	const tombstonesMax = 8
	c := newTestCluster(t, 3)
	store := &stuckScanStore{Store: c.stores[2], prefix: "e/"}
	c.configs[2].Store = store
	for i := range c.nodes {
		c.configs[i].TombstonesMax = tombstonesMax
		c.start(i)
	}
	c.exchangeHellos()
	c.runFor(time.Second)
	c.setUser(wire.User{Name: "eve", Write: []string{"e/"}})
	c.setUser(wire.User{Name: "bob", Write: []string{"b/"}})
	for _, user := range deleters {
		for i := range tombstonesMax {
			for _, kind := range []wire.OpKind{wire.OpPut, wire.OpDelete} {
				c.proposeAs(user, wire.Op{Kind: kind, Key: fmt.Append(nil, user[:1], "/", i)})
				c.runFor(0)
			}
		}
	}
	c.runFor(10 * time.Second)
	store.stuck = true
	return c, store
}

func (c *testCluster) proposeAtAs(i int, user string, op wire.Op) epaxos.ProposalID {
	payload := wire.AppendOp(nil, &op)
	f, err := kv.Machine{}.Footprint(payload)
	require.NoError(c.t, err)
	return c.propose(i, epaxos.Request{Payload: payload, User: user}, f)
}

// Rule L17: whenever eve sends her scan, a global command does not make bob wait for it.
func TestGlobalCommandDoesNotFollowALongScan(t *testing.T) {
	for name, begin := range map[string]func(c *testCluster) (scan, global epaxos.ProposalID){
		"the scan is running": func(c *testCluster) (scan, global epaxos.ProposalID) {
			scan = c.proposeAtAs(1, "eve", scanOfEve)
			c.runFor(time.Second)
			return scan, c.snapshot(0, time.Minute)
		},
		"both at once": func(c *testCluster) (scan, global epaxos.ProposalID) {
			return c.proposeAtAs(0, "eve", scanOfEve), c.snapshot(0, time.Minute)
		},
		"a new epoch has just begun": func(c *testCluster) (scan, global epaxos.ProposalID) {
			c.reconfigure(0, func(*wire.Members) {})
			c.runFor(untilFinalStage)
			scan = c.proposeAtAs(0, "eve", scanOfEve)
			for c.epochs()[0] == 1 {
				c.runFor(50 * time.Millisecond)
			}
			return scan, c.snapshot(0, time.Minute)
		},
		"the leader of the scan is not quiescing yet": func(c *testCluster) (scan, global epaxos.ProposalID) {
			c.drop = func(e epaxos.Envelope) bool { return e.To == 2 }
			global = c.snapshot(0, time.Minute)
			c.runFor(100 * time.Millisecond)
			c.drop = nil
			return c.proposeAtAs(1, "eve", scanOfEve), global
		},
		"the third voter has replied": func(c *testCluster) (scan, global epaxos.ProposalID) {
			c.drop = func(e epaxos.Envelope) bool {
				_, isQuiesce := e.Message.(epaxos.Quiesce)
				return isQuiesce && e.From == 2
			}
			global = c.snapshot(0, time.Minute)
			c.runFor(500 * time.Millisecond)
			c.drop = nil
			return c.proposeAtAs(1, "eve", scanOfEve), global
		},
	} {
		t.Run(name, func(t *testing.T) {
			c, store := newDeletersCluster(t, "eve")
			scan, global := begin(c)
			c.runFor(2 * time.Second)
			other := c.proposeAtAs(2, "bob", scanOfBob)
			c.runFor(300 * time.Millisecond)
			require.Contains(t, c.answers, other, "violation of progress: bob waits for the scan of eve")
			store.stuck = false
			c.runFor(time.Second)
			c.mustAnswer(scan)
			c.mustAnswer(global)
		})
	}
}

// Rule L17: while a global command waits for the scan of eve, the deletes of bob do not make him wait, too.
func TestQuiescenceForAScanOnlyHoldsBackItsUser(t *testing.T) {
	large := wire.Op{Kind: wire.OpPut, Key: []byte("b/"), Value: make([]byte, 600<<10)}
	for name, test := range map[string]struct {
		leader int
		ofBob  []wire.Op
	}{
		"the scan is long at the leader":    {2, []wire.Op{scanOfBob, large}},
		"the scan is long at another voter": {0, []wire.Op{scanOfBob}},
	} {
		t.Run(name, func(t *testing.T) {
			c, store := newDeletersCluster(t, "eve", "bob")
			c.proposeAtAs(1, "eve", scanOfEve)
			c.runFor(5 * time.Second) // rule X16 no longer holds back eve
			global := c.snapshot(test.leader, time.Minute)
			c.runFor(time.Second)
			second := c.proposeAtAs(1, "eve", scanOfEve)
			for _, op := range slices.Repeat(test.ofBob, 10) {
				id := c.proposeAtAs(1, "bob", op)
				c.runFor(100 * time.Millisecond)
				require.Contains(t, c.answers, id, "violation of progress: bob waits for the scan of eve")
			}
			require.NotContains(t, c.answers, second, "violation of boundedness: eve prolongs the quiescence")
			require.NotContains(t, c.answers, global)
			store.stuck = false
			c.runFor(2 * time.Second)
			c.mustAnswer(global)
			c.mustAnswer(second)
		})
	}
}

func isQuiesceReply(e epaxos.Envelope) bool {
	quiesce, isQuiesce := e.Message.(epaxos.Quiesce)
	return isQuiesce && quiesce.IsReply
}

// Rule L17: eve begins a scan just before the deadline of a global command, whether it is long at its leader or not.
func TestGlobalCommandDoesNotFollowAScanAtItsDeadline(t *testing.T) {
	for _, leader := range []int{0, 2} {
		c, _ := newDeletersCluster(t, "eve")
		c.drop = isQuiesceReply
		c.snapshot(leader, time.Minute)
		c.runFor(epaxos.DefaultTiming().Recover - 50*time.Millisecond)
		scan := c.proposeAtAs(1, "eve", scanOfEve)
		c.runFor(2 * time.Second)
		c.mustAnswer(scan)
		other := c.proposeAtAs(2, "bob", scanOfBob)
		c.runFor(300 * time.Millisecond)
		require.Contains(t, c.answers, other, "violation of progress: bob waits for the scan of eve")
	}
}

// Rule L17: eve begins a scan just before her writes end the wait of a renewal.
func TestRenewalHasAFinalStageBeforeItsLimitOfBytes(t *testing.T) {
	c, _ := newDeletersCluster(t, "eve")
	c.drop = isQuiesceReply
	c.reconfigure(2, func(*wire.Members) {})
	for range 30 {
		c.proposeAtAs(1, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("e/large"), Value: make([]byte, 400<<10)})
		c.runFor(0)
	}
	c.runFor(150 * time.Millisecond)
	require.True(t, c.nodes[1].Cancel(c.proposeAtAs(1, "eve", scanOfEve)), "violation of boundedness: it is proposed")
}

// Rule L17: a leader gives up in its final stage, while another one waits for the scan of eve.
func TestStageOfALeaderExpires(t *testing.T) {
	c, _ := newDeletersCluster(t, "eve", "bob")
	c.proposeAtAs(1, "eve", scanOfEve)
	c.runFor(time.Second)
	c.snapshot(2, time.Minute)
	cancelled := c.snapshot(0, time.Minute)
	c.runFor(time.Second)
	require.True(t, c.nodes[0].Cancel(cancelled))
	c.runFor(7 * time.Second)
	other := c.proposeAtAs(1, "bob", scanOfBob)
	c.runFor(100 * time.Millisecond)
	require.Contains(t, c.answers, other, "violation of progress: bob waits for the scan of eve")
}

// Rule L17: a user with few deletes goes on scanning during quiescence, but only has one scan in flight.
func TestQuiescenceAdmitsOneScanAtATime(t *testing.T) {
	c, _ := newDeletersCluster(t)
	for _, kind := range []wire.OpKind{wire.OpPut, wire.OpDelete} {
		c.proposeAs("bob", wire.Op{Kind: kind, Key: []byte("b/")})
		c.runFor(time.Second)
	}
	global := c.snapshot(0, time.Minute)
	c.runFor(100 * time.Millisecond)
	c.proposeAtAs(1, "bob", wire.Op{Kind: wire.OpPut, Key: []byte("b/")})
	first, second := c.proposeAtAs(1, "bob", scanOfBob), c.proposeAtAs(1, "bob", scanOfBob)
	require.True(t, c.nodes[1].Cancel(c.proposeAtAs(1, "bob", scanOfBob)), "violation of boundedness: a chain is proposed")
	require.False(t, c.nodes[1].Cancel(first), "violation of progress: a single scan waits")
	c.runFor(0)
	c.mustAnswer(second)
	require.NotContains(t, c.answers, global)
	c.runFor(time.Second)
	c.mustAnswer(global)
}

// Rule L17: a write with many keys can wait for the disk as long as a scan takes.
func TestQuiescenceTreatsManyKeysAsAScan(t *testing.T) {
	c, _ := newDeletersCluster(t, "bob")
	c.snapshot(0, time.Minute)
	c.runFor(untilFinalStage)
	puts := func(count int) wire.Op {
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range count {
			txn.Then = append(txn.Then, wire.Op{Kind: wire.OpPut, Key: []byte{'b', '/', byte(i)}})
		}
		return txn
	}
	require.True(t, c.nodes[1].Cancel(c.proposeAtAs(1, "bob", puts(65))), "violation of boundedness: it is proposed")
	require.False(t, c.nodes[1].Cancel(c.proposeAtAs(1, "bob", puts(64))), "violation of progress: few keys wait")
}

// Rule L17: a replica that runs a long scan knows whom to hold back, even if it has not seen the deletes.
func TestLongScanOnlyHoldsBackItsUser(t *testing.T) {
	c, store := newDeletersCluster(t, "bob")
	c.proposeAtAs(2, "eve", scanOfEve)
	c.runFor(100 * time.Millisecond)
	global := c.snapshot(2, time.Minute)
	c.runFor(time.Second)
	put := c.proposeAtAs(2, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("e/x")})
	other := c.proposeAtAs(2, "bob", scanOfBob)
	c.runFor(300 * time.Millisecond)
	c.mustAnswer(other)
	require.False(t, c.exists(0, "e/x"))
	store.stuck = false
	c.runFor(time.Second)
	c.mustAnswer(put)
	c.mustAnswer(global)
}

// Rule L17: a scan that begins during that of another user is quiesced, too.
func TestQuiescenceCoversASecondLongScan(t *testing.T) {
	c, store := newDeletersCluster(t, "eve")
	store.prefix = ""
	c.proposeAtAs(2, "bob", scanOfBob)
	global := c.snapshot(0, time.Minute)
	c.runFor(600 * time.Millisecond)
	c.proposeAtAs(2, "eve", scanOfEve)
	c.runFor(50 * time.Millisecond)
	store.prefix = "e/"
	c.runFor(2 * time.Second)
	require.NotContains(t, c.answers, global)
}

// Rule X16: a user adds nearly nothing to the backlog behind its long scan.
func TestLongScanStopsTheCommandsOfItsUser(t *testing.T) {
	c, store := newStuckCluster(t)
	c.proposeAs("eve", withTTL(wire.OpPut, "e/a", time.Second/2))
	c.proposeAs("eve", withTTL(wire.OpPut, fmt.Sprintf("e/%02000d", 0), time.Second))
	c.runFor(0)
	store.stuck = true
	c.proposeAs("eve", wire.Op{Kind: wire.OpDeleteRange, Key: []byte("e/x"), End: []byte("e0")})
	c.runBusyFor(2 * time.Second)
	require.Equal(t, 1, c.nodes[0].Status().ExpiringKeys, "violation of boundedness: only the short key may expire")
	keepAlive := c.keepAliveOfEve(0, sessionOf(1))
	require.True(t, c.nodes[0].Cancel(keepAlive), "violation of boundedness: a keep-alive is proposed at once")
	store.stuck = false
	c.runFor(time.Second)
	require.Zero(t, c.nodes[0].Status().ExpiringKeys)
}

// Rule X16: a scan that is long at one voter delays the next scans of its user at all leaders, but nothing else, and
// not for good.
func TestLongScanAtOneVoterDelaysFurtherScans(t *testing.T) {
	for name, end := range map[string]func(c *testCluster, store *stuckScanStore){
		"the scan ends":   func(_ *testCluster, store *stuckScanStore) { store.stuck = false },
		"the voter fails": func(c *testCluster, _ *stuckScanStore) { c.nodes[2] = nil },
		"the scan lasts":  func(c *testCluster, _ *stuckScanStore) { c.runFor(2 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			c, store := newDeletersCluster(t)
			c.proposeAtAs(0, "eve", scanOfEve)
			c.runFor(time.Second)
			scan, other := c.proposeAtAs(0, "eve", scanOfEve), c.proposeAtAs(0, "bob", scanOfBob)
			put := c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("e/x")})
			c.runFor(time.Second)
			c.mustAnswer(other)
			c.mustAnswer(put)
			require.NotContains(t, c.answers, scan, "violation of boundedness: scans pile up at the third voter")
			end(c, store)
			c.runFor(1500 * time.Millisecond)
			c.mustAnswer(scan)
		})
	}
}

func (c *testCluster) keepAliveOfEve(i int, lease epaxos.SessionID) epaxos.ProposalID {
	payload := wire.AppendSessionOp(nil, &wire.SessionOp{Kind: wire.SessionKeepAlive})
	return c.propose(i, epaxos.Request{Session: lease, Payload: payload, User: "eve"}, nil)
}

// Rule X16: the keep-alives at a replica with a long scan still reach the others.
func TestLeaseSurvivesALongScanOfItsUser(t *testing.T) {
	c, store := newDeletersCluster(t)
	lease := sessionOf(1000)
	c.sessionOpAs("eve", lease, wire.SessionGrantLease)
	c.proposeAs("eve", putWithLease("e/lock", lease))
	c.runFor(0)
	c.proposeAtAs(2, "eve", wire.Op{Kind: wire.OpDeleteRange, Key: []byte("e/x"), End: []byte("e0")})
	for range 200 {
		c.keepAliveOfEve(2, lease)
		c.runFor(100 * time.Millisecond)
	}
	store.stuck = false
	c.runFor(time.Second)
	require.True(t, c.exists(2, "e/lock"))
}

// Rule X16: the backlog of eve does not make a brief scan of bob a long one.
func TestBriefScanDoesNotStopItsUser(t *testing.T) {
	c, store := newStuckCluster(t)
	store.stuck = true
	c.proposeAs("eve", scanOfEve)
	c.proposeAs("bob", scanOfBob)
	c.runBusyFor(50 * time.Millisecond)
	store.prefix = "e/"
	c.runBusyFor(500 * time.Millisecond)
	c.turnUntilAnswered(t, c.proposeAs("bob", wire.Op{Kind: wire.OpPut, Key: []byte("b/")}))
}

// Rule X16: when a long scan of bob has ended, he does not wait for the backlog of eve.
func TestUserResumesAfterItsLongScan(t *testing.T) {
	c, store := newStuckCluster(t)
	store.stuck = true
	c.proposeAs("eve", scanOfEve)
	scan := c.proposeAs("bob", scanOfBob)
	c.runBusyFor(400 * time.Millisecond)
	store.prefix = "e/"
	c.turnUntilAnswered(t, scan)
	put := c.proposeAs("bob", wire.Op{Kind: wire.OpPut, Key: []byte("b/")})
	c.runBusyFor(200 * time.Millisecond)
	require.Contains(t, c.answers, put, "violation of progress: bob waits for the backlog of eve")
}

// Rule X16: a user must not fill its backlog in the short gaps of a chain of scans.
func TestUserWaitsUntilItsLastScan(t *testing.T) {
	c, store := newStuckCluster(t)
	store.stuck = true
	first := c.proposeAs("eve", wire.Op{Kind: wire.OpDeleteRange, Key: []byte("e/a"), End: []byte("e/c")})
	c.proposeAs("eve", wire.Op{Kind: wire.OpTxn, Then: []wire.Op{ // it is large, so it begins a new turn (rule X13)
		{Kind: wire.OpDeleteRange, Key: []byte("e/b"), End: []byte("e/d")},
		{Kind: wire.OpPut, Key: []byte("e/large"), Value: make([]byte, 200<<10)},
	}})
	c.runBusyFor(400 * time.Millisecond)
	put := c.proposeAs("eve", wire.Op{Kind: wire.OpPut, Key: []byte("e/x")})
	store.prefix = "e/b"
	c.turnUntilAnswered(t, first)
	c.runBusyFor(200 * time.Millisecond)
	require.True(t, c.nodes[0].Cancel(put), "violation of boundedness: a put is proposed between two scans")
}

// Rule L17: a renewal waits for a scan at its leader for a minute, and nobody else does meanwhile.
func TestRenewalWaitsForTheLongScansOfItsLeader(t *testing.T) {
	c, _ := newDeletersCluster(t)
	c.proposeAs("eve", scanOfEve)
	c.runFor(time.Second)
	c.reconfigure(2, func(*wire.Members) {})
	c.runFor(50 * time.Second)
	require.EqualValues(t, 1, c.epochs()[0], "violation of progress: the renewal has followed the scan")
	other := c.proposeAtAs(2, "bob", wire.Op{Kind: wire.OpPut, Key: []byte("b/"), Value: make([]byte, 600<<10)})
	c.runFor(500 * time.Millisecond)
	require.Contains(t, c.answers, other, "violation of progress: bob waits for the scan of eve")
	c.runFor(15 * time.Second)
	require.EqualValues(t, 2, c.epochs()[0])
}

func TestEndlessScanDoesNotKeepOutAGlobalCommand(t *testing.T) {
	c, _ := newDeletersCluster(t, "eve")
	c.proposeAs("eve", scanOfEve)
	global := c.snapshot(0, time.Minute)
	c.runFor(epaxos.DefaultTiming().Recover + 2*time.Second)
	c.mustAnswer(global)
}

func TestOldDeletesNeedNoQuiescence(t *testing.T) {
	c, _ := newDeletersCluster(t, "eve")
	for range 4 {
		c.now += time.Hour
		c.runFor(5 * time.Second)
	}
	global := c.snapshot(0, time.Minute)
	c.runFor(0)
	c.mustAnswer(global)
}

// Rule L17: a leader that has not seen the deletes, for example after a restart, relies on the report of a voter.
func TestGlobalCommandWaitsForAReportedScan(t *testing.T) {
	c, store := newDeletersCluster(t)
	c.proposeAtAs(0, "eve", scanOfEve)
	c.runFor(time.Second)
	global := c.snapshot(0, time.Minute)
	c.runFor(2 * time.Second)
	other := c.proposeAtAs(2, "bob", scanOfBob)
	c.runFor(300 * time.Millisecond)
	require.Contains(t, c.answers, other, "violation of progress: bob waits for the scan of eve")
	store.stuck = false
	c.runFor(time.Second)
	c.mustAnswer(global)
}

// Rule X16: only the scans wait, even if another limit has queued a put behind them.
func TestPutDoesNotQueueBehindADelayedScan(t *testing.T) {
	c, _ := newDeletersCluster(t)
	c.proposeAtAs(0, "eve", scanOfEve)
	c.runFor(time.Second)
	c.proposeAtAs(0, "eve", scanOfEve)
	c.nodes[0].HoldUsers(c.now, []string{"eve"})
	put := c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpPut, Key: []byte("e/x")})
	c.nodes[0].HoldUsers(c.now, nil)
	c.runFor(300 * time.Millisecond)
	c.mustAnswer(put)
}

// Rule H6: the second page of a state comes from a replica that is busy with the scan of eve.
func TestMovedWatchOnlyWaitsForItsKeys(t *testing.T) {
	c, store := newDeletersCluster(t)
	nextPage := func(i int, prefix string, token []byte) epaxos.ProposalID {
		c.lastProposal++
		require.NoError(t, c.nodes[i].Watch(c.now, replica.Poll{Proposal: c.lastProposal, Request: wire.WatchRequest{
			From: []byte(prefix + "/"), End: []byte(prefix + "0"), WithState: true, BytesMax: 1, Token: token,
		}}))
		c.runFor(100 * time.Millisecond)
		return c.lastProposal
	}
	tokenOf := func(id epaxos.ProposalID) wire.WatchToken {
		page, err := wire.DecodeWatchResult(c.mustAnswer(id).Result)
		require.NoError(t, err)
		token, err := wire.DecodeWatchToken(page.Token)
		require.NoError(t, err)
		return token
	}
	for _, key := range []string{"b/1", "b/2", "e/1", "e/2"} {
		c.put(0, key, "x")
	}
	c.runFor(time.Second)
	ofBob := tokenOf(nextPage(0, "b", nil))
	ofBob.Delivered.Columns[0].Prefix++ // as if the first replica had executed the scan, and its messages were late
	moved := nextPage(2, "b", wire.AppendWatchToken(nil, &ofBob))
	require.NotContains(t, c.answers, moved, "violation of watch: an unknown instance may change the keys")
	c.proposeAtAs(0, "eve", wire.Op{Kind: wire.OpDeleteRange, Key: []byte("e/x"), End: []byte("e0")})
	c.runFor(100 * time.Millisecond)
	require.Contains(t, c.answers, moved, "violation of progress: bob waits for the scan of eve")
	next := tokenOf(moved)
	require.True(t, next.Delivered.Covers(&ofBob.Delivered), "violation of watch: the token has shrunk")

	ofEve := tokenOf(nextPage(0, "e", nil))
	column := &ofEve.Delivered.Columns[0] // the scan is its last instance, which we put above a gap
	column.Prefix, column.Above = column.Prefix-2, []wire.InstanceRun{{First: column.Prefix, Last: column.Prefix}}
	moved = nextPage(2, "e", wire.AppendWatchToken(nil, &ofEve))
	require.NotContains(t, c.answers, moved, "violation of watch: the state lacks a change in the token")
	store.stuck = false
	c.runFor(time.Second)
	c.mustAnswer(moved)
}
