package program

import (
	"bytes"
	"context"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
)

// commandResult is the exit code and the output of runCommand.
type commandResult struct {
	exitCode       int
	stdout, stderr string
}

// runCommand runs a command line in this process. The environment only contains vars.
func runCommand(ctx context.Context, in string, vars map[string]string, args ...string) commandResult {
	return runWithCommands(ctx, nil, in, vars, args...)
}

// runWithCommands is runCommand for the program of an application.
func runWithCommands(ctx context.Context, own []commands.Command, in string, vars map[string]string, args ...string) commandResult {
	var out, errs bytes.Buffer
	env := &cli.Env{Stdin: strings.NewReader(in), Stdout: &out, Stderr: &errs, CompletionTimeout: time.Minute, TypedCommands: own}
	env.LookupEnv = func(name string) (string, bool) {
		value, found := vars[name]
		return value, found
	}
	for name, value := range vars {
		env.Environ = append(env.Environ, name+"="+value)
	}
	code := run(ctx, env, args)
	return commandResult{code, out.String(), errs.String()}
}

// TestCommands runs a sequence of commands on one cluster. Each step sees the effects of the previous ones.
func TestCommands(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 3)}
	for i, c := range []struct {
		in   string
		args string
		code int
		says string // expected output, with single spaces
		errs string
	}{
		{"", "get colour", 1, "colour not found - 0", ""},
		{"", "get colour -o raw", 1, "", "key colour does not exist"},
		{"", "put colour blue", 0, "colour ok - 1", ""},
		{"", "get colour", 0, "colour ok blue 1", ""},
		{"", "get colour -o raw", 0, "blue", ""},
		{"", "get colour -o json", 0, `"value": "blue"`, ""},
		{"two\nlines", "put text", 0, "text ok - 1", ""},
		{"", "get text", 0, `text ok "two\nlines" 1`, ""},
		{"\xff\x00", "put bytes", 0, "bytes ok", ""},
		{"", "get bytes", 0, `bytes ok "\xff\x00" 1`, ""},
		{"", "get bytes -o raw", 0, "\xff\x00", ""},
		{"", "get bytes -o json", 0, `"value_base64": "/wA="`, ""},
		{"", "put nothing", 0, "nothing ok", ""},
		{"", "get nothing", 0, `nothing ok "" 1`, ""},
		{"", "get nothing -o json", 0, `"value": ""`, ""},
		{"", "put dash -- -1", 0, "dash ok", ""},
		{"", "get dash -o raw", 0, "-1", ""},

		{"", "put a\xff 1", 0, "ok", ""},
		{"", "get a\xff -o json", 0, `"key": { "base64": "Yf8=" }`, ""},
		{"", "range --prefix a -o json", 0, `"key": { "base64": "Yf8=" }`, ""},
		{"", "del a\xff", 0, "ok", ""},
		{"", "del --prefix=", 2, "", "would delete every key"},

		{"", "cas colour red --expect green", 1, "colour not as expected blue 1", ""},
		{"", "cas colour red --expect blue", 0, "colour ok - 2", ""},
		{"", "cas colour grey --version 1", 1, "colour not as expected red 2", ""},
		{"", "cas colour grey --version 2", 0, "colour ok - 3", ""},
		{"", "cas colour red --absent", 1, "colour not as expected grey 3", ""},
		{"hello", "cas fresh --absent -o json", 0, `"succeeded": true`, ""},
		{"", "get fresh -o raw", 0, "hello", ""},

		{"", "incr n", 0, "n ok 1 1", ""},
		{"", "incr n --by 0 -o raw", 0, "1", ""},
		{"", "incr n --by 0", 0, "n ok 1 3", ""},
		{"", "incr n --by -5", 0, "n ok -4 4", ""},
		{"", "incr colour", 1, "", "not a whole number"},
		{"if colour < 10\nthen del colour\nelse del colour", "txn", 1, "", `condition 1 (on "colour") cannot be evaluated`},
		{"", "del n", 0, "n ok", ""},
		{"", "del n", 1, "n not found", ""},

		{"if colour = grey\nthen put a 1\nthen incr b 7", "txn", 0, "then: all conditions held", ""},
		{"if colour = grey\nthen put a 1\nthen incr b 7", "txn", 0, "put a ok - 2", ""},
		{"if-version a > 2\nthen del a\nelse get b # why", "txn", 1, "get b ok 14 2", ""},
		{"then del b\nthen incr colour", "txn", 1, "", `operation 2 of "then" (increment "colour")`},
		{"", "incr b --by 9223372036854775807", 1, "", "the sum must be between"},
		{"", "add b --by 9223372036854775807", 1, "", "could wrap its counter around"},
		{"if colour = blue\nelse add b -9007199254740993", "txn", 1, "", "could wrap its counter around"},
		{"", "get b -o raw", 0, "14", ""},
		{"if colour = grey", "txn", 0, "then: all conditions held", ""},
		{`{"if": [{"key": "a", "value": "1"}], "then": [{"op": "get", "key": "a"}]}`, "txn -o json", 0, `"value": "1"`, ""},
		{"if a = 1\nif-count q/ > 2\nthen add n\nelse get b", "txn - --dry-run", 0,
			"2 conditions, then 1 operation, else 1; not run ACCESS KEY TO read a - read b - add n - read q/ q0", ""},
		{"then put a 1\nelse range \"\"", "txn --dry-run", 0, `write a - read "" (the end)`, ""},
		{"then put a 1\nthen get a", "txn --dry-run -o json", 0, `{ "footprint": [ { "access": "write", "key": "a" } ] }`, ""},
		{"then put \"\" 1", "txn --dry-run", 2, "", "requires key"},
		{"", "txn /dev/null/none", 1, "", "read the transaction"},

		{"", "put a 1 --if-absent", 1, "a not as expected 1 2", ""},
		{"", "put once 1 --if-absent", 0, "once ok - 1", ""},
		{"", "put once 2 --previous", 0, "once ok 1 2", ""},
		{"", "append once 3", 0, "once ok - 3", ""},
		{"more", "append once", 0, "once ok - 4", ""},
		{"", "del once --previous -o json", 0, `"value": "23more"`, ""},
		{"", "del once --previous", 1, "once not found - 0", ""},
		{"", "put once again", 0, "once ok - 6", ""},
		{"", "add visits --by 41", 0, "visits ok - 0", ""},
		{"", "add visits", 0, "visits ok", ""},
		{"", "get visits", 0, "visits ok 42 2", ""},
		{"", "add once", 1, "", "not a whole number"},

		{"", "put q/1 one", 0, "q/1 ok", ""},
		{"\xff", "put q/2", 0, "q/2 ok", ""},
		{"", "put q/3 three", 0, "q/3 ok", ""},
		{"", "range --prefix q/", 0, `KEY VALUE VERSION q/1 one 1 q/2 "\xff" 1 q/3 three 1 3 keys, read by`, ""},
		{"", "range q/ q/3 --keys-only", 0, "KEY VALUE VERSION q/1 - 1 q/2 - 1 2 keys, read by", ""},
		{"", "range q/2 --limit 1", 0, "1 key, more from q/3, read by", ""},
		{"", "range --prefix q/ --limit 1 --all --keys-only", 0, "q/1 - 1 q/2 - 1 q/3 - 1 3 keys, read by", ""},
		{"", "range --prefix q/ --count-only", 0, "3 keys, read by", ""},
		{"", "range --prefix q/ -o json", 0, `"value_base64": "/w=="`, ""},
		{"", "range --prefix q/ -o raw", 0, "q/1\tone\nq/2\t\xff\nq/3\tthree\n", ""},
		{"", "range --prefix q/ -o raw --keys-only --all --limit 1", 0, "q/1\nq/2\nq/3\n", ""},
		{"", "range --prefix q/ -o raw --count-only", 0, "3\n", ""},
		{"", "range --prefix q/ --reverse --limit 2 --keys-only", 0, "q/3 - 1 q/2 - 1 2 keys, more before q/2, read by", ""},
		{"", "range q/ q/2 --reverse", 0, "q/1 one 1 1 key, read by", ""},
		{"", "range --prefix q/ --reverse -o raw --keys-only --all --limit 1", 0, "q/3\nq/2\nq/1\n", ""},
		{"then range q/ 1 reverse", "txn", 0, "range q/ ok (1 key, more before q/3) 0 q/3 three 1", ""},
		{"", "range --prefix none/", 0, "0 keys, read by", ""},
		{"", "range b a", 1, "", "empty range"},
		{"if-count q/ = 3\nthen range q/ 2\nthen del-range q/1", "txn", 0,
			`range q/ ok (2 keys, more from q/3) 0 q/1 one 1 q/2 "\xff" 1 del-range q/1 ok (1 key) 0`, ""},
		{"if-absent q/1\nif-exists q/2\nthen take q/2\nthen swap q/3 x\nthen put-if-absent q/3 y\nthen add n", "txn", 0,
			`take q/2 ok "\xff" 2 swap q/3 ok three 2 put-if-absent q/3 not as expected x 2 add n ok - 0`, ""},
		{`{"then": [{"op": "range", "from": "q/", "to": "q0"}]}`, "txn -o json", 0, `"count": 1`, ""},
		{"", "del --prefix q/", 0, "1 key deleted, by", "to take this back: epaxos undo --prefix q/"},
		{"", "del --prefix q/", 1, "0 keys deleted, by", ""},
		{"", "del --prefix q/ -o json", 1, `"count": 0`, ""},
		{"", "put q/1 again", 0, "q/1 ok - 3", ""},

		{"", "watch once --state --count 2", 0, "state once 6 again current", "to continue: --token "},
		{"", "watch --prefix onc --state --count 2 -o raw", 0, "state\tonce\t6\tagain\ncurrent\n", "to continue: --token "},
		{"", "watch o p --state --count 1 -o json", 0, `{"type":"state","key":"once","value":"again","version":6,"token":"`, ""},
		{"", "watch b a", 1, "", "no key is between"},

		{"", "status", 0, "3 of 3 replicas respond; quorums: 2 slow, 2 fast", ""},
		{"", "status -o json", 0, `"reachable": true`, ""},
		{"", "slow", 0, "TIME STARTED REPLICA KEY QUEUE SYNC VOTES EXECUTE WHY", ""},
		{"", "slow 1 -o json", 0, `[ { "replica": 1, "name": "n1", "reachable": true, "commands": [`, ""},
		{"", "slow 9", 1, "", "no replica 9"},
		{"", "explain none", 0, "No write to none is in flight.", ""},
		{"", "explain none -o json", 0, `"replica": 3, "name": "n3", "reachable": true, "commands": []`, ""},
		{"", "put " + strings.Repeat("k", 5000) + " v", 1, "", "invalid request"},
		{strings.Repeat("v", 1<<20+1), "put big", 1, "", "longer than"},
	} {
		got := runCommand(t.Context(), c.in, vars, strings.Fields(c.args)...)
		if got.exitCode != c.code || !strings.Contains(collapseSpaces(got.stdout), collapseSpaces(c.says)) ||
			!strings.Contains(got.stderr, c.errs) || c.errs == "" && got.stderr != "" {
			t.Errorf("step %d, %.60s: %+v, want code %d, output %q, error %q", i, c.args, got, c.code, c.says, c.errs)
		}
	}
}

