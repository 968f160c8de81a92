package redis

import (
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	lua "github.com/yuin/gopher-lua"
)

// Our limits count the lengths of strings, so a short one must not keep a long one in memory.
func TestShortStringsKeepNoLongOnes(t *testing.T) {
	const count, longBytes = 256, 64 << 10
	run := scriptRun{view: &view{}}
	for name, shorten := range map[string]func(long string) any{
		"first inline argument": func(long string) any { args, _ := splitInline("ping" + long); return args },
		"last inline argument":  func(long string) any { args, _ := splitInline(long + "ping"); return args },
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
