package server_test

import (
	"flag"
	"fmt"
	"runtime"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

var expiringKeysFlag = flag.Int("expiring", longtest.Pick(300, 2000), "number of keys for TestKeysExpire")

// TestKeysExpire checks that keys are deleted after their TTL, and not before. All expire at the same moment, which is
// the worst case.
func TestKeysExpire(t *testing.T) {
	const keysPerTxn = 128
	c := startCluster(t, 3)
	began := time.Now()
	end := began.Add(time.Second + time.Duration(*expiringKeysFlag)*100*time.Microsecond)
	for key := 0; key < *expiringKeysFlag; {
		txn, ttl := wire.Op{Kind: wire.OpTxn}, wire.Expiry{TTLMillis: uint64(max(time.Until(end).Milliseconds(), 1))}
		for ; len(txn.Then) < keysPerTxn && key < *expiringKeysFlag; key++ {
			txn.Then = append(txn.Then, wire.Op{Kind: wire.OpPut, Key: fmt.Appendf(nil, "session/%08d", key), Expiry: ttl})
		}
		if !c.put(t, c.Servers[key%len(c.Servers)], wire.AppendOp(nil, &txn)) {
			return
		}
	}
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	t.Logf("written in %v; %d timers and %d MiB of heap per replica",
		time.Since(began), c.Servers[0].StatusNow().ExpiringKeys, memory.HeapAlloc/3>>20)

	client := c.Dial(t.Context())
	sampleSize := min(*expiringKeysFlag, 100)
	var slowest time.Duration
	poll.Within(t, 2*time.Minute+3*end.Sub(began), "all keys to expire", func() (string, bool) {
		time.Sleep(50 * time.Millisecond) // limits the load
		sent := time.Now()
		mustPut(t.Context(), t, client, "other")
		slowest = max(slowest, time.Since(sent))

		keys := must(client.Range(t.Context(), clients.Prefix("session/"), clients.Limit(sampleSize)))(t).Count
		if left := time.Until(end); left > 100*time.Millisecond && keys < sampleSize {
			t.Fatalf("violation of expiry: only %d keys exist %v before the end of their TTL", keys, left)
		}
		timers := c.Servers[1].StatusNow().ExpiringKeys
		return fmt.Sprintf("%d timers, at least %d keys", timers, keys), keys == 0 && timers == 0
	})
	t.Logf("deleted %v after the end of the TTL; the slowest put meanwhile took %v", time.Since(end), slowest)
}
