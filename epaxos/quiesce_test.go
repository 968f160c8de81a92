package epaxos_test

import (
	"cmp"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

var (
	globalFootprint = epaxos.Footprint{{Mode: epaxos.Everything, Space: epaxos.SpaceControl}}
	quiesceRequest  = epaxos.Quiesce{Epoch: 1, Stage: epaxos.BacklogStage}
	quiesceReply    = epaxos.Quiesce{Epoch: 1, IsReply: true, Stage: epaxos.BacklogStage}
	finalRequest    = epaxos.Quiesce{Epoch: 1, Stage: epaxos.FinalStage}
	finalReply      = epaxos.Quiesce{Epoch: 1, IsReply: true, Stage: epaxos.FinalStage}
)

func (l *singleReplica) proposeLarge(id epaxos.ProposalID) {
	require.NoError(l.t, l.Propose(0, id, epaxos.Request{User: "heavy", Payload: make([]byte, 600<<10)}, writeFootprint("large")))
	l.turn()
}

// tickWithPeers ticks while both peers show that they are running.
func (l *singleReplica) tickWithPeers(now time.Duration) {
	for _, from := range []epaxos.ReplicaID{2, 3} {
		l.Step(now, epaxos.Envelope{From: from, To: 1, Message: epaxos.Probe{Epoch: 1, SentAt: now, IsReply: true}})
	}
	l.Tick(now)
	l.turn()
}

func (l *singleReplica) executeOwn(slot epaxos.Slot) {
	l.commit(ownInstance(slot))
	l.Executed(0, []epaxos.InstanceID{ownInstance(slot)})
	l.tickWithPeers(0)
}

func (l *singleReplica) hasSent(to epaxos.ReplicaID, m epaxos.Quiesce) bool {
	return slices.ContainsFunc(l.sent, func(e epaxos.Envelope) bool { return e.To == to && e.Message == m })
}

// Rule L17: under heavy load, a global command waits for quiescence, but not forever.
func TestL17GlobalCommandWaitsForQuiescence(t *testing.T) {
	timing := epaxos.DefaultTiming()
	for name, end := range map[string]func(l *singleReplica){
		"all reply":        func(l *singleReplica) { l.deliver(2, quiesceReply); l.deliver(3, quiesceReply) },
		"one is suspected": func(l *singleReplica) { l.deliver(2, quiesceReply); l.Suspect(0, 3, true) },
		"one stays behind": func(l *singleReplica) {
			l.deliver(2, quiesceReply)
			l.tickWithPeers(0)
			l.wantSlots("with a quorum", 1)
			l.tickWithPeers(timing.Resend)
		},
		"nobody replies": func(l *singleReplica) { l.tickWithPeers(timing.Recover) },
		"the memory grows before a renewal": func(l *singleReplica) {
			l.propose(3, epaxos.Footprint{{Mode: epaxos.Everything, Space: epaxos.SpaceEpoch}})
			l.Cancel(3)
			command := &epaxos.Command{Requests: []epaxos.Request{{Payload: make([]byte, 17<<20)}}, Footprint: writeFootprint("x")}
			l.deliver(2, epaxos.PreAccept{ID: reconfigureID, Command: command, Initial: make(epaxos.Dependencies, 3)})
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newSingleReplica(t, 1, epaxos.DefaultLimits())
			l.proposeLarge(1)
			l.propose(2, globalFootprint)
			l.executeOwn(1)
			l.wantSlots("without replies", 1)
			require.True(t, l.hasSent(2, quiesceRequest) && l.hasSent(3, quiesceRequest))
			end(l)
			l.tickWithPeers(0)
			l.wantSlots("after the quiescence", 1, 2)
		})
	}
}

func TestL17LightLoadNeedsNoQuiescence(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.propose(1, writeFootprint("x"))
	l.propose(2, globalFootprint)
	l.wantSlots("under light load", 1, 2)
	l.deliver(2, epaxos.Announcement{ID: reconfigureID, Footprint: writeFootprint("x")})
	l.propose(3, globalFootprint)
	l.wantSlots("after an announcement", 1, 2)
}

