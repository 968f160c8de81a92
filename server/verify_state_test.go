package server_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/poll"
)

// signingMachine replaces the placeholder "????" in each request with a signature of the same length. Replicas with
// different signatures thus have different states.
type signingMachine struct {
	kv.Machine
	signature string
}

func (m signingMachine) Apply(view execution.View, payload []byte) ([]byte, error) {
	return m.Machine.Apply(view, bytes.ReplaceAll(payload, []byte("????"), []byte(m.signature)))
}

// countVerifications returns a logger that counts how often a replica has found that its state is right.
func countVerifications(count *atomic.Int64) *slog.Logger {
	return slog.New(slog.NewTextHandler(writerFunc(func(line []byte) (int, error) {
		if bytes.Contains(line, []byte("the state of the replica has the right checksum")) {
			count.Add(1)
		}
		return len(line), nil
	}), nil))
}

// A backup whose first part has wrong entries must fail, although each part is valid by itself. The replica that has
// only sent the right parts verifies its state, and continues (rule S13).
func TestBackupWithWrongEntriesFails(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 3)
	var verifications atomic.Int64
	c.Configure = func(config *server.Config) { config.Logger = countVerifications(&verifications) }
	for i := range 3 {
		c.Machine = signingMachine{signature: fmt.Sprintf("%04d", i)}
		c.Start(i)
	}
	client := c.Dial(ctx)
	for i := range 6 {
		_, err := client.Put(ctx, fmt.Sprint(i), bytes.Repeat([]byte("?"), 128<<10))
		require.NoError(t, err)
	}
	snapshot, err := client.CreateSnapshot(ctx, time.Minute)
	require.NoError(t, err)

	var file bytes.Buffer
	crashed := -1
	err = snapshot.Save(ctx, writerFunc(func(b []byte) (int, error) {
		file.Write(b)
		for i := range 3 {
			if crashed < 0 && bytes.Contains(file.Bytes(), bytes.Repeat(fmt.Appendf(nil, "%04d", i), 100)) {
				crashed = i
				c.Crash(i)
			}
		}
		return len(b), nil
	}))
	if err == nil {
		t.Fatal("violation of integrity: a backup with the entries of two states has succeeded")
	}
	var refusal *clients.Error
	require.ErrorAs(t, err, &refusal)
	require.Equal(t, clients.CodeWrongBackup, refusal.Code)
	_, err = backup.VerifyChecksums(&file)
	require.ErrorIs(t, err, backup.ErrDamaged)

	poll.Until(t, "a verification", func() (any, bool) { return nil, verifications.Load() > 0 })
	for i := range 3 {
		if i != crashed {
			require.NoError(t, snapshot.Save(ctx, &file, clients.AtReplica(clients.ReplicaID(i+1))))
		}
	}
}

// The report of a wrong copy must stop a replica that has lost keys, and no other one (rule S13).
func TestReportedReplicaVerifiesItsState(t *testing.T) {
	t.Parallel()
	runInOwnProcess(t, reportBeforeAndAfterDamage)
}

func reportBeforeAndAfterDamage(t *testing.T) {
	ctx := testContext(t)
	c := newCluster(t, 1)
	var verifications atomic.Int64
	c.Configure = func(config *server.Config) {
		config.Logger = countVerifications(&verifications)
		config.ScrubPeriod = 0
	}
	c.StartAll()
	putMarkedValues(ctx, t, c.Dial(ctx))
	c.Stop(0) // which writes the keys into a table
	s := c.Start(0)

	s.ReportWrongCopy()
	poll.Until(t, "a verification", func() (any, bool) { return s.Err(), verifications.Load() > 0 })
	require.NoError(t, s.Err())

	damageMarkedValue(t, c.Config(0).Dir)
	s.ReportWrongCopy()
	select {
	case <-s.Done():
	case <-ctx.Done():
		t.Fatal("violation of integrity: the damage was not detected")
	}
	require.ErrorIs(t, s.Err(), server.ErrDamaged)
	require.ErrorIs(t, c.TryStart(0), server.ErrRetired)
}

// putMarkedValues fills several blocks of a table. Only a verification reads the block in the middle.
func putMarkedValues(ctx context.Context, t *testing.T, client *clients.Client) {
	t.Helper()
	for i := range 100 {
		_, err := client.Put(ctx, fmt.Sprintf("%03d", i), fmt.Appendf(nil, "mark %03d%s", i, strings.Repeat("x", 1500)))
		require.NoError(t, err)
	}
}

func damageMarkedValue(t *testing.T, dir string) {
	t.Helper()
	tables := must(filepath.Glob(filepath.Join(dir, "*.sst")))(t)
	var offset int
	i := slices.IndexFunc(tables, func(table string) bool {
		offset = bytes.Index(must(os.ReadFile(table))(t), []byte("mark 050"))
		return offset >= 0
	})
	require.GreaterOrEqual(t, i, 0, "no table has the value")
	file := must(os.OpenFile(tables[i], os.O_WRONLY, 0))(t)
	must(file.WriteAt([]byte("M"), int64(offset)))(t)
	require.NoError(t, file.Close())
}
