package server_test

import (
	"flag"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

var expiringFlag = flag.Int("expiring", 2000, "number of keys for TestKeysExpire")

// All keys expire at the same moment, which is the worst case.
func TestKeysExpire(t *testing.T) {
	c := startCluster(t, 3)
	c.startAll()
	began := time.Now()
	end := began.Add(time.Duration(*expiringFlag) * 100 * time.Microsecond)
	for key := 0; key < *expiringFlag; {
		txn, ttl := wire.Op{Kind: wire.OpTxn}, wire.Expiry{TTL: uint64(max(time.Until(end).Milliseconds(), 1))}
		for ; len(txn.Then) < wire.OpsMax && key < *expiringFlag; key++ {
			txn.Then = append(txn.Then, wire.Op{Kind: wire.OpPut, Key: fmt.Appendf(nil, "session/%08d", key), Expiry: ttl})
		}
		if !c.put(t, c.servers[key%len(c.servers)], wire.AppendOp(nil, &txn)) {
			return
		}
	}
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	t.Logf("written in %v; %d timers and %d MiB of heap per replica",
		time.Since(began), c.servers[0].StatusNow().ExpiringKeys, memory.HeapAlloc/3>>20)

	first := wire.AppendOp(nil, &wire.Op{Kind: wire.OpRange, Key: []byte("session/"), Limit: 1})
	var slowest time.Duration
	for ticks := time.Tick(50 * time.Millisecond); ; <-ticks {
		if c.servers[1].StatusNow().ExpiringKeys > 0 {
			sent := time.Now()
			c.put(t, c.servers[0], wire.AppendOp(nil, &wire.Op{Kind: wire.OpPut, Key: []byte("other")}))
			slowest = max(slowest, time.Since(sent))
			continue
		}
		reply, err := c.servers[1].Execute(t.Context(), first)
		if result, bad := wire.DecodeResult(reply.Result); err != nil || bad != nil {
			t.Fatal(err, bad)
		} else if result.Count == 0 {
			break
		}
	}
	t.Logf("deleted %v after the end of the TTL; the slowest put meanwhile took %v", time.Since(end), slowest)
}
