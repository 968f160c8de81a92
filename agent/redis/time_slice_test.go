package redis

import (
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/timeslice"
)

func TestRedisConnectionsUseATimeSlice(t *testing.T) {
	f := startFixture(t)
	var yields atomic.Int64
	f.stateOf(f.users.Default()).timeSlice = timeslice.New(func() { yields.Add(1) })
	c := f.dial()
	c.expect("select "+strings.Repeat("x", 1<<20), "ERR")
	require.NotZero(t, yields.Swap(0), "reading takes no time")
	c.do(strings.Repeat("ping;", 3000) + "ping")
	require.NotZero(t, yields.Load(), "commands take no time")
	yields.Store(0)
	scripts := strings.Repeat("eval 'for i = 1, 3e5 do end' 0;", 6)
	c.do(scripts + "ping")
	require.GreaterOrEqual(t, yields.Swap(0), int64(4), "steps take no time")
	c.do("multi;" + scripts + "exec")
	require.GreaterOrEqual(t, yields.Load(), int64(4), "the parts of a transaction take no time")
}
