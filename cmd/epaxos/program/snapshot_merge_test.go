package program

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// describeFiles returns the mode, the time and the hash of everything in some directories.
func describeFiles(t *testing.T, dirs ...string) map[string]string {
	all := map[string]string{}
	for _, dir := range dirs {
		require.NoError(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
			var content []byte
			if err == nil && !info.IsDir() {
				content, err = os.ReadFile(path)
			}
			all[path] = fmt.Sprint(info.Mode(), info.ModTime(), sha256.Sum256(content))
			return err
		}))
	}
	return all
}

// n1 is stopped before the last acknowledged write, and n2 is left alone with a write that has no quorum.
func TestMergeOfStoppedDirectories(t *testing.T) {
	longtest.Slow(t)
	scratch := t.TempDir()
	c := newClusterWithoutAnchor(t, 3)
	c.StartAll()
	file, n1, n2 := filepath.Join(t.TempDir(), "last.snapshot"), c.Config(0).Dir, c.Config(1).Dir
	t.Setenv("TMPDIR", scratch)
	vars := map[string]string{cli.ProfileEnv: c.Profile}
	do := func(code int, wantText string, args ...string) commandResult {
		t.Helper()
		got := runCommand(t.Context(), "", vars, args...)
		require.Equal(t, code, got.exitCode, "%v: %+v", args, got)
		require.Contains(t, collapseSpaces(got.stdout+got.stderr), wantText)
		return got
	}
	save := func(flags ...string) []string { return append([]string{"snapshot", "save", file}, flags...) }

	do(0, "ok", "put", "colour", "blue")
	do(1, "stop it first", save("--dir", n1)...)
	c.Stop(0)
	poll.Until(t, "a write without n1", func() (commandResult, bool) {
		got := runCommand(t.Context(), "", vars, "put", "colour", "red")
		return got, got.exitCode == 0
	})
	do(1, "still has a quorum", save("--dir", n1, "--yes")...)

	client := c.Dial(t.Context())
	_, err := client.Put(t.Context(), "shape", []byte("round"))
	require.NoError(t, err)
	poll.Until(t, "n2 to execute the write", func() (error, bool) {
		_, err := client.Get(t.Context(), "shape", clients.AtReplica(2))
		return err, err == nil
	})
	c.Crash(2)
	short, cancel := context.WithCancel(t.Context())
	defer cancel()
	go client.Put(short, "undecided", nil) // it has no quorum
	poll.Until(t, "the proposal", func() (any, bool) { s := c.Servers[1].StatusNow(); return s, s.Behind() > 0 })
	cancel()
	poll.Until(t, "n2 to miss its quorum", func() (any, bool) { return nil, new(c.Servers[1].StatusNow()).NotReady() != "" })
	do(1, "still running, perhaps with further writes: n2", save("--dir", n1)...)
	c.Stop(1)

	before := describeFiles(t, n1, n2)
	got := do(1, "accept the loss with --yes", save("--dir", n1, "--dir", n2)...)
	require.Regexp(t, `(?s)directories of n3 are missing.*\nadmin +[0-9a-f]{32}/\d+ +undecided +undecided\n`, got.stdout)
	require.NoFileExists(t, file)
	var report struct {
		Stale     bool
		StateTime time.Time                               `json:"state_time"`
		LeftOut   []struct{ Keys []struct{ Key string } } `json:"left_out"`
	}
	got = do(0, "", save("--dir", n1, "--dir", n2, "--yes", "-o", "json")...)
	require.NoError(t, json.Unmarshal([]byte(got.stdout), &report))
	require.True(t, report.Stale && !report.StateTime.IsZero(), got.stdout)
	require.Equal(t, "undecided", report.LeftOut[0].Keys[0].Key)
	require.Equal(t, before, describeFiles(t, n1, n2), "the merge has changed a directory")
	require.Len(t, describeFiles(t, scratch), 1, "the merge has left its copies")

	do(0, "may be stale", "snapshot", "verify", file)
	var empty []*servertest.EmptyReplica
	for i := range 3 {
		c.Wipe(i)
		empty = append(empty, c.StartEmpty(i))
	}
	do(0, "may be stale", "form", "--restore", file)
	for _, r := range empty {
		r.Await()
	}
	do(0, "red", "get", "colour")
	do(0, "round", "get", "shape")
	do(1, "", "get", "undecided")
}

func TestMergeRefusesWhatItCannotObey(t *testing.T) {
	t.Parallel()
	a, b := servertest.NewCluster(t, 1), servertest.NewCluster(t, 1)
	dir, file := a.Config(0).Dir, filepath.Join(t.TempDir(), "file")
	for _, c := range []struct {
		code int
		text string
		args []string
	}{
		{cli.ExitUsage, "--yes requires --dir", []string{file, "--yes"}},
		{cli.ExitUsage, "--replica cannot be combined", []string{file, "--dir", dir, "--replica", "1"}},
		{cli.ExitUsage, "must stay unchanged", []string{filepath.Join(dir, "file"), "--dir", dir}},
		{cli.ExitFailed, "data directory is empty", []string{file, "--dir", t.TempDir()}},
		{cli.ExitFailed, "different clusters", []string{file, "--dir", dir, "--dir", b.Config(0).Dir}},
		{cli.ExitFailed, "there is no certificate to ask with", []string{file, "--dir", dir}},
		{cli.ExitFailed, "belongs to another cluster", []string{file, "--dir", dir, "--profile", b.Profile}},
	} {
		got := runCommand(t.Context(), "", nil, append([]string{"snapshot", "save"}, c.args...)...)
		require.Equal(t, c.code, got.exitCode, "%+v", got)
		require.Contains(t, got.stdout+got.stderr, c.text)
		require.NoFileExists(t, file)
	}
	piped := runCommand(t.Context(), "", nil, "snapshot", "save", "-", "--dir", dir, "--yes")
	require.Contains(t, piped.stderr, "no write that these directories know is left out")
	require.Contains(t, runCommand(t.Context(), piped.stdout, nil, "snapshot", "verify", "-").stdout, "is sound")
}
