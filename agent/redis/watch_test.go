package redis

import (
	"testing"

	"github.com/stretchr/testify/require"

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
