package process

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

const damagedKeyCount = 3000

func damagedKey(i int) string { return fmt.Sprintf("k/%05d", i) }

func damagedValue(i int) []byte { return fmt.Appendf(nil, "value %05d %100s", i, "") }

// requestsThatFindDamage each need the key whose page is lost, and check what the client gets.
var requestsThatFindDamage = map[string]func(context.Context, *testing.T, *clients.Client, int){
	"get": func(ctx context.Context, t *testing.T, client *clients.Client, lost int) {
		result, err := client.Get(ctx, damagedKey(lost))
		require.NoError(t, err)
		require.Equal(t, damagedValue(lost), result.Value)
	},
	"put if absent": func(ctx context.Context, t *testing.T, client *clients.Client, lost int) {
		result, err := client.PutIfAbsent(ctx, damagedKey(lost), []byte("mine"))
		require.NoError(t, err)
		require.False(t, result.Succeeded, "violation of linearizability: the key exists")
	},
	"range": func(ctx context.Context, t *testing.T, client *clients.Client, _ int) {
		count := 0
		for pair, err := range client.Scan(ctx, clients.Prefix("k/")) {
			require.NoError(t, err)
			require.Equal(t, damagedValue(count), pair.Value)
			count++
		}
		require.Equal(t, damagedKeyCount, count)
	},
	"backup": func(ctx context.Context, t *testing.T, client *clients.Client, _ int) {
		snapshot, err := client.CreateSnapshot(ctx, time.Minute)
		require.NoError(t, err)
		var file bytes.Buffer
		require.NoError(t, snapshot.Save(ctx, &file))
		_ = snapshot.Release(ctx) // the replica that has stopped does not confirm this
		count := 0
		_, err = backup.CheckRestorable(&file, func(part *wire.SnapshotPart) error {
			for _, e := range part.Entries {
				if bytes.HasSuffix(e.Value, damagedValue(count)) {
					count++
				}
			}
			return nil
		})
		require.NoError(t, err)
		require.Equal(t, damagedKeyCount, count)
	},
}

// Rule S14. A random page of a running replica is lost. The first request that needs the page stops this replica, although
// nobody writes and no scrub runs. The client gets its answer from another replica.
func TestDamagedReplicaStopsAndAnotherAnswers(t *testing.T) {
	longtest.Only(t, "starts twelve processes")
	lost := rand.New(rand.NewPCG(*seedFlag, 0)).IntN(damagedKeyCount)
	for name, request := range requestsThatFindDamage {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout)
			defer cancel()
			c := startCluster(t, 3, "--storage-scrub-period", "0s")
			victim := c.Replica(1)
			fillTable(ctx, t, c, victim)
			client, err := c.Dial(ctx, victim.ID)
			require.NoError(t, err)
			defer client.Close()
			require.NoError(t, errOf(client.Get(ctx, "other", clients.AtReplica(victim.ID))))

			victim.AllowExit()
			losePageWith(t, victim, damagedValue(lost))
			for victim.Running() { // the client prefers this replica, but is free to ask another one
				request(ctx, t, client, lost)
			}
			code, err := victim.Wait(ctx)
			require.NoError(t, err)
			output, err := victim.Output()
			require.NoError(t, err)
			require.Equal(t, cluster.ExitRetired, code, output)
			require.Regexp(t, `the replica stops.*damaged`, output)
			request(ctx, t, client, lost)
		})
	}
}

// fillTable writes the keys, and restarts a replica so that they are in a table, and no longer in its memory.
func fillTable(ctx context.Context, t *testing.T, c *cluster.Cluster, r *cluster.Replica) {
	client, err := c.Dial(ctx, r.ID)
	require.NoError(t, err)
	batch := client.Batch(ctx)
	for i := range damagedKeyCount {
		batch.Add(clients.OpPut(damagedKey(i), damagedValue(i)))
	}
	require.NoError(t, errOf(batch.Do()))
	require.NoError(t, client.Close())
	require.NoError(t, errOf(c.AwaitConvergence(ctx)))
	require.NoError(t, errOf(r.Terminate(ctx)))
	require.NoError(t, r.Start(ctx))
	require.NoError(t, errOf(awaitGroups(ctx, c, r.ID, 0)))
}

// losePageWith overwrites the page of a table that has some data with zeros.
func losePageWith(t *testing.T, r *cluster.Replica, data []byte) {
	const pageBytes = 4096
	paths, err := filepath.Glob(filepath.Join(r.DataDir, "*.sst"))
	require.NoError(t, err)
	require.Len(t, paths, 1)
	content, err := os.ReadFile(paths[0])
	require.NoError(t, err)
	require.True(t, bytes.Contains(content, data))
	file, err := os.OpenFile(paths[0], os.O_WRONLY, 0)
	require.NoError(t, err)
	defer file.Close()
	pageStart := bytes.Index(content, data) / pageBytes * pageBytes
	require.NoError(t, errOf(file.WriteAt(make([]byte, pageBytes), int64(pageStart))))
}