func TestL17ExpectedLoadNeedsQuiescence(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.ExpectBursts(0)
	l.propose(1, globalFootprint)
	require.Len(t, l.Cancellable(), 1, "violation of progress: it may follow a burst at another leader")
	l.tickWithPeers(0)
	l.deliver(2, quiesceReply)
	l.deliver(3, quiesceReply)
	l.tickWithPeers(0)
	l.tickWithPeers(0)
	require.True(t, l.ExpectsGlobalCommand(), "violation of progress: it may follow a burst after the replies")
}

func TestL17OnlyTheFinalStageAnnouncesAGlobalCommand(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.deliver(2, epaxos.Quiesce{Epoch: 1, Stage: epaxos.ScanStage})
	require.False(t, l.ExpectsGlobalCommand(), "violation of progress: all windows are small for up to a minute")
	require.False(t, l.HoldsLargeCommands())
	l.deliver(2, quiesceRequest)
	require.True(t, l.HoldsLargeCommands())
	require.False(t, l.ExpectsGlobalCommand(), "violation of progress: the backlog of one user keeps all windows small")
	l.deliver(2, finalRequest)
	require.True(t, l.ExpectsGlobalCommand())
}

func TestL17LeaderAsksAgainAfterAnotherGlobalCommand(t *testing.T) {
	l, _ := newQuiescingReplica(t)
	command := &epaxos.Command{Requests: []epaxos.Request{{}}, Footprint: globalFootprint}
	l.deliver(2, epaxos.PreAccept{ID: reconfigureID, Command: command, Initial: make(epaxos.Dependencies, 3)})
	l.Executed(0, []epaxos.InstanceID{reconfigureID})
	l.sent = nil
	l.tickWithPeers(0)
	require.True(t, l.hasSent(2, quiesceRequest), "violation of progress: the other leader is faster again")
}

func TestL17QuiescenceOnlyHoldsBackHeavyUsers(t *testing.T) {
	for name, end := range map[string]func(l *singleReplica){
		"the requester fails": func(l *singleReplica) { l.tickWithPeers(epaxos.DefaultTiming().Resend) },
		"the command is executed and the next request arrives": func(l *singleReplica) {
			command := &epaxos.Command{Requests: []epaxos.Request{{}}, Footprint: globalFootprint}
			l.deliver(2, epaxos.PreAccept{ID: reconfigureID, Command: command, Initial: make(epaxos.Dependencies, 3)})
			l.deliver(2, quiesceRequest)
			l.wantSlots("before the global command is executed", 1, 2)
			l.Executed(0, []epaxos.InstanceID{reconfigureID})
			l.deliver(2, quiesceRequest)
		},
	} {
		t.Run(name, func(t *testing.T) {
			l := newSingleReplica(t, 1, epaxos.DefaultLimits())
			l.proposeLarge(1)
			l.deliver(2, quiesceRequest)
			l.proposeLarge(2)
			l.propose(3, writeFootprint("small"))
			l.tickWithPeers(0)
			require.False(t, l.hasSent(2, quiesceReply))
			l.executeOwn(1)
			require.True(t, l.hasSent(2, quiesceReply) && !l.hasSent(3, quiesceReply))
			l.wantSlots("during the quiescence", 1, 2)
			end(l)
			l.wantSlots("after the quiescence", 1, 2, 3)
		})
	}
}

// A global command also waits for what its dependencies come to depend on.
func TestL17NothingSlowJoinsAKnownGlobalCommand(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.propose(1, globalFootprint)
	l.proposeLarge(2)
	l.propose(3, writeFootprint("early"))
	l.propose(4, globalFootprint)
	require.Equal(t, []epaxos.ProposalID{2}, l.Cancellable(), "violation of progress: a large command joins")
	l.commit(ownInstance(1))
	l.propose(5, writeFootprint("late"))
	l.tickWithPeers(epaxos.DefaultTiming().Resend)
	require.Equal(t, []epaxos.ProposalID{2, 5}, l.Cancellable(), "violation of progress: the chain can grow")
	l.Executed(0, []epaxos.InstanceID{ownInstance(1)})
	require.Empty(t, l.Cancellable(), "violation of progress: the next global command extends the wait")
}

