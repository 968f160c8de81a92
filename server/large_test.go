package server_test

import (
	"bytes"
	"fmt"
	"io"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// The largest values and transactions have to pass all other limits on their way.
func TestLargestRequests(t *testing.T) {
	ctx := testContext(t)
	c := startCluster(t, 3)
	c.tune = func(config *server.Config) { config.PeerQueueBytes = 1 << 20 } // the minimum
	c.startAll()
	client := c.dial(ctx)
	value := bytes.Repeat([]byte("x"), wire.ValueMax)
	check := func(what string, got []byte, err error) {
		t.Helper()
		if err != nil || !bytes.Equal(got, value) {
			t.Errorf("%s: %d bytes, %v", what, len(got), err)
		}
	}
	watch := must(client.Watch(ctx, clients.Point("k0")))(t)
	txn := func(last []byte) error {
		_, err := client.Txn(ctx).Then(
			clients.OpPut("k0", value), clients.OpPut("k1", value), clients.OpPut("k2", value), clients.OpPut("z", last),
		).Commit()
		return err
	}
	if err := txn(value); err == nil || !strings.Contains(err.Error(), fmt.Sprint(server.PayloadBytesMax)) {
		t.Errorf("a transaction above the limit: %v", err)
	}
	if err := txn(value[200:]); err != nil {
		t.Fatal(err)
	}
	event, err := watch.Next(ctx)
	check("watch", event.Value, err)
	old, err := client.Swap(ctx, "k1", value) // the session saves this result
	check("swap", old.Value, err)
	for pair, err := range client.Scan(ctx, clients.Prefix("k")) {
		check("scan", pair.Value, err)
	}
	var readers sync.WaitGroup
	for range 12 {
		readers.Go(func() {
			got, err := client.Get(ctx, "k2")
			check("get", got.Value, err)
		})
	}
	readers.Wait()
	if err := must(client.CreateSnapshot(ctx, time.Minute))(t).Save(ctx, io.Discard); err != nil {
		t.Errorf("backup: %v", err)
	}
	c.settle(ctx)
}
