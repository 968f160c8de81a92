package redis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server/servertest"
)

func TestWatchNoticesAKeyThatWasCreatedAndDeleted(t *testing.T) {
	f := startFixture(t)
	c, other := f.dial(), f.dial()
	// The cluster executes the first two transactions, and the agent the others. Some of them write nothing.
	for _, command := range []string{"set other 1", "set k 1", "append k 1", "get other", "strlen k", "ping"} {
		c.expect("del k; watch k", c.do("exists k")+" OK")
		other.expect("set k 1; del k", "OK 1")
		c.expect("multi; "+command+"; exec; get k", "OK QUEUED nil nil")

		c.expect("watch k", "OK")
		other.expect("del k; set unrelated 1; del unrelated", "0 OK 1")
		require.Regexp(t, `^OK QUEUED \[`, c.do("multi; "+command+"; exec"))
	}
}

func TestWatchNoticesAChangeJustBeforeTheCommit(t *testing.T) {
	profile := servertest.StartCluster(t, 1)
	f, other := startFixtureWithProfile(t, profile, Options{}), startFixtureWithProfile(t, profile, Options{}).dial()
	c := f.dial()
	c.expect("watch k; multi; append k 1", "OK OK QUEUED")
	commit := f.requestCount.Load() + 2 // it follows a read
	f.beforeRequest.Store(new(func() {
		if f.requestCount.Load() == commit {
			other.expect("set k 1; del k", "OK 1")
		}
	}))
	c.expect("exec; get k", "nil nil")
}

// futureMachine makes the operations of level 2 need a higher level than the cluster has.
type futureMachine struct{ kv.Machine }

func (m futureMachine) FormatLevel(payload []byte) uint32 {
	return m.Machine.FormatLevel(payload) + wire.Format - 1
}

func TestWatchBelowItsFormatLevel(t *testing.T) {
	cluster := servertest.NewCluster(t, 1)
	cluster.Machine = futureMachine{}
	cluster.StartAll()
	f := startFixtureWithProfile(t, cluster.Profile, Options{Timeout: time.Minute})
	states, err := readWatchedKeys(t.Context(), f.users.Default().Client, []string{"k"})
	require.NoError(t, err)
	require.False(t, states["k"].hasLastVersion, "replicas of the lower level could not execute this")
	c := f.dial()
	c.expect("watch k; multi; set k 1; exec", "OK OK QUEUED [OK]")
	c.expect("watch k; set k 2; multi; set k 3; exec", "OK OK OK QUEUED nil")
}