// The help shows what cli.ClientFlags.UseTimeoutPerRequest has set.
func TestCommandsThatWorkInPagesTimeEachRequest(t *testing.T) {
	for _, name := range []string{
		"del", "range", "export", "import", "history", "undo", "lease list", "lease revoke", "session list", "usage",
	} {
		help := runCommand(t.Context(), "", nil, append(strings.Fields(name), "--help")...)
		if !strings.Contains(help.stdout, "time limit for each request") {
			t.Errorf("the timeout of %s is for the whole command", name)
		}
	}
}

func TestHelpListsTheExitCodesThatCanOccur(t *testing.T) {
	for name, want := range map[string]string{
		"": "0123456789", "get": "01249", "put": "0123489", "member remove": "01234589", "lock": "01234789",
		"history": "01249", "reads list": "01249", "lease list": "01249", "session list": "01249",
	} {
		help := runCommand(t.Context(), "", nil, append(strings.Fields(name), "--help")...).stdout
		got := ""
		for _, line := range regexp.MustCompile(`(?m)^  (\d)  `).FindAllStringSubmatch(help, -1) {
			got += line[1]
		}
		if got != want {
			t.Errorf("epaxos %s lists the exit codes %s, want %s", name, got, want)
		}
	}
}

func collapseSpaces(s string) string { return strings.Join(strings.Fields(s), " ") }

