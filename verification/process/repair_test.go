package process

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
	"github.com/epaxos/epaxos/verification/process/traffic"
	"github.com/epaxos/epaxos/verification/process/validate"
)

// awaitGroups waits until a replica has joined the cluster and saved more than above groups. It returns the number of
// groups.
func awaitGroups(ctx context.Context, c *cluster.Cluster, id epaxos.ReplicaID, above uint64) (uint64, error) {
	for {
		all, err := c.Status(ctx)
		if err != nil {
			return 0, err
		}
		for i := range all {
			if s := &all[i].Status; all[i].Replica == id && all[i].Reachable && s.Admitted && s.Groups > above {
				return s.Groups, nil
			}
		}
		if !cluster.Sleep(ctx) {
			return 0, context.Cause(ctx)
		}
	}
}

// TestStaleReplicaIsRetiredAndReplaced starts a replica with an old copy of its disk. Its peers must detect this, and
// the directory must be rejected from then on. It must then be possible to replace the replica with a single command.
// All of this is done under load.
func TestStaleReplicaIsRetiredAndReplaced(t *testing.T) {
	longtest.Only(t, "starts five processes")
	ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout)
	defer cancel()
	c := startCluster(t, 3)
	load, err := traffic.Start(ctx, c, traffic.RoamingOnly, 1)
	require.NoError(t, err)
	t.Cleanup(func() {
		if err := errors.Join(load.Close(), validate.Logs(c)); err != nil {
			t.Error(err)
		}
	})
	must := func(errs ...error) {
		t.Helper()
		require.NoError(t, errors.Join(errs...))
	}
	victim := c.Replicas[2]
	must(load.Await(ctx, 200))
	code, err := victim.Terminate(ctx)
	must(err)
	if code != 0 {
		t.Fatalf("the victim exited with code %d", code)
	}
	must(victim.CopyData("old"), victim.Start(ctx))
	began, err := awaitGroups(ctx, c, 3, 0)
	must(err)
	_, err = awaitGroups(ctx, c, 3, began+20) // it has voted since the copy was made; otherwise, the copy would be complete
	must(err, victim.Kill(), victim.CopyData("sound"), victim.RestoreData("old"))
	expectStartFailure := func(message string) {
		t.Helper()
		before, err := victim.Output()
		must(err, victim.StartMayExit())
		code, err := victim.Wait(ctx)
		must(err)
		after, err := victim.Output()
		must(err)
		if output := after[len(before):]; code != cluster.ExitRetired || !strings.Contains(output, message) ||
			!strings.Contains(output, "epaxos member replace") {
			t.Fatalf("exit code %d without the message %q:\n%s", code, message, output)
		}
	}
	expectStartFailure("has lost")
	expectStartFailure("directory is retired")
	must(load.Await(ctx, 200))
	_, err = c.Join(ctx, "replace", victim.Name)
	must(err, load.Await(ctx, 500), load.Stop())

	c.SetReplicas([]*cluster.Replica{c.Replicas[0], c.Replicas[1], c.Replicas[3]})
	must(load.ReadFromEachSite(ctx), load.Close())
	_, err = c.AwaitConvergence(ctx)
	must(err)
	_, err = validate.States(ctx, c)
	must(err)
	report, err := validate.History(load.Operations())
	must(err)
	if unknown, refused := load.Unknown(), load.Refused(); unknown+refused > 0 {
		t.Errorf("violation of progress: %d requests failed, and the outcome of %d is unknown", refused, unknown)
	}
	t.Logf("%s; %d operations on %d keys: %v", load.Describe(), report.OperationCount, report.KeyCount, report.Verdict)
}
