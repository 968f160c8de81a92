package program

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/prompt"
	"github.com/epaxos/epaxos/server/servertest"
)

// TestCompletions requests completions in the same way as the shell scripts: with the complete words and the beginning
// of the next one.
func TestCompletions(t *testing.T) {
	t.Parallel()
	profile := servertest.StartCluster(t, 3)
	vars := map[string]string{cli.ProfileEnv: profile}
	in := "put colour blue\nput jobs/1/a 1\nput jobs/1/b 1\nput jobs/2 1\nput job 1\n"
	in += "txn\n"
	for i := range 200 {
		if i == 100 { // the size of a transaction is limited
			in += ".\ntxn\n"
		}
		in += fmt.Sprintf("then put many/%03d/x 1\n", i)
	}
	if got := runCommand(t.Context(), in+".", vars, "shell"); got.exitCode != cli.ExitOK {
		t.Fatalf("%+v", got)
	}
	for _, replica := range []string{"1", "2", "3"} { // completions are stale reads
		require.Zero(t, runCommand(t.Context(), "", vars, "range", "--prefix", "many/", "--replica", replica).exitCode)
	}
	for _, c := range []struct {
		words []string
		want  []string // without descriptions
	}{
		{[]string{"get", ""}, []string{"colour", "job", "jobs/", "many/"}},
		{[]string{"get", "c"}, []string{"colour"}},
		{[]string{"get", "jobs/"}, []string{"jobs/1/", "jobs/2"}},
		{[]string{"get", "jobs/1/a"}, []string{"jobs/1/a"}},
		{[]string{"get", "none"}, nil},
		{[]string{"get", "colour", ""}, nil},
		{[]string{"get", "--profile", profile, "c"}, []string{"colour"}},
		{[]string{"get", "--profile", "does-not-exist", "c"}, nil},
		{[]string{"put", "job"}, []string{"job", "jobs/"}},
		{[]string{"put", "job", ""}, nil},
		{[]string{"range", "jobs/2", "jo"}, []string{"job", "jobs/"}},
		{[]string{"del", "c"}, []string{"colour"}},
		{[]string{"range", "--prefix", "jobs/1"}, []string{"jobs/1/"}},
		{[]string{"range", "--prefix=jobs/1"}, []string{"jobs/1/"}},
		{[]string{"get", "x", "--replica", ""}, []string{"1", "2", "3"}},
		{[]string{"reads", "set", "jobs/", "--at", ""}, []string{"1", "2", "3"}},
		{[]string{"reads", "set", "jobs/", "--at", "2,"}, []string{"2,1", "2,3"}},
		{[]string{"reads", "set", "m"}, []string{"many/"}},
		{[]string{"member", "remove", ""}, []string{"n1", "n2", "n3"}},
		{[]string{"get", "x", "--consistency", ""}, []string{"linearizable", "session", "stale"}},
		{[]string{"get", "x", "--consistency", "s"}, []string{"session", "stale"}},
		{[]string{"get", "x", "-o", ""}, []string{"table", "json", "raw"}},
		{[]string{"status", "--output", ""}, []string{"table", "json"}},
		{[]string{"experiment", "fam"}, []string{"family"}},
		{[]string{"completion", ""}, []string{"bash", "zsh", "fish", "powershell"}},
		{[]string{"sess"}, []string{"session"}},
		{[]string{"session", "se"}, []string{"settle"}},
	} {
		got := runCommand(t.Context(), "", vars, append([]string{cobra.ShellCompRequestCmd}, c.words...)...)
		lines := strings.Split(strings.TrimSuffix(got.stdout, "\n"), "\n")
		var offered []string
		for _, line := range lines[:len(lines)-1] {
			text, _, _ := strings.Cut(line, "\t")
			offered = append(offered, text)
		}
		if got.exitCode != cli.ExitOK || !slices.Equal(offered, c.want) {
			t.Errorf("%q: offered %q, want %q; %+v", c.words, offered, c.want, got)
		}
	}
	got := runCommand(t.Context(), "", vars, cobra.ShellCompRequestCmd, "get", "many/")
	if n := strings.Count(got.stdout, "many/"); n != keyCompletionsMax {
		t.Errorf("%d of 200 keys are offered", n)
	}
	got = runCommand(t.Context(), "", vars, cobra.ShellCompRequestCmd, "get", "--endpoint", "")
	if strings.Count(got.stdout, "127.0.0.1:") != 3 {
		t.Errorf("endpoints: %+v", got)
	}
}

