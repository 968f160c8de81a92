package server_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
)

// TestLargestRequests checks that values and transactions of the maximum size fit through all queues and frames between
// client and disk.
func TestLargestRequests(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 3)
	c.Configure = func(config *server.Config) { config.PeerQueueBytes = 1 << 20 } // the minimum
	c.StartAll()
	client := c.Dial(ctx)
	value := bytes.Repeat([]byte("x"), wire.ValueBytesMax)
	check := func(what string, got []byte, err error) {
		t.Helper()
		if err != nil || !bytes.Equal(got, value) {
			t.Errorf("%s: %d bytes, %v", what, len(got), err)
		}
	}
	watch := must(client.Watch(ctx, clients.SingleKey("k0")))(t)
	txn := func(last []byte) error {
		_, err := client.Txn(ctx).Then(
			clients.OpPut("k0", value), clients.OpPut("k1", value), clients.OpPut("k2", value), clients.OpPut("z", last),
		).Commit()
		return err
	}
	if err := txn(value); err == nil || !strings.Contains(err.Error(), fmt.Sprint(server.PayloadBytesMax)) {
		t.Errorf("a transaction above the limit: %v", err)
	}
	same := clients.CompareValue("k0", clients.Equal, value)
	_, err := client.Txn(ctx).If(same, same, same, same).Then(clients.OpGet("z")).Commit()
	require.ErrorContains(t, err, fmt.Sprint(server.PayloadBytesMax), "a read above the limit")
	require.NoError(t, txn(value[200:]))
	event, err := watch.Next(ctx)
	check("watch", event.Value, err)
	old, err := client.Swap(ctx, "k1", value) // the session saves this result
	check("swap", old.Value, err)
	for pair, err := range client.Scan(ctx, clients.Prefix("k")) {
		check("scan", pair.Value, err)
	}
	var readers sync.WaitGroup
	for range longtest.Pick(3, 12) {
		readers.Go(func() {
			got, err := client.Get(ctx, "k2")
			check("get", got.Value, err)
		})
	}
	readers.Wait()
	if err := must(client.CreateSnapshot(ctx, time.Minute))(t).Save(ctx, io.Discard); err != nil {
		t.Errorf("backup: %v", err)
	}
	c.awaitConvergence()
}

func TestKeysOfARequestAreLimited(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	client := startCluster(t, 1).Dial(ctx)
	var puts []clients.Op
	for i := range server.FootprintBytesMax / wire.KeyBytesMax {
		puts = append(puts, clients.OpPut(fmt.Sprintf("%0*d", wire.KeyBytesMax, i), nil))
	}
	must(client.Txn(ctx).Then(puts...).Commit())(t)
	_, err := client.Txn(ctx).If(clients.Absent("k")).Then(puts...).Commit()
	require.ErrorContains(t, err, fmt.Sprint("the limit is ", server.FootprintBytesMax))
	require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
}

func TestTransactionWithThousandsOfKeys(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	client := startCluster(t, 3).Dial(ctx)
	var puts, gets []clients.Op
	for i := range 4000 {
		puts, gets = append(puts, clients.OpPut(fmt.Sprint(i), []byte("v"))), append(gets, clients.OpGet(fmt.Sprint(i)))
	}
	must(client.Txn(ctx).Then(puts...).Commit())(t)
	read := must(client.Txn(ctx).Then(gets...).Commit())(t)
	require.Equal(t, "v", string(read.Results[len(gets)-1].Value))
	for _, ops := range [][]clients.Op{puts, gets} {
		_, err := client.Txn(ctx).If(clients.Absent("k")).Then(ops...).Commit()
		require.ErrorContains(t, err, "4001 different keys")
		require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
	}
}

// TestRequestOverBudget checks that a transaction that reads 8 MiB fails with ErrOverBudget and has no effect, while
// one that reads 7 MiB succeeds (rules X11 and X12).
func TestRequestOverBudget(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 1)
	client := c.Dial(ctx)
	must(client.Put(ctx, "large", make([]byte, wire.ValueBytesMax)))(t)
	compare := []clients.Compare{clients.CompareValue("large", clients.NotEqual, nil)}
	for _, op := range []clients.Op{clients.OpAdd("count", 1), clients.OpGet("count")} {
		must(client.Txn(ctx).If(slices.Repeat(compare, 7)...).Then(op).Commit())(t)
		_, err := client.Txn(ctx).If(slices.Repeat(compare, 8)...).Then(op).Commit()
		if !errors.Is(err, clients.ErrOverBudget) || clients.OutcomeOf(err) != clients.NotApplied || clients.IsRetryable(err) {
			t.Errorf("a transaction that reads 8 MiB: %v", err)
		}
	}
	if count := must(client.Get(ctx, "count"))(t); string(count.Value) != "1" {
		t.Errorf("violation of once: the count is %s", count.Value)
	}
}

// TestReadsAreNotRecorded checks that the session stores no result for a command that only reads. Otherwise, a user who
// may only read could fill the disk (rule O10).
func TestReadsAreNotRecorded(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 1)
	client := c.Dial(ctx)
	read := client.Raw().Start(ctx, clients.Request{Payload: client.Txn(ctx).Then(clients.OpGet("k")).Payload()})
	must(read.Wait())(t)
	if r := must(client.Outcome(ctx, read.RequestID()))(t); r.Result != nil {
		t.Errorf("the read has a record: %+v", r)
	}
}
