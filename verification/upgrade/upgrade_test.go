package upgrade

import (
	"bufio"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/poll"
	"github.com/epaxos/epaxos/verification/process/cluster"
	"github.com/epaxos/epaxos/verification/process/traffic"
	"github.com/epaxos/epaxos/verification/process/validate"
)

var from = flag.String("from", "", "the commit to upgrade from")

const applicationDir = "verification/upgrade/testdata/application"

func TestUpgrade(t *testing.T) {
	if *from == "" {
		t.Skip(`run "make upgrade"`)
	}
	old, current := build(t, "old", checkOut(t, *from)), build(t, "new", "../..")
	u := start(t, old, current)
	u.awaitLoad()
	u.administer(old)

	for i, r := range u.cluster.Replicas {
		t.Logf("upgrade replica %d", r.ID)
		u.restart(r, current)
		if rest := u.cluster.Replicas[i+1:]; len(rest) > 0 {
			u.restart(rest[len(rest)-1], old) // it has to catch up from a new replica
			require.Contains(t, u.run(current, "member", "raise-format"), "the format level is 1 already")
		}
		u.administer(old)
		u.administer(current)
	}

	t.Log("raise the format level")
	require.Contains(t, u.run(current, "member", "raise-format"), fmt.Sprintf("format level %d from epoch", wire.Format))
	u.awaitLoad()
	for _, r := range u.cluster.Replicas {
		u.restart(r, current)
	}
	u.administer(old)
	u.administer(current)
	u.finish()

	first := u.cluster.Replicas[0]
	first.Binary = old.epaxos
	require.NoError(t, first.StartMayExit())
	code, err := first.Wait(u.ctx)
	require.NoError(t, err)
	require.Equal(t, 1, code, "the old program must refuse the directory, and not retire it")
}

// version has the programs of one version.
type version struct{ name, epaxos, application string }

// checkOut returns a directory with the source of a commit, and with today's application.
func checkOut(t *testing.T, commit string) string {
	dir, archive := t.TempDir(), filepath.Join(t.TempDir(), "source.tar")
	execute(t, "../..", "git", "archive", "-o", archive, commit)
	execute(t, dir, "tar", "-xf", archive)
	require.NoError(t, os.RemoveAll(filepath.Join(dir, applicationDir)))
	require.NoError(t, os.CopyFS(filepath.Join(dir, applicationDir), os.DirFS("testdata/application")))
	return dir
}

func build(t *testing.T, name, source string) version {
	dir := t.TempDir()
	execute(t, source, "go", "build", "-buildvcs=false", "-o", dir, "./cmd/epaxos", "./"+applicationDir)
	return version{name, filepath.Join(dir, "epaxos"), filepath.Join(dir, "application")}
}

func execute(t *testing.T, dir, program string, args ...string) {
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir = dir
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%v: %s", cmd, output)
}

// upgrade is a cluster under load.
type upgrade struct {
	t            *testing.T
	ctx          context.Context
	cluster      *cluster.Cluster
	load         *traffic.Load
	applications []*application
	userCount    int
}

func start(t *testing.T, old, current version) *upgrade {
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	c, err := cluster.New(ctx, cluster.Options{
		Binary: old.epaxos, Dir: t.TempDir(), ReplicaCount: 3,
		Flags: []string{"--storage-compare-period=1s"}, // a replica whose data differs then retires
	})
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := errors.Join(c.Close(), validate.Logs(c)); err != nil {
			t.Error(err)
		}
		for _, r := range c.Replicas {
			if log, _ := r.Output(); t.Failed() {
				log = regexp.MustCompile(".*a request was denied.*\n").ReplaceAllString(log, "")
				t.Logf("replica %d:\n%s", r.ID, log[max(len(log)-5000, 0):])
			}
		}
	})
	require.NoError(t, c.Start(ctx))
	u := &upgrade{t: t, ctx: ctx, cluster: c}
	u.load, err = traffic.Start(ctx, c, traffic.RoamingOnly, 1)
	require.NoError(t, err)
	t.Cleanup(func() { u.load.Close() })
	for _, v := range []version{old, current} {
		u.run(old, "access", "add", v.name, "--write", v.name+"/", "--write", "shared/", "--quota", "1GiB")
		u.applications = append(u.applications, u.startApplication(v))
	}
	return u
}

