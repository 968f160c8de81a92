package replica_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/ttl"
	"github.com/epaxos/epaxos/internal/wire"
)

func jobKey(id string) string {
	return wire.JobKey{Queue: "q", Folder: wire.JobsWaiting, Time: time.UnixMilli(1), ID: id}.String()
}

var takeOne = wire.Op{
	Kind: wire.OpTakeDue, Key: []byte("q/"), Limit: 1, Job: &wire.JobStep{DueMillis: 10, EndMillis: 1e6, AttemptsMax: 1},
}

func takenIDs(r wire.Result) (ids string) {
	for _, pair := range r.Pairs {
		name, _ := wire.ParseJobKey(string(pair.Key))
		ids += name.ID
	}
	return ids
}

// Rule I1.
func TestLeaderPassesJobsThatOpenTakesHave(t *testing.T) {
	c := newTestCluster(t, 3).withoutHomes()
	for _, id := range []string{"a", "b"} {
		c.execute(0, wire.Op{Kind: wire.OpPut, Key: []byte(jobKey(id))})
	}
	first := c.proposeAtAs(0, "", takeOne)
	c.turn(0) // replica 2 learns of the take
	second := c.proposeAtAs(1, "", takeOne)
	require.Equal(t, "a,b", takenIDs(c.awaitResult(first))+","+takenIDs(c.awaitResult(second)), "violation of progress: a job that is due is not handed out")
}

// Rules I1 and E8.
func TestLeaderChoosesNoJobWhoseTTLHasEnded(t *testing.T) {
	c := newExpiryCluster(t, ttl.Config{})
	c.execute(0, withTTL(wire.OpPut, jobKey("a"), time.Second))
	c.execute(0, wire.Op{Kind: wire.OpPut, Key: []byte(jobKey("b"))})
	c.now += 2 * time.Second
	first := c.awaitResult(c.proposeAtAs(2, "", takeOne))
	require.Empty(t, takenIDs(first), "violation of linearizability: the job has expired")
	require.NotNil(t, first.NextKey)
	c.runFor(100 * time.Millisecond)
	require.Equal(t, "b", takenIDs(c.execute(2, takeOne)))
}

// Rules I1 and Y7.
func TestLeaderChoosesNoJobThatACallWaitsFor(t *testing.T) {
	c, call := newCallCluster(t, func(config *replica.Config) { config.Runner = hangingRunner{} })
	for _, id := range []string{"a", "b"} {
		c.execute(0, wire.Op{Kind: wire.OpPut, Key: []byte(jobKey(id))})
	}
	call(0, jobKey("a"))
	c.runFor(100 * time.Millisecond)
	require.Equal(t, "b", takenIDs(c.execute(1, takeOne)), "violation of progress: the take has overtaken the call")
}
