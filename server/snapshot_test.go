package server_test

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/poll"
)

// wantScan checks that every key of the report has the given value.
func wantScan(ctx context.Context, t *testing.T, snapshot *clients.Snapshot, value string, options ...clients.RangeOption) {
	t.Helper()
	count := 0
	for pair, err := range snapshot.Scan(ctx, clients.Prefix("report/"), append(options, clients.Limit(7))...) {
		if err != nil || string(pair.Value) != value {
			t.Fatalf("violation of linearizability: key %q is %q, %v, want %q", pair.Key, pair.Value, err, value)
		}
		count++
	}
	if count != 30 {
		t.Fatalf("violation of linearizability: %d keys, want 30", count)
	}
}

// TestSnapshots checks that all pages of a snapshot show the same moment, at any replica and for any client, while
// the data is being changed.
func TestSnapshots(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	write := func(value string) {
		for i := range 30 {
			_, err := client.Put(ctx, fmt.Sprintf("report/%02d", i), []byte(value))
			require.NoError(t, err)
		}
	}
	write("old")
	snapshot, err := client.CreateSnapshot(ctx, time.Minute)
	require.NoError(t, err)
	write("new")
	_, err = client.DeleteRange(ctx, clients.Prefix("report/2"))
	require.NoError(t, err)
	id, err := clients.ParseSnapshotID(snapshot.ID().String())
	require.NoError(t, err)
	other := c.Dial(ctx).OpenSnapshot(id)
	wantScan(ctx, t, other, "old")
	for id := range epaxos.ReplicaID(3) {
		wantScan(ctx, t, other, "old", clients.AtReplica(id+1))
	}
	if r, err := other.Get(ctx, "report/25"); err != nil || string(r.Value) != "old" {
		t.Errorf("violation of linearizability: a key is %q, %v", r.Value, err)
	}
	txn, err := other.Txn(ctx).If(clients.CompareCount(clients.Prefix("report/"), clients.Equal, 30)).
		Then(clients.OpGet("report/00")).Commit()
	if err != nil || !txn.Succeeded || string(txn.Results[0].Value) != "old" {
		t.Errorf("violation of linearizability: a transaction reads %+v, %v", txn, err)
	}
	if _, err := other.Txn(ctx).Then(clients.OpPut("report/00", nil)).Commit(); !errors.Is(err, clients.ErrInvalid) {
		t.Errorf("a write at a snapshot: %v", err)
	}
	count, err := other.Query(ctx, wire.AppendOp(nil, &wire.Op{Kind: wire.OpRange, Options: wire.RangeCount}))
	if err != nil || count.Fast {
		t.Errorf("a query: %+v, %v", count, err)
	}
	for i := range c.Servers {
		if s := c.Servers[i].StatusNow().Snapshots; len(s) != 1 || s[0].ID != snapshot.ID().String() || s[0].LeftMS <= 0 {
			t.Errorf("replica %d has status %+v", i+1, s)
		}
	}
	c.checkRestartAndRelease(ctx, snapshot)
}

// checkRestartAndRelease checks that a snapshot stays readable after one replica has restarted, and is gone after
// Release.
func (c *cluster) checkRestartAndRelease(ctx context.Context, snapshot *clients.Snapshot) {
	c.tb.Helper()
	c.Restart(0)
	if _, err := snapshot.Get(ctx, "report/00"); err != nil {
		c.tb.Errorf("one replica was restarted: %v", err)
	}
	if err := snapshot.Release(ctx); err != nil {
		c.tb.Errorf("release: %v", err)
	}
	began := time.Now()
	_, err := snapshot.Get(ctx, "report/00")
	if !errors.Is(err, clients.ErrSnapshotGone) || clients.OutcomeOf(err) != clients.NotApplied || clients.IsRetryable(err) {
		c.tb.Errorf("after its release: %v", err)
	}
	c.tb.Logf("%v, after %v", err, time.Since(began))
}

// TestBackupSurvivesReplicas checks that a backup continues at other replicas while two of three crash, and that all
// replicas return the same bytes.
func TestBackupSurvivesReplicas(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	for i := range 12 {
		_, err := client.Put(ctx, fmt.Sprint(i), bytes.Repeat([]byte{byte(i)}, 128<<10))
		require.NoError(t, err)
	}
	snapshot, err := client.CreateSnapshot(ctx, time.Minute)
	require.NoError(t, err)
	_, err = client.Put(ctx, "0", []byte("later"))
	require.NoError(t, err)
	var want, got bytes.Buffer
	require.NoError(t, snapshot.Save(ctx, &want, clients.AtReplica(3)))
	crashed := 0
	err = snapshot.Save(ctx, writerFunc(func(b []byte) (int, error) {
		if len(b) > 128<<10 && crashed < 2 {
			c.Crash(crashed)
			crashed++
		}
		return got.Write(b)
	}))
	if err != nil || crashed != 2 {
		t.Fatalf("%d replicas crashed: %v", crashed, err)
	}
	// The first line contains the time, which is also included in the checksum in the last 32 bytes.
	content := func(file []byte) []byte {
		_, rest, _ := bytes.Cut(file, []byte("\n"))
		return rest[:max(0, len(rest)-sha256.Size)]
	}
	if one := content(want.Bytes()); len(one) == 0 || !bytes.Equal(one, content(got.Bytes())) {
		t.Errorf("violation of agreement: %d bytes from several replicas, %d from one", got.Len(), want.Len())
	}
}

type writerFunc func([]byte) (int, error)

func (w writerFunc) Write(b []byte) (int, error) { return w(b) }

// TestSnapshotTTL checks that the lifetime of a snapshot is limited.
func TestSnapshotTTL(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 1)
	client := c.Dial(ctx)
	for _, ttl := range []time.Duration{0, clients.SnapshotTTLMax + time.Second} {
		if _, err := client.CreateSnapshot(ctx, ttl); !errors.Is(err, clients.ErrInvalid) {
			t.Errorf("a snapshot of %v: %v", ttl, err)
		}
	}
}

func TestLongReadsLearnOfSaves(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 1)
	const valueBytes = 100 << 10
	_, err := c.Dial(ctx).Put(ctx, "key", make([]byte, valueBytes))
	require.NoError(t, err)
	poll.Until(t, "the put counts for long reads", func() (uint64, bool) {
		saved := c.Servers[0].SavedBytesOfLongReads()
		return saved, saved >= valueBytes
	})
}
