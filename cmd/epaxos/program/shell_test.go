package program

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	clientprofile "github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/prompt"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

// TestShell runs commands from a pipe. Each command sees the effects of the previous ones.
func TestShell(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 3)}
	for i, c := range []struct {
		in    string
		flags string
		code  int
		says  string // expected output, with single spaces
		errs  string
	}{
		{"", "", 0, "", ""},
		{"# nothing\n\n  \n", "", 0, "", ""},
		{"put colour 'dark blue'\nepaxos get colour", "", 0, "colour ok dark blue 1", ""},
		{"get colour\nset consistency session\nset replica 3\nget colour\nunset replica\nset", "", 0,
			"colour ok dark blue 1 3 local set consistency session", ""},
		{"get colour", "-o raw", 0, "dark blue", ""},
		{"put shade 1\nset output raw\nget shade\nset output json\nget shade", "", 0, `1{ "op": "get"`, ""},
		{"txn\nif colour = \"dark blue\"\nthen incr n 7\n.\nget n\n", "", 0, "n ok 7 1", ""},
		{"txn\nthen incr n", "", cli.ExitUsage, "", "line 1: the script ends before a line with only a dot"},
		{"put never #ff0000\nget n", "", cli.ExitUsage, "", "line 1: the script ends before"},
		{"put never\nput text\nput never 1\n.", "-k", cli.ExitUsage, "", "line 1: line 2 is a command"},
		{"\ufeffincr n\r\n", "-", 0, "n ok 8", ""},
		{"paint\nget a b", "-k -o json", cli.ExitUsage, `"line": 2, "exit_code": 2, "error": "accepts 1 arg`, "line 1"},
		{"\nincr colour -o json", "", cli.ExitFailed, `{ "line": 2, "exit_code": 1, "error": "invalid request`, "line 2"},
		{"lock l -- cat\nget n -o raw", "", 0, "8", ""}, // the next line is not input of cat
		{"put text\none\n\ntwo\n.\nget text", "", 0, `text ok "one\n\ntwo" 1`, ""},
		{"put bytes \"\\xff\"\nget bytes", "", 0, `bytes ok "\xff" 1`, ""},
		{"exit\nput never 1", "", 0, "", ""},
		{"get none\nput never 1", "", cli.ExitFailed, "none not found", "line 1 failed with exit code 1"},
		{"get colour\nput 'never", "", cli.ExitUsage, "dark blue", "line 2: a quote is not closed"},
		{"paint\nget none\nput once 1", "-k", cli.ExitUsage, "once ok - 1", "line 1: unknown command \"paint\""},
		{"get a b", "", cli.ExitUsage, "", "line 1: accepts 1 arg"},
		{"serve\nput never 1", "", cli.ExitUsage, "", "unknown command \"serve\""},
		{"shell", "", cli.ExitUsage, "", "unknown command \"shell\""},
		{"set size 1", "", cli.ExitUsage, "", "must be one of consistency, output, replica, timeout"},
		{"set consistency strong", "", cli.ExitUsage, "", "must be linearizable, session or stale"},
		{"set timeout soon", "", cli.ExitUsage, "", "must be a duration"},
		{"set replica x", "", cli.ExitUsage, "", "must be the ID"},
		{"set output xml", "", cli.ExitUsage, "", "must be table, json or raw"},
		{"set output", "", cli.ExitUsage, "", "missing value"},
		{"unset size", "", cli.ExitUsage, "", "must be one of"},
		{"get colour\n", "does-not-exist.epaxos", cli.ExitFailed, "", "read the commands"},
		{"get never", "-o raw", cli.ExitFailed, "", "key never does not exist"},
		{"help", "", 0, "Control this shell:", ""},
		{"status", "", 0, "3 of 3 replicas respond", ""},
		{strings.Repeat("x", prompt.LineBytesMax+1), "", cli.ExitFailed, "", "longer than"},
	} {
		got := runCommand(t.Context(), c.in, vars, append([]string{"shell"}, strings.Fields(c.flags)...)...)
		if got.exitCode != c.code || !strings.Contains(collapseSpaces(got.stdout), c.says) || !strings.Contains(got.stderr, c.errs) ||
			c.errs == "" && got.stderr != "" {
			t.Errorf("step %d, %.60q: %+v, want code %d, output %q, error %q", i, c.in, got, c.code, c.says, c.errs)
		}
	}
	script := filepath.Join(t.TempDir(), "script")
	require.NoError(t, os.WriteFile(script, []byte("incr n\nget n -o raw"), 0o600))
	if got := runCommand(t.Context(), "get none", vars, "shell", script); got.exitCode != cli.ExitOK || !strings.HasSuffix(got.stdout, "\n9") {
		t.Errorf("from a file: %+v", got)
	}
}