// TestUsage checks that invalid arguments cause exit code 2, without connecting to a cluster.
func TestUsage(t *testing.T) {
	profile := map[string]string{cli.ProfileEnv: "does-not-matter.yaml"}
	for _, c := range []struct {
		in, args, says string
	}{
		{"", "paint", `unknown command "paint"`},
		{"", "get", "accepts 1 arg"},
		{"", "get a b", "accepts 1 arg"},
		{"", "put", "accepts between 1 and 2 arg"},
		{"", "get a -o xml", `--output "xml": must be table, json or raw`},
		{"", "txn -o raw --dry-run", "must be table or json"},
		{"", "status -o raw", `--output "raw": must be table or json`},
		{"", "slow first", `replica "first": must be the ID of a replica`},
		{"", "watch a b --prefix c", "use either --prefix"},
		{"", "watch a --state --token t", "[state token]"},
		{"", "watch a --token t", "--token: watch token"},
		{"", "watch a --count -1", "--count -1: must not be negative"},
		{"", "get a --timeout 0s", "must be at least 1ms"},
		{"", "get a --timeout soon", "invalid argument"},
		{"", "get a --colour", "unknown flag: --colour"},
		{"", "cas a b", "at least one of the flags"},
		{"", "cas a b --expect x --absent", "none of the others can be"},
		{"", "cas a b --version -1", "invalid argument"},
		{"", "incr a --by x", "invalid argument"},
		{"", "incr a -5", "unknown shorthand flag"},
		{"", "range a b c", "accepts at most 2 arg"},
		{"", "range a --prefix b", "use either --prefix, or FROM and TO"},
		{"", "range --limit -1", "must not be negative"},
		{"", "range --keys-only --count-only", "none of the others can be"},
		{"", "del", "use either a key or --prefix"},
		{"", "del a --prefix b", "use either a key or --prefix"},
		{"", "put a b --if-absent --previous", "none of the others can be"},
		{"", "append", "accepts between 1 and 2 arg"},
		{"", "txn", "the transaction is empty"},
		{"maybe put a b", "txn", "<stdin>:1:1: unknown word"},
		{"{", "txn", "invalid JSON"},
		{"", "txn a b", "accepts at most 1 arg"},
		{"", "init", `required flag(s) "dir" not set`},
		{"", "init --dir d extra", "unknown command"},
		{"", "init --dir d --f many", `--f "many": must be a number or auto`},
		{"", "init --dir d --e -1", `--e "-1": must be a number or auto`},
		{"", "init --dir d --addr a:1 --host b", "none of the others can be"},
		{"", "serve --limits-queue many", `"many" is not a whole number`},
		{"", "serve here", "unknown command"},
		{"", "status all", "unknown command"},
		{"", "member add tokyo:7400", "invalid name"},
		{"", "member replace a/b", "invalid name"},
		{"", "member set --f many", `--f "many"`},
		{"", "put a b --ttl 900000h", "at most 876000h"},
		{"", "put a b --lease 7", "--lease"},
		{"", "lock a --ttl 25h", "at most 24h"},
		{"", "session open --ttl 25h", "at most 24h"},
	} {
		got := runCommand(t.Context(), c.in, profile, strings.Fields(c.args)...)
		if got.exitCode != cli.ExitUsage || !strings.Contains(got.stderr, c.says) || got.stdout != "" {
			t.Errorf("%s: %+v, want code 2 and %q", c.args, got, c.says)
		}
	}
	if got := runCommand(t.Context(), "", nil, "get", "a"); got.exitCode != cli.ExitUsage || !strings.Contains(got.stderr, cli.ProfileEnv) {
		t.Errorf("no profile: %+v", got)
	}
	if got := runCommand(t.Context(), "", profile, "get", "a"); got.exitCode != cli.ExitFailed ||
		!strings.Contains(got.stderr, "does-not-matter.yaml") {
		t.Errorf("no such profile: %+v", got)
	}
	for _, arg := range []string{"version", "--version"} {
		if got := runCommand(t.Context(), "", nil, arg); got.exitCode != cli.ExitOK || !strings.Contains(got.stdout, "format levels") {
			t.Errorf("%s: %+v", arg, got)
		}
	}
	if got := runCommand(t.Context(), "", nil); got.exitCode != cli.ExitOK || !strings.Contains(got.stdout, "Exit codes:") {
		t.Errorf("no command: %+v", got)
	}
}