// The leases of a heavy user must not expire while its large commands wait for the end of quiescence.
func TestL17KeepAlivesPassDuringQuiescence(t *testing.T) {
	l, lease := newSingleReplica(t, 1, epaxos.DefaultLimits()), epaxos.SessionID{1}
	for id := range epaxos.ProposalID(5) {
		l.proposeLarge(id + 1)
	}
	l.deliver(2, quiesceRequest)
	l.wantSlots("at the limit of bytes", 1, 2, 3, 4)
	footprint := epaxos.Footprint{{Mode: epaxos.Write, Space: epaxos.SpaceSession, Key: lease.Key()}}
	l.HoldProposals(0, true) // so that it joins the queue
	require.NoError(t, l.Propose(0, 6, epaxos.Request{User: "heavy", Session: lease}, footprint))
	l.HoldProposals(0, false)
	l.turn()
	l.wantSlots("after a keep-alive", 1, 2, 3, 4, 5)
}

// newQuiescingReplica returns a quiesced replica at which a large command and then a global one of the same user wait.
func newQuiescingReplica(t *testing.T) (l *singleReplica, global epaxos.ProposalID) {
	l, global = newSingleReplica(t, 1, epaxos.DefaultLimits()), 10
	for id := range epaxos.ProposalID(5) {
		l.proposeLarge(id + 1)
	}
	require.NoError(t, l.Propose(0, global, epaxos.Request{User: "heavy"}, globalFootprint))
	l.tickWithPeers(0)
	for slot := range epaxos.Slot(4) {
		l.executeOwn(slot + 1)
	}
	require.Equal(t, []epaxos.ProposalID{5, global}, l.Cancellable())
	return l, global
}

func TestL17GlobalCommandPassesTheLargeOnesOfItsUser(t *testing.T) {
	l, _ := newQuiescingReplica(t)
	l.deliver(2, quiesceReply)
	l.deliver(3, quiesceReply)
	l.tickWithPeers(0)
	require.Equal(t, []epaxos.ProposalID{5}, l.Cancellable(), "violation of progress")
}

func TestL17GlobalCommandWaitsForASaturatedVoter(t *testing.T) {
	l, global := newQuiescingReplica(t)
	l.SetLongScans(0, epaxos.LongScanUsers{Chained: []string{"eve"}})
	none := make(epaxos.Dependencies, 3)
	l.deliver(3, epaxos.Gossip{Epoch: 1, Executed: none, HighestSlots: none, Stable: none, Pressure: 1})
	l.deliver(2, quiesceReply)
	l.tickWithPeers(epaxos.DefaultTiming().Resend)
	require.Contains(t, l.Cancellable(), global, "violation of progress: it follows the backlog of the third voter")
}

func TestL17ReplyWaitsForAScanOnItsWay(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.SetLongScans(0, epaxos.LongScanUsers{Possible: []string{"eve"}})
	l.deliver(3, quiesceRequest)
	scan := &epaxos.Command{Requests: []epaxos.Request{{User: "eve"}}, Footprint: epaxos.Footprint{{Mode: epaxos.Write, Range: true}}}
	l.deliver(2, epaxos.PreAccept{ID: reconfigureID, Command: scan, Initial: make(epaxos.Dependencies, 3)})
	l.tickWithPeers(0)
	l.tickWithPeers(epaxos.DefaultTiming().Resend / 2)
	require.False(t, l.hasSent(3, quiesceReply), "violation of progress: the global command would follow the scan")
}

// newFinalStageReplica returns a replica whose global command has just entered the final stage.
func newFinalStageReplica(t *testing.T) (l *singleReplica, global epaxos.ProposalID) {
	l, global = newQuiescingReplica(t)
	l.SetLongScans(0, epaxos.LongScanUsers{Possible: []string{"eve"}})
	l.deliver(2, quiesceReply)
	l.deliver(3, quiesceReply)
	l.tickWithPeers(0)
	l.tickWithPeers(0)
	require.True(t, l.hasSent(2, finalRequest), "violation of progress: a scan of eve may be in flight")
	return l, global
}