// TestShellHoldsOneSession checks that earlier lines are visible to session reads, and that a single session is used
// for all writes.
func TestShellHoldsOneSession(t *testing.T) {
	t.Parallel()
	profile := servertest.StartCluster(t, 3)
	var first *clients.Client
	lines := scriptedInput{nextLine: func(r *repl, n int) (string, error) {
		if n == 0 {
			return "put k 1", nil
		}
		client, err := r.env.SharedClient.Connect(t.Context(), &cli.ClientFlags{Env: r.env}, clientprofile.Profile{}) // fails unless it is connected
		first = cmp.Or(first, client)
		if err != nil || client != first {
			t.Errorf("the connection was not kept: %v", err)
		}
		if n < 5 {
			return "get k --consistency session --replica " + fmt.Sprint(1+n%3), nil
		}
		return "", io.EOF
	}}
	out, code := runInteractive(t, profile, &lines)
	if code != cli.ExitOK || strings.Count(collapseSpaces(out), "k ok 1 1") != 4 {
		t.Errorf("code %d: %s", code, out)
	}
}

// scriptedInput returns the lines that a user enters, depending on the output so far.
type scriptedInput struct {
	nextLine  func(r *repl, n int) (string, error)
	repl      *repl
	linesRead int
	prompts   []string
}

func (s *scriptedInput) ReadLine(prompt string) (string, error) {
	s.prompts = append(s.prompts, prompt)
	s.linesRead++
	return s.nextLine(s.repl, s.linesRead-1)
}

func (s *scriptedInput) ReadContinuation(prompt string) (string, error) { return s.ReadLine(prompt) }

// runInteractive runs an interactive shell.
func runInteractive(t *testing.T, profile string, lines *scriptedInput) (string, int) {
	t.Helper()
	var out bytes.Buffer
	env := &cli.Env{
		Stdout: &out, Stderr: &out, LookupEnv: func(string) (string, bool) { return "", false }, SharedClient: &cli.SharedClient{Source: clientprofile.Source{File: profile}},
	}
	defer env.SharedClient.Close()
	r := &repl{
		env: env, lineReader: lines, screen: cursorWriter{out: &out}, interactive: true, history: &prompt.History{}, interrupts: make(chan os.Signal, 1),
		settings: map[string]string{},
	}
	lines.repl, env.Stdout = r, &r.screen
	if err := r.loop(t.Context()); err != nil {
		t.Error(err)
	}
	return out.String(), r.lastExitCode
}

func TestShellCommandsHaveDifferentNames(t *testing.T) {
	r := &repl{env: &cli.Env{LookupEnv: func(string) (string, bool) { return "", false }}}
	seen := map[string]bool{}
	for _, command := range r.rootCommand().Commands() {
		if seen[command.Name()] {
			t.Errorf("%s is there twice, so one of them cannot be run", command.Name())
		}
		seen[command.Name()] = true
	}
}

// TestShellInterrupted checks that Ctrl-C clears the current line or stops the current command, but not the shell.
func TestShellInterrupted(t *testing.T) {
	t.Parallel()
	profile := servertest.StartCluster(t, 1)
	lines := scriptedInput{nextLine: func(r *repl, n int) (string, error) {
		switch n {
		case 0:
			return "", prompt.ErrInterrupted
		case 1:
			return "put k", nil // the value follows
		case 2:
			return "", prompt.ErrInterrupted
		case 3:
			return "exit code", nil
		case 4:
			return "get k", nil
		case 5:
			r.interrupts <- os.Interrupt // between two commands
			return "put k v", nil
		case 6:
			return "get k -o raw", nil
		case 7:
			return "get k", nil
		default:
			return "", io.EOF
		}
	}}
	out, _ := runInteractive(t, profile, &lines)
	for _, wantText := range []string{"interrupted", "unknown command", "k not found - 0", "k ok - 1", "fast v KEY RESULT", "k ok v 1"} {
		if !strings.Contains(collapseSpaces(out), wantText) {
			t.Errorf("the dialogue lacks %q:\n%s", wantText, out)
		}
	}
	want := []string{"epaxos> ", "epaxos> ", "... ", "epaxos [1]> ", "epaxos [2]> ", "epaxos [1]> ", "epaxos> ", "epaxos> ", "epaxos> "}
	if !slices.Equal(lines.prompts, want) {
		t.Errorf("prompts %q, want %q", lines.prompts, want)
	}
	r := &repl{interrupts: make(chan os.Signal, 1), screen: cursorWriter{out: io.Discard}}
	err := r.runInterruptible(t.Context(), func(ctx context.Context) error {
		r.interrupts <- os.Interrupt
		<-ctx.Done()
		return ctx.Err()
	})
	if !errors.Is(err, context.Canceled) {
		t.Errorf("a command that is interrupted: %v", err)
	}
}

func TestHistoryFile(t *testing.T) {
	for _, c := range []struct {
		env  map[string]string
		want string
	}{
		{nil, ""},
		{map[string]string{"HOME": "/h/ann"}, "/h/ann/.local/state/epaxos/history"},
		{map[string]string{"HOME": "/h/ann", "XDG_STATE_HOME": "/state"}, "/state/epaxos/history"},
		{map[string]string{"HOME": "/h/ann", "XDG_STATE_HOME": "relative"}, "/h/ann/.local/state/epaxos/history"},
		{map[string]string{"HOME": "/h/ann", cli.ShellHistoryEnv: "/h"}, "/h"},
		{map[string]string{"HOME": "/h/ann", cli.ShellHistoryEnv: ""}, ""},
	} {
		got := historyFile(func(name string) (string, bool) { value, found := c.env[name]; return value, found })
		if filepath.ToSlash(got) != c.want {
			t.Errorf("%v: %q, want %q", c.env, got, c.want)
		}
	}
}
