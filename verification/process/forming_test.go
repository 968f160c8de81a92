package process

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
	"github.com/epaxos/epaxos/verification/process/validate"
)

var formingRoundsFlag = flag.Int("forming-rounds", 1, "how often TestKillsWhileFormingAndJoining forms, restores and heals")

// killRun is a cluster whose commands and replicas are killed at random times.
type killRun struct {
	*testing.T
	ctx     context.Context
	cluster *cluster.Cluster
	random  *rand.Rand
}

// TestKillsWhileFormingAndJoining forms a cluster, restores a backup and replaces a lost disk, while it kills the
// commands and the replicas. Repeating the command must always lead to one complete cluster with the right data.
func TestKillsWhileFormingAndJoining(t *testing.T) {
	longtest.Only(t, "starts dozens of processes")
	for round := range *formingRoundsFlag {
		t.Run("", func(t *testing.T) {
			ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout)
			defer cancel()
			k := &killRun{
				T: t, ctx: ctx, cluster: startCluster(t, 3, "--timing-heartbeat=50ms", "--timing-suspect=300ms"),
				random: rand.New(rand.NewPCG(*seedFlag, uint64(round))),
			}
			backup := filepath.Join(t.TempDir(), "backup")
			k.wipe(k.cluster.Replicas...)
			k.repeatWithKills(40*time.Millisecond, "form")
			k.command("put", "colour", "blue")
			k.command("snapshot", "save", backup)
			k.command("put", "colour", "red")

			k.wipe(k.cluster.Replicas...)
			k.repeatWithKills(40*time.Millisecond, "form", "--restore", backup)
			k.requireOneCluster()

			victim := k.cluster.Replicas[k.random.IntN(3)]
			k.wipe(victim)
			k.repeatWithKills(700*time.Millisecond, "member", "replace", victim.Name)
			k.requireOneCluster()
			require.NoError(t, validate.Logs(k.cluster))
		})
	}
}

func (k *killRun) command(args ...string) string {
	k.Helper()
	result, err := k.cluster.Command(k.ctx, args...)
	require.NoError(k, errors.Join(err, result.Err()), "%v", args)
	return result.Stdout
}

// wipe restarts replicas with empty directories.
func (k *killRun) wipe(replicas ...*cluster.Replica) {
	for _, r := range replicas {
		require.NoError(k, errors.Join(r.Kill(), r.Wipe()))
	}
	for _, r := range replicas {
		require.NoError(k, r.StartMayExit()) // the next Kill fails if it does
	}
}

// repeatWithKills runs two copies of a command, and kills them and a replica after a random time, whose limit grows by
// step each time. It ends when a copy has succeeded, and runs the command once more.
func (k *killRun) repeatWithKills(step time.Duration, args ...string) {
	for limit, succeeded := step, false; !succeeded; limit += step {
		require.NoError(k, k.ctx.Err(), "%v never succeeds", args)
		ctx, kill := context.WithTimeout(k.ctx, time.Duration(k.random.Int64N(int64(limit))))
		var results [2]error
		var commands sync.WaitGroup
		for i := range results {
			commands.Go(func() {
				result, err := k.cluster.Command(ctx, args...)
				results[i] = errors.Join(err, result.Err())
			})
		}
		commands.Wait()
		kill()
		succeeded = results[0] == nil || results[1] == nil
		r := k.cluster.Replicas[k.random.IntN(3)]
		require.NoError(k, errors.Join(r.Kill(), r.StartMayExit()))
	}
	k.command(args...)
}

// requireOneCluster waits until the three processes are the voters of one history, and reads from each.
func (k *killRun) requireOneCluster() {
	for {
		all, err := k.cluster.Status(k.ctx)
		ready := 0
		for _, one := range all {
			if s := &one.Status; one.Reachable && s.NotReady() == "" && s.Members.SameAs(&all[0].Status.Members) {
				ready++
			}
		}
		if ready == 3 && len(all) == 3 {
			break
		}
		require.True(k, cluster.Sleep(k.ctx), "the cluster is not complete: %+v, %v", all, err)
	}
	for _, r := range k.cluster.Replicas {
		require.Equal(k, "blue", strings.TrimSpace(k.command("get", "colour", "-o", "raw", "--endpoint", r.Addr)))
	}
}
