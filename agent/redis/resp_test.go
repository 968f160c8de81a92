package redis

import (
	"bufio"
	"path"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
)

func encodeCommand(args []string) string {
	var text strings.Builder
	e := encoder{Writer: bufio.NewWriter(&text), onError: func(respError) {}}
	e.writeNumber('*', int64(len(args)))
	for _, arg := range args {
		e.encode(arg)
	}
	e.Flush()
	return text.String()
}

// FuzzReadCommand checks that a command is read the same after it has been encoded again. It also runs the command on a
// view without a cluster.
func FuzzReadCommand(f *testing.F) {
	for _, seed := range []string{
		"*2\r\n$3\r\nGET\r\n$1\r\nk", `set k "a\x00" nx get px 5`, "getrange k -3 7", "setrange k 3 'x'", "setbit k 9 1",
		"expire k 5 gt", "incrbyfloat k 1e3", "epaxos.add k 1 ex 1", "getex k persist", "set k ''", "del k",
		`eval "local t = {1, a = 2} t[3] = ('x'):rep(2) .. 1 return t" 0`, "config get [a-c]*", "msetnx a 1", "*-1",
	} {
		f.Add(seed + "\r\n")
	}
	s := NewServer(nil, Options{})
	s.clockError = func(*agent.User) time.Duration { return 0 }
	f.Fuzz(func(t *testing.T, input string) {
		args, err := readCommand(bufio.NewReader(strings.NewReader(input)), func() {})
		if err != nil || len(args) == 0 {
			return
		}
		again, err := readCommand(bufio.NewReader(strings.NewReader(encodeCommand(args))), func() {})
		if err != nil || !slices.Equal(args, again) {
			t.Fatalf("%q became %q, %v", args, again, err)
		}
		if cmd, err := s.lookupCommand(args); err == nil && cmd.flags&flagBarrier == 0 {
			c := &conn{server: s, user: s.stateOf(nil), workMemory: memory.NewPool().NewReservation("")}
			parsed := cmd.parse(request{conn: c, name: cmd.name, args: args, db: new(int)})
			v := new(batch).newView(nil)
			v.ctx = t.Context()
			v.beginInvocation(c.workMemory, invocationBudgetBytes)
			for _, key := range parsed.keys {
				v.entries[key] = &entry{found: true, value: []byte("12345")}
			}
			v.runInvocation(parsed)
		}
	})
}

func TestMatchGlob(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		pattern := rapid.StringMatching(`(a|b|\*|\?|\\\*|\[\^?(ac|a-b)\]){0,5}`).Draw(t, "pattern")
		name := rapid.StringMatching(`[abc*]{0,5}`).Draw(t, "name")
		if want, _ := path.Match(pattern, name); matchGlob(pattern, name) != want {
			t.Fatalf("want %t", want)
		}
	})
}