func TestL17FinalStageNeedsItsOwnReplies(t *testing.T) {
	l, global := newFinalStageReplica(t)
	l.deliver(2, finalReply)
	l.deliver(3, quiesceReply)
	l.tickWithPeers(epaxos.DefaultTiming().Resend / 2)
	require.Contains(t, l.Cancellable(), global, "violation of progress: a reply of the backlog stage counts")
	l.deliver(3, finalReply)
	l.tickWithPeers(0)
	require.NotContains(t, l.Cancellable(), global)
}

func TestL17FinalStageIsShort(t *testing.T) {
	timing := epaxos.DefaultTiming()
	l, global := newFinalStageReplica(t)
	l.tickWithPeers(timing.Resend)
	l.sent = nil
	l.tickWithPeers(timing.Resend)
	require.True(t, l.hasSent(2, quiesceRequest), "violation of progress: the scans of eve wait for a backlog")
	l.deliver(2, quiesceReply)
	l.deliver(3, quiesceReply)
	l.tickWithPeers(timing.Resend * 3 / 2)
	l.tickWithPeers(0)
	require.False(t, l.hasSent(2, finalRequest), "violation of progress: the scans of eve get no time")
	l.tickWithPeers(timing.Recover)
	require.Contains(t, l.Cancellable(), global, "violation of progress: the deadline skips the final stage")
	l.tickWithPeers(timing.Recover + timing.Resend)
	require.NotContains(t, l.Cancellable(), global)
}

func TestL17OtherGlobalCommandsDoNotExtendTheDeadline(t *testing.T) {
	timing := epaxos.DefaultTiming()
	l, global := newFinalStageReplica(t)
	command, id := &epaxos.Command{Requests: []epaxos.Request{{}}, Footprint: globalFootprint}, reconfigureID
	l.Cancel(5) // it would stay uncommitted
	for now := time.Duration(0); now <= timing.Recover+timing.Resend; now += 100 * time.Millisecond {
		l.deliver(2, epaxos.PreAccept{ID: id, Command: command, Initial: make(epaxos.Dependencies, 3)})
		l.deliver(2, epaxos.Commit{ID: id, Value: epaxos.Value{Kind: epaxos.Known}, Deps: make(epaxos.Dependencies, 3)})
		l.Executed(now, []epaxos.InstanceID{id})
		l.tickWithPeers(now)
		id.Slot++
	}
	require.NotContains(t, l.Cancellable(), global, "violation of progress: it is never proposed")
}

func TestL17ReportsOnlyRestartTheFirstDeadline(t *testing.T) {
	timing, none := epaxos.DefaultTiming(), make(epaxos.Dependencies, 3)
	l, global := newQuiescingReplica(t)
	for now := time.Duration(0); now <= 2*(timing.Recover+timing.Resend); now += 100 * time.Millisecond {
		users := []string{now.String()}
		l.deliver(3, epaxos.Gossip{Epoch: 1, Executed: none, HighestSlots: none, Stable: none, LongScans: users})
		l.SetLongScans(now, epaxos.LongScanUsers{})
		l.tickWithPeers(now)
	}
	require.NotContains(t, l.Cancellable(), global, "violation of progress: one voter delays it for a minute")
}

func TestL17ReportedUserIsHeldBackUnlessItsVoterHasFailed(t *testing.T) {
	for _, hasFailed := range []bool{false, true} {
		l, none := newSingleReplica(t, 1, epaxos.DefaultLimits()), make(epaxos.Dependencies, 3)
		l.deliver(3, epaxos.Gossip{Epoch: 1, Executed: none, HighestSlots: none, Stable: none, LongScans: []string{"eve"}})
		l.Suspect(time.Hour, 3, hasFailed)
		l.deliver(2, quiesceRequest)
		l.SetLongScans(0, epaxos.LongScanUsers{})
		require.NoError(t, l.Propose(0, 1, epaxos.Request{User: "eve"}, epaxos.Footprint{{Mode: epaxos.Write, Range: true}}))
		require.Equal(t, hasFailed, len(l.Cancellable()) == 0)
	}
}