// TestUnreachableClusterIsUnavailable connects to a port that does not respond.
func TestUnreachableClusterIsUnavailable(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "c")
	silent, err := net.ListenPacket("udp", "127.0.0.1:0")
	require.NoError(t, err)
	defer silent.Close()
	_, err = server.Init(dir, silent.LocalAddr().String())
	require.NoError(t, err)
	vars := map[string]string{cli.ProfileEnv: filepath.Join(dir, "client.yaml")}
	for _, command := range []string{"put a b", "get a", "status"} {
		args := append(strings.Fields(command), "--timeout", "50ms")
		if got := runCommand(t.Context(), "", vars, args...); got.exitCode != cli.ExitUnavailable ||
			!strings.Contains(got.stderr, silent.LocalAddr().String()) {
			t.Errorf("%s: %+v", command, got)
		}
	}
}

// fullDevice is a writer that always fails with ENOSPC.
type fullDevice struct{}

func (fullDevice) Write([]byte) (int, error) { return 0, syscall.ENOSPC }

// TestLostOutputHasItsOwnExitCode checks that a command doesn't report success or failure if its output was lost.
func TestLostOutputHasItsOwnExitCode(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)}
	for _, c := range []struct {
		args string
		code int
	}{
		{"version", cli.ExitOutputLost}, {"get --help", cli.ExitOutputLost}, {"get", cli.ExitUsage}, {"lock a -- true", cli.ExitOK},
		{"put colour blue", cli.ExitOutputLost}, {"put colour blue -o raw", cli.ExitOK}, {"put colour red -o json", cli.ExitOutputLost},
		{"cas colour green --expect red", cli.ExitOutputLost}, {"range", cli.ExitOutputLost}, {"watch colour --state", cli.ExitOutputLost},
		{"get colour --timeout 1ns", cli.ExitUsage}, {"init --dir " + filepath.Join(t.TempDir(), "new"), cli.ExitOutputLost},
	} {
		var errs strings.Builder
		env := &cli.Env{Stdin: strings.NewReader(""), Stdout: fullDevice{}, Stderr: &errs, LookupEnv: func(name string) (string, bool) {
			value, found := vars[name]
			return value, found
		}}
		if code := run(t.Context(), env, strings.Fields(c.args)); code != c.code ||
			(code == cli.ExitOutputLost) != strings.Contains(errs.String(), "has run, but its output is incomplete: no space") {
			t.Errorf("%s: exit code %d, want %d: %s", c.args, code, c.code, errs.String())
		}
	}
	if got := runCommand(t.Context(), "", vars, "get", "colour", "-o", "raw"); got.stdout != "green" {
		t.Errorf("the commands have not run: %+v", got)
	}
}