// restart stops a replica, lets the others go on without it, and waits as docs/operations.md says.
func (u *upgrade) restart(r *cluster.Replica, v version) {
	code, err := r.Terminate(u.ctx)
	require.NoError(u.t, err)
	require.Zero(u.t, code)
	u.awaitLoad()
	r.Binary = v.epaxos
	require.NoError(u.t, r.Start(u.ctx))
	poll.Until(u.t, "a healthy cluster", func() (string, bool) {
		output, err := u.command(v, "check")
		onlyVersion := strings.Count(output, "FIX") == 1 && strings.Contains(output, "\nversion: ") // until the end
		return output, err == nil || onlyVersion || !cluster.Sleep(u.ctx)
	})
	u.awaitLoad()
}

// administer runs commands that interfere with everything, or begin an epoch.
func (u *upgrade) administer(v version) {
	u.userCount++
	user, backup := fmt.Sprint("user", u.userCount), filepath.Join(u.t.TempDir(), "backup")
	u.run(v, "access", "add", user, "--read", "shared/")
	u.run(v, "access", "remove", user)
	u.run(v, "reads", "set", "unused/", "--at", fmt.Sprint(1+u.userCount%3))
	u.run(v, "snapshot", "save", backup)
	u.run(v, "snapshot", "verify", backup)
	u.awaitLoad()
}

func (u *upgrade) command(v version, args ...string) (string, error) {
	cmd := exec.CommandContext(u.ctx, v.epaxos, args...)
	cmd.Env = append(os.Environ(), "EPAXOS_PROFILE="+filepath.Join(u.cluster.Dir(), "client.yaml"))
	output, err := cmd.CombinedOutput()
	return string(output), err
}

func (u *upgrade) run(v version, args ...string) string {
	output, err := u.command(v, args...)
	require.NoError(u.t, err, "the %s command %v: %s", v.name, args, output)
	return output
}

// awaitLoad returns when each kind of load has made progress.
func (u *upgrade) awaitLoad() {
	for _, a := range u.applications {
		fmt.Fprintln(a.in)
		require.True(u.t, a.out.Scan(), "the %s application has failed", a.name)
	}
	require.NoError(u.t, u.load.Await(u.ctx, 200))
}

// finish stops the load and the replicas, and checks all results and the data.
func (u *upgrade) finish() {
	t, increments := u.t, 0
	for _, a := range u.applications {
		require.NoError(t, a.in.Close())
		var count int
		a.out.Scan()
		_, err := fmt.Sscan(a.out.Text(), &count)
		require.NoError(t, errors.Join(a.cmd.Wait(), err), "the %s application", a.name)
		increments += count
	}
	require.Equal(t, fmt.Sprint(increments), strings.TrimSpace(u.run(u.applications[0].version, "get", "shared/counter", "-o", "raw")))
	require.NoError(t, errors.Join(u.load.Stop(), u.load.ReadAtEachReplica(u.ctx)))
	require.Zero(t, u.load.Unknown()+u.load.Refused(), "requests have failed: %s", u.load.Describe())
	_, err := validate.History(u.load.Operations())
	require.NoError(t, errors.Join(err, u.load.Close()))

	statuses, err := u.cluster.AwaitConvergence(u.ctx)
	require.NoError(t, err)
	require.NoError(t, validate.Statuses(statuses))
	state, err := validate.States(u.ctx, u.cluster)
	require.NoError(t, err)
	t.Logf("%d linearizable operations, %d rounds of the applications with a shared counter, %d equal entries",
		u.load.Completed(), increments, len(state))
}

// application is a process of testdata/application, which describes its input and output.
type application struct {
	version
	cmd *exec.Cmd
	in  io.WriteCloser
	out *bufio.Scanner
}

func (u *upgrade) startApplication(v version) *application {
	cmd := exec.CommandContext(u.ctx, v.application, filepath.Join(u.cluster.Dir(), v.name+".yaml"), v.name+"/")
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	require.NoError(u.t, errors.Join(inErr, outErr, cmd.Start()))
	return &application{v, cmd, in, bufio.NewScanner(out)}
}
