package process

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
	"github.com/epaxos/epaxos/verification/process/traffic"
	"github.com/epaxos/epaxos/verification/process/validate"
)

var opsPerStepFlag = flag.Int("ops-per-step", 0, "operations between two membership changes; 0 runs a shorter test")

// resizeRun is a cluster with membership changes under load.
type resizeRun struct {
	t                 *testing.T
	cluster           *cluster.Cluster
	load              *traffic.Load
	operationsPerStep int
}

// TestResizeUnderLoad grows a cluster of real processes from 3 to 5 and 7 replicas and shrinks it to 3 replicas, none
// of which is an original one. It also replaces a replica that was killed. All of this is done under load. No operation
// may fail, no acknowledged data may be lost, and clients must follow the changes.
func TestResizeUnderLoad(t *testing.T) {
	voters, between := 5, 200
	if *opsPerStepFlag > 0 {
		voters, between = 7, *opsPerStepFlag
	} else {
		longtest.Only(t, "starts seven processes under load")
	}
	ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout+10*time.Minute)
	defer cancel()
	l := &resizeRun{t: t, cluster: startCluster(t, 3), operationsPerStep: between}
	var err error
	l.load, err = traffic.Start(ctx, l.cluster, traffic.RoamingOnly, 1)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := errors.Join(l.load.Close(), validate.Logs(l.cluster)); err != nil {
			t.Error(err)
		}
	})
	l.step(ctx, "3 replicas", func() error { return nil })
	for n := 4; n <= voters; n++ {
		l.step(ctx, fmt.Sprintf("add replica %d", n), func() error {
			_, err := l.cluster.Join(ctx, "add", fmt.Sprintf("n%d", n))
			return err
		})
	}
	for id := 1; id <= voters-3; id++ {
		l.step(ctx, fmt.Sprintf("remove replica %d", id), func() error { return l.remove(ctx, id) })
	}
	victim := l.cluster.Replicas[voters-1]
	l.step(ctx, fmt.Sprintf("kill replica %d", victim.ID), victim.Kill)
	l.step(ctx, fmt.Sprintf("replace replica %d", victim.ID), func() error {
		_, err := l.cluster.Join(ctx, "replace", victim.Name)
		return err
	})
	if unknown, refused := l.load.Unknown(), l.load.Refused(); unknown+refused > 0 {
		t.Errorf("violation of progress: %d requests failed, and the outcome of %d is unknown", refused, unknown)
	}
	l.checkFinalState(ctx, voters)
}

// step changes the cluster while the load continues, and logs the longest operation.
func (l *resizeRun) step(ctx context.Context, what string, do func() error) {
	l.t.Helper()
	began, completed := l.load.Elapsed(), l.load.Completed()
	if err := do(); err != nil {
		l.t.Fatalf("%s: %v", what, err)
	}
	took := l.load.Elapsed() - began
	if err := l.load.Await(ctx, l.operationsPerStep); err != nil {
		l.t.Fatalf("%s: %v", what, err)
	}
	pause, at := l.load.LongestOperation(began)
	l.t.Logf("%-20s took %6.2fs, %6d operations, longest pause %4d ms, after %5.2fs; so far %d unknown, "+
		"%d not applied", what, took.Seconds(), l.load.Completed()-completed, pause.Milliseconds(), (at - began).Seconds(),
		l.load.Unknown(), l.load.Refused())
}

// remove removes a replica. Its process must exit by itself and log the reason.
func (l *resizeRun) remove(ctx context.Context, id int) error {
	r := l.cluster.Replicas[id-1]
	r.AllowExit()
	if result, err := l.cluster.Command(ctx, "member", "remove", r.Name); err != nil || result.ExitCode != 0 {
		return errors.Join(err, result.Err())
	}
	code, err := r.Wait(ctx)
	if err != nil {
		return err
	}
	log, err := os.ReadFile(r.LogFile)
	if err == nil && (code != cluster.ExitRetired || !strings.Contains(string(log), "the replica was removed from its cluster")) {
		err = fmt.Errorf("replica %d was removed and exited with code %d:\n%s", id, code, log)
	}
	return err
}

// checkFinalState checks the cluster when it is idle. There must be three replicas left, with the same state.
func (l *resizeRun) checkFinalState(ctx context.Context, voters int) {
	l.t.Helper()
	if err := l.load.Stop(); err != nil {
		l.t.Error(err)
	}
	left := append(append([]*cluster.Replica(nil), l.cluster.Replicas[voters-3:voters-1]...), l.cluster.Replicas[voters])
	l.cluster.SetReplicas(left)
	if err := l.load.ReadFromEachSite(ctx); err != nil {
		l.t.Error(err)
	}
	if err := l.load.Close(); err != nil { // otherwise clients extend their sessions while the replicas stop
		l.t.Error(err)
	}
	if _, err := l.cluster.AwaitConvergence(ctx); err != nil {
		l.t.Error(err)
	}
	state, err := validate.States(ctx, l.cluster)
	if err != nil {
		l.t.Error(err)
	}
	report, err := validate.History(l.load.Operations())
	if err != nil {
		l.t.Error(err)
	}
	l.t.Logf("%s; %d operations on %d keys: %v; %d keys equal on all replicas", l.load.Describe(), report.OperationCount,
		report.KeyCount, report.Verdict, len(state))
}