func TestL17FinalStageHeedsAReportedScan(t *testing.T) {
	l, global := newFinalStageReplica(t)
	none := make(epaxos.Dependencies, 3)
	l.deliver(2, finalReply)
	l.deliver(3, epaxos.Gossip{Epoch: 1, Executed: none, HighestSlots: none, Stable: none, LongScans: []string{"eve"}})
	l.SetLongScans(0, epaxos.LongScanUsers{Possible: []string{"eve"}})
	l.tickWithPeers(epaxos.DefaultTiming().Resend)
	require.Contains(t, l.Cancellable(), global, "violation of progress: it follows the scan at the third voter")
}

func TestX16RunningScanIsReportedAtOnce(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.tickWithPeers(time.Minute)
	l.SetLongScans(0, epaxos.LongScanUsers{Running: []string{"eve"}})
	l.tickWithPeers(time.Minute + time.Millisecond)
	require.True(t, slices.ContainsFunc(l.sent, func(e epaxos.Envelope) bool {
		gossip, isGossip := e.Message.(epaxos.Gossip)
		return isGossip && len(gossip.LongScans) > 0
	}), "violation of progress: the final stage of a quiescence can end before the report")
}

func TestL17VoterFollowsTheLatestStage(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	l.SetLongScans(0, epaxos.LongScanUsers{Possible: []string{"eve"}})
	scan := func(id epaxos.ProposalID) {
		require.NoError(t, l.Propose(0, id, epaxos.Request{User: "eve"}, epaxos.Footprint{{Mode: epaxos.Write, Range: true}}))
		l.turn()
	}
	l.deliver(2, quiesceRequest)
	l.tickWithPeers(epaxos.DefaultTiming().Resend / 2)
	scan(1)
	scan(2)
	l.wantSlots("in the backlog stage", 1)
	l.deliver(3, finalRequest)
	l.deliver(2, quiesceRequest)
	l.tickWithPeers(epaxos.DefaultTiming().Resend)
	require.False(t, l.hasSent(3, finalReply), "violation of progress: the global command would follow the scan")
	l.executeOwn(1)
	require.True(t, l.hasSent(3, finalReply))
	l.wantSlots("in the final stage", 1)
}

func TestL17DeadlineWaitsForTheCommitsOfTheBacklog(t *testing.T) {
	timing := epaxos.DefaultTiming()
	for name, c := range map[string]struct {
		announcedAt, wait time.Duration
		isSuspected       bool
		user              string
		space             epaxos.Space
	}{
		"on a narrow link":             {wait: time.Minute},
		"of a failed leader":           {wait: timing.Recover, isSuspected: true},
		"after the first ones":         {wait: timing.Recover, announcedAt: time.Second},
		"before a removal of its user": {wait: timing.Recover, user: "admin"},
		"before a change of members":   {wait: timing.Recover, space: epaxos.SpaceEpoch},
	} {
		l, global := newSingleReplica(t, 1, epaxos.DefaultLimits()), epaxos.ProposalID(2)
		l.proposeLarge(1)
		l.executeOwn(1)
		f := epaxos.Footprint{{Mode: epaxos.Everything, Space: cmp.Or(c.space, epaxos.SpaceControl)}}
		require.NoError(t, l.Propose(0, global, epaxos.Request{User: c.user}, f))
		l.Suspect(0, 2, c.isSuspected)
		for now := time.Duration(0); now < c.wait; now += 100 * time.Millisecond {
			if now == c.announcedAt {
				l.deliver(2, epaxos.Announcement{ID: reconfigureID, Footprint: writeFootprint("x")})
			}
			l.tickWithPeers(now)
		}
		require.Contains(t, l.Cancellable(), global, "violation of progress: all users wait for a command %s", name)
		l.tickWithPeers(c.wait)
		require.NotContains(t, l.Cancellable(), global, name)
	}
}