// TestUnsafeKeysAreNotOffered uses keys that contain commands. They must not be offered, because the scripts do not
// escape completions, so the shell would execute the commands.
func TestUnsafeKeysAreNotOffered(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)}
	in := "put jobs/fine-1.a:b+c@d 1\nput jobs/größe 1\n"
	for i, name := range []string{
		"$(touch x)", "`touch x`", "a;touch x", "a|b", "a&b", "a>b", "a<b", "a b", "'", "\\", "*", "?", "[a]", "{a,b}", "!!", "#a", "a=b",
		"~", "%d", "^a", "a\tb",
	} {
		in += fmt.Sprintf("put %q 1\nput %q 1\n", fmt.Sprintf("jobs/%s%d", name, i), fmt.Sprintf("%s%d/jobs", name, i))
	}
	if got := runCommand(t.Context(), in+"put -- -rf 1\n", vars, "shell"); got.exitCode != cli.ExitOK {
		t.Fatalf("%+v", got)
	}
	for prefix, want := range map[string]string{"jobs/": "jobs/fine-1.a:b+c@d\njobs/größe\n:4\n", "": "jobs/\n:6\n", "-": ":4\n"} {
		got := runCommand(t.Context(), "", vars, cobra.ShellCompRequestCmd, "get", "--", prefix)
		if got.stdout != want {
			t.Errorf("%q: offered %q, want %q", prefix, got.stdout, want)
		}
	}
}

// TestEveryArgumentHasACompleter checks that every argument in a usage line has a completion, or is known to be free
// text. So no new command can lack its completions.
func TestEveryArgumentHasACompleter(t *testing.T) {
	free := []string{"JSON", "SNAPSHOT", "FILE...", "LEASE", "VALUE", "NAME", "NUMBER", "SESSION", "SESSION/NUMBER",
		"bash|zsh|fish|powershell", "TTL|never", "QUEUE", "QUEUE...", "ID..."}
	var walk func(cmd *cobra.Command)
	walk = func(cmd *cobra.Command) {
		for _, sub := range cmd.Commands() {
			walk(sub)
		}
		for _, place := range placeholdersOf(cmd) {
			if argumentCompleters[place] == nil && !slices.Contains(free, place) {
				t.Errorf("%s: no completion for %s: add it to argumentCompleters, or to free", cmd.CommandPath(), place)
			}
		}
		if cmd.Runnable() && cmd.HasParent() && cmd.Short == "" {
			t.Errorf("%s: a command without help", cmd.CommandPath())
		}
	}
	walk(rootCommand(&cli.Env{}))
}

// TestCompletionScripts checks the syntax of the scripts with the shells that are installed.
func TestCompletionScripts(t *testing.T) {
	for shell, check := range map[string][]string{
		"bash": {"-n"}, "zsh": {"-n"}, "fish": {"--no-execute"}, "powershell": nil,
	} {
		got := runCommand(t.Context(), "", nil, "completion", shell)
		if got.exitCode != cli.ExitOK || !strings.Contains(got.stdout, cobra.ShellCompRequestCmd) {
			t.Errorf("%s: %+v", shell, got.exitCode)
			continue
		}
		program, err := exec.LookPath(shell)
		if err != nil || check == nil {
			continue
		}
		file := filepath.Join(t.TempDir(), "epaxos")
		require.NoError(t, os.WriteFile(file, []byte(got.stdout), 0o600))
		if out, err := exec.Command(program, append(check, file)...).CombinedOutput(); err != nil {
			t.Errorf("%s: %v\n%s", shell, err, out)
		}
	}
	for _, args := range []string{"completion", "completion tcsh", "completion bash zsh"} {
		if got := runCommand(t.Context(), "", nil, strings.Fields(args)...); got.exitCode != cli.ExitUsage {
			t.Errorf("%s: %+v", args, got)
		}
	}
}

// TestShellCompletes checks the completions of "epaxos shell", including those for files.
func TestShellCompletes(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"one", "two", ".hidden"} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), nil, 0o600))
	}
	require.NoError(t, os.Mkdir(filepath.Join(dir, "folder"), 0o700))
	r := &repl{env: &cli.Env{LookupEnv: func(string) (string, bool) { return "", false }, CompletionTimeout: time.Minute}}
	for _, c := range []struct {
		words []string
		last  string
		want  []prompt.Candidate
	}{
		{nil, "ge", []prompt.Candidate{{Text: "get"}}},
		{[]string{"epaxos"}, "ge", []prompt.Candidate{{Text: "get"}}},
		{nil, "serv", nil},
		{nil, "unse", []prompt.Candidate{{Text: "unset"}}},
		{[]string{"set"}, "o", []prompt.Candidate{{Text: "output"}}},
		{[]string{"get", "k"}, "--consistency=st", []prompt.Candidate{{Text: "--consistency=stale"}}},
		{[]string{"get", "k"}, "--consist", []prompt.Candidate{{Text: "--consistency"}}},
		{[]string{"get"}, "k", nil}, // no cluster
		{[]string{"txn"}, dir + "/", []prompt.Candidate{{Text: dir + "/folder/", IsPartialWord: true}, {Text: dir + "/one"}, {Text: dir + "/two"}}},
		{[]string{"txn"}, dir + "/.h", []prompt.Candidate{{Text: dir + "/.hidden"}}},
		{[]string{"get", "--profile"}, dir + "/t", []prompt.Candidate{{Text: dir + "/two"}}},
		{[]string{"get"}, "--profile=" + dir + "/t", []prompt.Candidate{{Text: "--profile=" + dir + "/two"}}},
		{[]string{"txn"}, dir + "/none/", nil},
	} {
		got := r.complete(c.words, c.last)
		if !slices.Equal(got, c.want) {
			t.Errorf("%q %q: %+v, want %+v", c.words, c.last, got, c.want)
		}
	}
}
