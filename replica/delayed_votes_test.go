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
	c.runFor(400 * time.Millisecond)
	c.nodes[2], c.drop = nil, nil
	put := c.put(0, "after", "")
	c.runFor(500 * time.Millisecond) // the Recover is repeated, but not the PreAccept
	require.Contains(t, c.answers, put, "violation of progress: the vote still waits")
}

func TestS9VotesDoNotWaitForAnEndlessRecovery(t *testing.T) {
	voteCount := 0
	c := newRestartedCluster(t, &voteCount)
	c.put(0, "after", "")
	c.runFor(1100 * time.Millisecond)
	require.NotZero(t, voteCount, "violation of progress: the vote never leaves")
}
