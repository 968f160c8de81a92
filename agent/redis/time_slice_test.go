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
	for range 4 {
		_ = c.do("eval 'for i = 1, 1e6 do end' 0")
	}
	require.GreaterOrEqual(t, yields.Load(), int64(3), "steps take no time")
}
