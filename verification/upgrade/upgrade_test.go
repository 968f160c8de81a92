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
	"github.com/epaxos/epaxos/server"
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
	oldLevel := u.status(u.cluster.Replicas[0]).Members.Format
	first, second, third := u.cluster.Replicas[0], u.cluster.Replicas[1], u.cluster.Replicas[2]

	t.Log("upgrade replica 1, which gets its state from an old one")
	u.restartWithTransfer(first, current)
	u.restart(third, old, u.awaitLoad)
	u.administer(old)
	u.administer(current)

	t.Log("upgrade replica 2; the last old one then gets its state from a new one")
	u.restart(second, current, u.awaitLoad)
	u.restartWithTransfer(third, old)
	require.Contains(t, u.run(current, "member", "raise-format"), fmt.Sprintf("level is %d already", oldLevel))
	u.administer(old)
	u.administer(current)

	t.Log("upgrade replica 3, go back, and upgrade it again")
	u.restart(third, current, u.awaitLoad)
	u.restart(third, old, func() {})
	u.restart(third, current, u.awaitLoad)

	t.Logf("raise the format level from %d to %d", oldLevel, wire.Format)
	u.run(current, "member", "raise-format")
	u.awaitLoad()
	for _, r := range u.cluster.Replicas {
		u.restart(r, current, u.awaitLoad)
		require.EqualValues(t, wire.Format, u.status(r).Members.Format)
	}
	u.administer(old)
	u.administer(current)
	u.finish()

	if oldLevel < wire.Format {
		first.Binary = old.program
		require.NoError(t, first.StartMayExit())
		code, err := first.Wait(u.ctx)
		require.NoError(t, err)
		require.Equal(t, 1, code, "the old program must refuse the directory, and not retire it")
	}
}

// version is testdata/application, built with one version.
type version struct{ name, program string }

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
	execute(t, source, "go", "build", "-buildvcs=false", "-o", dir, "./"+applicationDir)
	return version{name, filepath.Join(dir, "application")}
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
	current      version
	cluster      *cluster.Cluster
	load         *traffic.Load
	applications []*application
	userCount    int
}

func start(t *testing.T, old, current version) *upgrade {
	ctx, cancel := context.WithTimeout(t.Context(), 8*time.Minute)
	t.Cleanup(cancel)
	c, err := cluster.New(ctx, cluster.Options{
		Binary: old.program, Dir: t.TempDir(), ReplicaCount: 3,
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
	u := &upgrade{t: t, ctx: ctx, current: current, cluster: c}
	u.load, err = traffic.Start(ctx, c, traffic.RoamingOnly, 1)
	require.NoError(t, err)
	t.Cleanup(func() { u.load.Close() })
	for _, v := range []version{old, current} {
		u.run(old, "access", "add", v.name, "--write", v.name+"/", "--write", "shared/", "--quota", "1GiB")
		u.applications = append(u.applications, u.startApplication(v))
	}
	return u
}

// restart stops a replica, calls meanwhile, starts the replica, and waits as docs/operations.md says.
func (u *upgrade) restart(r *cluster.Replica, v version, meanwhile func()) {
	code, err := r.Terminate(u.ctx)
	require.NoError(u.t, err)
	require.Zero(u.t, code)
	meanwhile()
	r.Binary = v.program
	require.NoError(u.t, r.Start(u.ctx))
	poll.Until(u.t, "a healthy cluster", func() (string, bool) {
		output, err := u.command(v, "check")
		onlyVersion := strings.Count(output, "FIX") == 1 && strings.Contains(output, "\nversion: ") // until the end
		return output, err == nil || onlyVersion || !cluster.Sleep(u.ctx)
	})
	u.awaitLoad()
}

// restartWithTransfer lets a replica miss two epochs. The others then no longer have the commands that it needs.
func (u *upgrade) restartWithTransfer(r *cluster.Replica, v version) {
	u.restart(r, v, func() {
		for _, prefix := range []string{"missed/", "missed-too/"} {
			u.run(v, "reads", "set", prefix, "--at", fmt.Sprint(1+r.ID%3))
		}
		u.awaitLoad()
	})
	require.NotZero(u.t, u.status(r).Transfer.Rounds, "replica %d has caught up without a state transfer", r.ID)
}

func (u *upgrade) status(r *cluster.Replica) server.Status {
	all, err := u.cluster.Status(u.ctx)
	require.NoError(u.t, err)
	return all[r.ID-1].Status
}

// administer runs commands that interfere with everything, or begin an epoch.
func (u *upgrade) administer(v version) {
	u.userCount++
	user, backup := fmt.Sprint("user", u.userCount), filepath.Join(u.t.TempDir(), "backup")
	u.run(v, "access", "add", user, "--read", "shared/")
	u.run(v, "access", "remove", user)
	u.run(v, "reads", "set", "unused/", "--at", fmt.Sprint(1+u.userCount%3))
	u.run(v, "snapshot", "save", backup)
	u.run(u.current, "snapshot", "verify", backup) // the old program cannot read a later format level
	u.awaitLoad()
}

func (u *upgrade) command(v version, args ...string) (string, error) {
	cmd := exec.CommandContext(u.ctx, v.program, args...)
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
	cmd := exec.CommandContext(u.ctx, v.program, "load", filepath.Join(u.cluster.Dir(), v.name+".yaml"), v.name+"/")
	cmd.Stderr = os.Stderr
	in, inErr := cmd.StdinPipe()
	out, outErr := cmd.StdoutPipe()
	require.NoError(u.t, errors.Join(inErr, outErr, cmd.Start()))
	return &application{v, cmd, in, bufio.NewScanner(out)}
}
