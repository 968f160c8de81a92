package redis

import (
	"fmt"
	"io"
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	lua "github.com/yuin/gopher-lua"

	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/verification/poll"
)

// Our limits count the lengths of strings, so a short one must not keep a long one in memory.
func TestShortStringsKeepNoLongOnes(t *testing.T) {
	const count, longBytes = 256, 64 << 10
	run := scriptRun{view: &view{}}
	for name, shorten := range map[string]func(long string) any{
		"first inline argument": func(long string) any { args, _ := splitInline("ping"+long, argumentsMax); return args },
		"last inline argument":  func(long string) any { args, _ := splitInline(long+"ping", argumentsMax); return args },
		"result of a script":    func(long string) any { return run.fromLua(lua.LString(long[:4]), 0) },
	} {
		before, kept := heapBytes(), make([]any, count)
		for i := range kept {
			kept[i] = shorten(strings.Repeat(" ", longBytes))
		}
		require.Less(t, heapBytes()-before, int64(count*longBytes/2), name)
		runtime.KeepAlive(kept)
	}
}

func heapBytes() int64 {
	var stats runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

func TestShebangIsLimited(t *testing.T) {
	_, err := newScript("#!lua"+strings.Repeat(" ", shebangBytesMax)+"\nreturn 1", "")
	require.ErrorContains(t, err, "at most")
}

func TestShortRangeKeepsNoValue(t *testing.T) {
	value := []byte("a long value")
	f := startFixture(t)
	r := request{conn: newConn(f.Server, nil, 0), args: []string{"getrange", "k", "0", "0"}, db: new(int)}
	part := getRange(r).makeReply([]clients.Result{{Value: value}}).([]byte)
	require.NotSame(t, &value[0], &part[0])
}

func TestCopiesAreChargedBeforeTheyAreMade(t *testing.T) {
	c := startFixture(t).dial()
	c.expect("setrange k 1000000 x", "1000001")
	for _, pipeline := range []string{
		`eval "local s, t = ('x'):rep(1e6), {} for i = 1, 1000 do t[i] = s end redis.call(unpack(t))" 0`,
		"multi; append k x;" + strings.Repeat("getrange k 0 400000;", 2500) + "exec",
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		replies := c.do(pipeline)
		runtime.ReadMemStats(&after)
		require.Less(t, after.TotalAlloc-before.TotalAlloc, uint64(8*invocationBudgetBytes), "%.40s", pipeline)
		require.True(t, strings.HasSuffix(replies, "ERR"), "%.40s", pipeline)
	}
}

// leaveMemory reserves the memory of the default user, until it has room for about this many bytes.
func (f *fixture) leaveMemory(bytes int) (release func()) {
	const invocationBytes = 64
	others := f.memory.NewReservation(f.users.Default().Name)
	for invocation := memory.CapacityBytes; invocation >= invocationBytes; invocation /= 2 {
		for others.Fits(bytes + invocation) {
			others.TryGrow(invocation)
		}
	}
	return func() { others.Set(0) }
}

func TestParsedInputCountsAsMemory(t *testing.T) {
	f := startFixture(t)
	defer f.leaveMemory(0)()
	c := f.dial()
	_, err := io.WriteString(c, "ping"+strings.Repeat(" a", 1000)+"\r\n")
	require.NoError(t, err)
	require.Equal(t, "OOM", c.readReply())
	c.expect("multi; del"+strings.Repeat(" a", 300)+"; exec; ping", "OK OOM EXECABORT PONG")
}

func TestRefusedWatchAbortsItsTransaction(t *testing.T) {
	f := startFixture(t)
	defer f.leaveMemory(0)()
	c := f.dial()
	for _, keyCount := range []int{100, 300} { // too many for the work, and for the input
		c.expect("watch"+strings.Repeat(" a", keyCount)+"; multi; set a 1; exec", "OOM OK QUEUED EXECABORT")
	}
}

func TestOperationsCountAsMemory(t *testing.T) {
	f := startFixture(t)
	c, keys := f.dial(), ""
	for i := range 4000 { // too many different ones, so the transaction would fail with ERR after parsing
		keys += fmt.Sprint(" ", i)
	}
	defer f.leaveMemory(8 << 20)()
	c.expect("multi;"+strings.Repeat("exists"+keys+";", 7)+"exec", "OK "+strings.Repeat("QUEUED ", 7)+"OOM")
}

func TestLongKeysCountAsMemory(t *testing.T) {
	f := startFixture(t)
	c := f.dial()
	defer f.leaveMemory(3600 << 10)()
	c.expect(`eval "local p = ('x'):rep(4000) for i = 1, 125 do redis.call('exists', p..i) end" 0`, "OOM")
	c.expect(`eval "redis.call('exists', ('x'):rep(53e4))" 0`, "ERR") // another attempt cannot help
	args := []string{"exists"}
	for i := range 125 {
		args = append(args, fmt.Sprint(strings.Repeat("x", 4000), i))
	}
	_, err := io.WriteString(c, encodeCommand(args))
	require.NoError(t, err)
	require.Equal(t, "OOM", c.readReply())
}

func TestArgumentsCountBeforeTheirCommandIsComplete(t *testing.T) {
	f := startFixture(t)
	const count = 10_000
	_, err := io.WriteString(f.dial(), "*65536\r\n"+strings.Repeat("$0\r\n\r\n", count))
	require.NoError(t, err)
	poll.Until(t, "the arguments to count", func() (struct{}, bool) {
		return struct{}{}, f.memory.Total() > count*argumentOverheadBytes
	})
}

func TestOnlyKeywordsAreConvertedToLowerCase(t *testing.T) {
	require.Equal(t, "get", lowerKeyword("GeT"))
	for _, text := range []string{"\xff", "\u212aeys", strings.Repeat("A", 1000)} {
		require.Equal(t, text, lowerKeyword(text))
	}
}

func TestPanicOfAScriptIsAnError(t *testing.T) {
	require.ErrorContains(t, runOnNewStack(func() error { panic("a bug") }), "a bug")
}

func TestCopiesOfStringsDoNotCountForTheBudget(t *testing.T) {
	c := startFixture(t).dial()
	c.expect(`eval "return #('x'):rep(3e7)" 0`, "30000000")
	c.expect(`eval "return #('x'):rep(4e7)" 0`, "ERR") // not OOM, because another attempt cannot help
	replies := c.do("multi;" + strings.Repeat(`eval "return #('x'):rep(1e6)" 0;`, 30) + "exec")
	require.Equal(t, 30, strings.Count(replies, "1000000"), replies)
}
