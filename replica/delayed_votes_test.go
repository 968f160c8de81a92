package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// newRestartedCluster restarts the second replica, whose votes arrive first, and keeps it from recovering its skipped
// slot. The counter receives its votes.
func newRestartedCluster(t *testing.T, voteCount *int) *testCluster {
	c := newTestCluster(t, 3)
	c.put(1, "before", "")
	c.runFor(time.Second)
	c.drop = func(e epaxos.Envelope) bool {
		if _, isVote := e.Message.(epaxos.PreAcceptReply); isVote && e.From == 2 {
			*voteCount++
		}
		_, isReply := e.Message.(epaxos.RecoverReply)
		return isReply
	}
	c.crash(1)
	c.exchangeHellos()
	c.runFor(100 * time.Millisecond)
	return c
}

func TestS9RestartDelaysNoOtherLeader(t *testing.T) {
	c := newRestartedCluster(t, new(int))
	put := c.put(0, "after", "")
	c.runFor(0)
	require.Contains(t, c.answers, put, "violation of progress: a write waits for the skipped slot")
}

func TestS9NeededVoteLeavesAfterTheRecovery(t *testing.T) {
	c := newRestartedCluster(t, new(int))
	c.nodes[2], c.drop = nil, nil
	put := c.put(0, "after", "")
	c.runFor(0)
	c.exchangeHellos() // the first replica has noticed the restart, and connects again
	c.runFor(0)
	require.Contains(t, c.answers, put, "violation of progress: the recovery or the vote waits for a timeout")
}

func TestS9VotesDoNotWaitForAnEndlessRecovery(t *testing.T) {
	voteCount := 0
	c := newRestartedCluster(t, &voteCount)
	c.put(0, "after", "")
	c.runFor(600 * time.Millisecond)
	require.NotZero(t, voteCount, "violation of progress: the vote never leaves")
}

func TestS9VoteOfALocalReaderIsNotDelayed(t *testing.T) {
	c := newLocalReadCluster(t)
	c.put(0, "before", "")
	c.runFor(time.Second)
	voted := false
	c.drop = func(e epaxos.Envelope) bool {
		_, isVote := e.Message.(epaxos.PreAcceptReply)
		voted = voted || isVote && e.From == 1
		return false
	}
	c.crash(0)
	c.exchangeHellos()
	c.put(1, "p/a", "")
	c.runFor(0) // without a tick, no recovery begins
	require.True(t, voted, "violation of progress: the leader waits for the reader")
}
