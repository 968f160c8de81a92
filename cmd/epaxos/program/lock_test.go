package program

import (
	"bufio"
	"bytes"
	"context"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// TestLock checks that a command can use the token in its environment, and that epaxos returns its exit code.
func TestLock(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)}
	for i, c := range []struct {
		args string
		code int
		says string
		errs string
	}{
		{"lock a -- sh -c echo¬$EPAXOS_LOCK_NAME¬$EPAXOS_LOCK_TOKEN", 0, "a 1", ""},
		{"lock a -- sh -c echo¬$EPAXOS_LOCK_TOKEN", 0, "3", ""},
		{"lock a -- sh -c exit¬42", 42, "", ""},
		{"lock a -- sh -c kill¬-9¬$$", 137, "", ""},
		{"lock a -- /there/is/no/such/command", 127, "", "no such file"},
		{"lock a -- /", 126, "", "is a directory"},
		{"lock rw --write -- true", 0, "", ""},
		{"lock rw --read -- sh -c echo¬$EPAXOS_LOCK_TOKEN", 0, "3", ""},
		{"lock a --read --write -- true", 2, "", "none of the others can be"},
		{"lock a --ttl 1ms -- true", 2, "", "must be at least 1s"},
		{"lock", 2, "", "at least 1 arg"},
		{"elect a", 2, "", "VALUE or --observe"},
		{"elect a b --observe", 2, "", "VALUE or --observe"},
	} {
		words := strings.Fields(c.args)
		for i := range words {
			words[i] = strings.ReplaceAll(words[i], "¬", " ")
		}
		got := runCommand(t.Context(), "", vars, words...)
		if got.exitCode != c.code || collapseSpaces(got.stdout) != c.says || !strings.Contains(got.stderr, c.errs) ||
			c.errs == "" && got.stderr != "" {
			t.Errorf("step %d, %s: %+v, want code %d, output %q, error %q", i, c.args, got, c.code, c.says, c.errs)
		}
	}
}

// holdLock acquires a lock and returns a function that releases it.
func holdLock(t *testing.T, ctx context.Context, file, name string) (release func()) {
	t.Helper()
	client, err := profile.Dial(ctx, file)
	require.NoError(t, err)
	session, err := recipes.NewSession(ctx, client, 0)
	require.NoError(t, err)
	_, err = recipes.NewMutex(session, name).Lock(ctx)
	require.NoError(t, err)
	return func() {
		if err := session.Close(ctx); err != nil {
			t.Error(err)
		}
		if err := client.Close(); err != nil {
			t.Error(err)
		}
	}
}

// TestLockTimeoutAndLoss checks that --wait limits the time to wait for a lock, and that the command ends if the lock
// is lost.
func TestLockTimeoutAndLoss(t *testing.T) {
	t.Parallel()
	file := servertest.StartCluster(t, 1)
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	vars := map[string]string{cli.ProfileEnv: file}
	release := holdLock(t, ctx, file, "a")
	if got := runCommand(ctx, "", vars, "lock", "a", "--wait", "50ms", "--", "true"); got.exitCode != cli.ExitFailed ||
		!strings.Contains(got.stderr, "still held by others") {
		t.Errorf("a lock that is held: %+v", got)
	}
	release()

	// Revoke the lease of the process while its command is running.
	client, err := profile.Dial(ctx, file)
	require.NoError(t, err)
	defer client.Close()
	out, in := io.Pipe()
	code := make(chan int, 1)
	var errs bytes.Buffer
	go func() {
		env := &cli.Env{Stdin: strings.NewReader(""), Stdout: in, Stderr: &errs, LookupEnv: func(name string) (string, bool) {
			value, found := vars[name]
			return value, found
		}}
		code <- run(ctx, env, []string{"lock", "a", "--ttl", "5s", "--", "sh", "-c", "echo running; exec sleep 60"})
	}()
	if line, err := bufio.NewReader(out).ReadString('\n'); err != nil || line != "running\n" {
		t.Fatalf("%q, %v", line, err)
	}
	holder, err := client.Get(ctx, "a/holder")
	require.NoError(t, err)
	lease, err := clients.ParseLeaseID(strings.Split(string(holder.Value), "-")[0])
	require.NoError(t, err)
	require.NoError(t, client.RevokeLease(ctx, lease))
	if got := <-code; got != cli.ExitLockLost {
		t.Errorf("code %d after the lock was lost: %s", got, errs.String())
	}

	for _, args := range [][]string{{"lock", "b"}, {"lock", "b", "--", "sleep", "600"}, {"elect", "b", "value"}} {
		ended := make(chan commandResult, 1)
		go func() { ended <- runCommand(ctx, "", vars, args...) }()
		poll.Until(t, "a holder to delete", func() (error, bool) {
			deleted, err := client.Delete(ctx, "b/holder")
			return err, deleted.Found
		})
		got := <-ended
		require.Equal(t, cli.ExitLockLost, got.exitCode, args)
		require.Contains(t, got.stderr, `the key "b/holder" was deleted or overwritten`)
	}
}

// TestElect checks that an interrupted leader resigns, and that observers see this.
func TestElect(t *testing.T) {
	t.Parallel()
	vars := map[string]string{cli.ProfileEnv: servertest.StartCluster(t, 1)}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	start := func(ctx context.Context, args ...string) (*bufio.Reader, chan int) {
		out, in := io.Pipe()
		code := make(chan int, 1)
		go func() {
			env := &cli.Env{Stdin: strings.NewReader(""), Stdout: in, Stderr: in, LookupEnv: func(name string) (string, bool) {
				value, found := vars[name]
				return value, found
			}}
			code <- run(ctx, env, args)
			_ = in.Close()
		}()
		return bufio.NewReader(out), code
	}
	line := func(r *bufio.Reader) string {
		text, err := r.ReadString('\n')
		require.NoError(t, err)
		return strings.TrimSuffix(text, "\n")
	}
	observing, stop := context.WithCancel(ctx)
	observer, observed := start(observing, "elect", "primary", "--observe")
	if got := line(observer); got != "0\t" {
		t.Errorf("before: %q", got)
	}
	leading, resign := context.WithCancel(ctx)
	leader, led := start(leading, "elect", "primary", "ann", "-o", "raw")
	token := line(leader)
	if got, want := line(observer), fmt.Sprintf("%s\tann", token); got != want {
		t.Errorf("observed %q, want %q", got, want)
	}
	resign()
	if code := <-led; code != cli.ExitOK {
		t.Errorf("a leader that resigns ends with %d", code)
	}
	if got := line(observer); got != "0\t" {
		t.Errorf("after: %q", got)
	}
	stop()
	if code := <-observed; code != cli.ExitOK {
		t.Errorf("an observer ends with %d", code)
	}
}