func TestL17RetryDoesNotExtendQuiescence(t *testing.T) {
	l, global := newQuiescingReplica(t)
	require.True(t, l.Cancel(global))
	l.tickWithPeers(time.Second)
	l.propose(global+1, globalFootprint)
	l.tickWithPeers(epaxos.DefaultTiming().Recover)
	require.Empty(t, l.Cancellable())
}

func TestL17GlobalCommandPassesTheWideOnesOfItsUser(t *testing.T) {
	l := newSingleReplica(t, 1, epaxos.DefaultLimits())
	for id := range epaxos.ProposalID(epaxos.DefaultLimits().InFlightPerKey + 1) {
		l.propose(id+1, epaxos.Footprint{{Mode: epaxos.Write, Range: true}})
	}
	l.propose(100, globalFootprint)
	require.Len(t, l.Cancellable(), 1)
}

func TestL17AnotherGlobalCommandVoidsTheReplies(t *testing.T) {
	l, global := newQuiescingReplica(t)
	l.deliver(2, quiesceReply)
	command := &epaxos.Command{Requests: []epaxos.Request{{}}, Footprint: globalFootprint}
	l.deliver(2, epaxos.PreAccept{ID: reconfigureID, Command: command, Initial: make(epaxos.Dependencies, 3)})
	l.Executed(0, []epaxos.InstanceID{reconfigureID})
	l.deliver(3, quiesceReply)
	l.tickWithPeers(0)
	require.Equal(t, []epaxos.ProposalID{global}, l.Cancellable())
}

func TestL17ReplyWaitsForCommandsWithoutAnInstance(t *testing.T) {
	for name, prepare := range map[string]func(l *singleReplica){
		"announced": func(l *singleReplica) {
			l.deliver(2, epaxos.Announcement{ID: reconfigureID, Footprint: writeFootprint("x")})
		},
		"short, and admitted in the same turn": func(l *singleReplica) {
			require.NoError(t, l.Propose(0, 1, epaxos.Request{}, writeFootprint("x")))
		},
		"admitted in the same turn": func(l *singleReplica) {
			require.NoError(t, l.Propose(0, 1, epaxos.Request{Payload: make([]byte, 600<<10)}, writeFootprint("x")))
		},
	} {
		l := newSingleReplica(t, 1, epaxos.DefaultLimits())
		prepare(l)
		l.deliver(3, quiesceRequest)
		l.tickWithPeers(0)
		require.False(t, l.hasSent(3, quiesceReply), name)
	}
}

// The deadline passes while the Reconfigure of a peer pauses all proposals.
func TestL17LaterGlobalCommandDoesNotExtendTheWait(t *testing.T) {
	l, deadline := newSingleReplica(t, 1, epaxos.DefaultLimits()), epaxos.DefaultTiming().Recover
	l.proposeLarge(1)
	l.propose(2, globalFootprint)
	l.executeOwn(1)
	l.deliver(2, epaxos.PreAccept{
		ID: reconfigureID, Command: &epaxos.Command{Footprint: reconfigureFootprint}, Initial: make(epaxos.Dependencies, 3),
	})
	l.tickWithPeers(deadline)
	l.propose(3, globalFootprint)
	require.True(t, l.Cancel(3))
	l.sent = nil
	deadline += time.Second
	l.tickWithPeers(deadline)
	require.False(t, l.hasSent(2, quiesceRequest), "violation of progress: a paused replica keeps the others quiescent")

	next := newSingleReplica(t, 2, epaxos.DefaultLimits())
	next.InheritQuiescence(l.Replica)
	for _, u := range l.EndEpoch(deadline, []epaxos.InstanceID{reconfigureID}) {
		next.ProposeUnfinished(deadline, u)
	}
	require.Equal(t, []epaxos.ProposalID{2}, next.Cancellable())
	next.Tick(deadline)
	require.Empty(t, next.Cancellable(), "violation of progress")
}