// TestCancelledConnectIsUnavailable cancels a command while it is waiting, like an interrupt.
func TestCancelledConnectIsUnavailable(t *testing.T) {
	ctx, cancel := context.WithCancel(t.Context())
	dir := filepath.Join(t.TempDir(), "c")
	_, err := server.Init(dir, "127.0.0.1:9")
	require.NoError(t, err)
	time.AfterFunc(10*time.Millisecond, cancel)
	got := runCommand(ctx, "", map[string]string{cli.ProfileEnv: filepath.Join(dir, "client.yaml")}, "put", "a", "b")
	if got.exitCode != cli.ExitUnavailable {
		t.Errorf("%+v", got)
	}
}

func TestIsolatedReplicaIsUnavailable(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	c := servertest.NewCluster(t, 2)
	c.Start(0)
	for _, args := range []string{"put k v", "get k", "watch k", "lock name -- true"} {
		command, rest, _ := strings.Cut(args, " ")
		got := runCommand(t.Context(), "", map[string]string{cli.ProfileEnv: c.Profile},
			append([]string{command, "--timeout", "1m"}, strings.Fields(rest)...)...)
		if got.exitCode != cli.ExitUnavailable || !strings.Contains(got.stderr, "no quorum (not applied") {
			t.Errorf("%s: %+v", args, got)
		}
	}
}
