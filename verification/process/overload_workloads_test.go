package process

import (
	"context"
	cryptorand "crypto/rand"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// workload is what the heavy user of TestOverload does. It has a process at each running replica, and each process runs
// all jobs.
type workload struct {
	name    string
	prepare func(ctx context.Context, c *clients.Client) error // writes the data that the jobs need; may be nil
	jobs    []job
	probes  map[string]probe // of the light user; nil for clientProbes

	alsoWith256MiB bool
	frozen         bool          // the processes are stopped most of the time
	outage         bool          // the third replica is down at first
	usesAgent      bool          // both users share an agent
	rtt            time.Duration // between the replicas; needs network namespaces
	bitsPerSecond  int           // between the replicas, with rtt
}

// job repeats a step without a pause.
type job struct {
	name    string // what a successful step counts as
	clients int    // 0 if the step makes its own connections
	workers int    // goroutines for each client, or in all if there is none
	step    func(ctx context.Context, w *worker) error
}

// workloads is a closed list. A new one needs a report from a real application.
var workloads = []workload{
	{name: "01-small-puts", jobs: []job{{"puts", 2, 1024, putNewKey(64)}}},
	{name: "02-large-writes", jobs: []job{largeValues, manyKeys}, alsoWith256MiB: true},
	{name: "03-hot-key", prepare: putValuesForAppends, jobs: []job{
		{"increments", 2, 512, incrementHotKey},
		{"appends", 2, 64, appendToLargeValue},
	}},
	{name: "04-queue", prepare: deleteManyItems, jobs: []job{
		{"batches of 128 items", 1, 4, putAndDeleteItems},
		{"pops", 1, 16, popItem},
		{"counts", 1, 16, countItems},
		{"short scans", 1, 512, checkThatQueueIsEmpty},
	}},
	{name: "05-expiry", jobs: []job{
		{"sessions", 2, 512, leakSession},
		{"txns of 128 TTLs", 2, 64, putExpiringKeys},
	}},
	{name: "06-watches", jobs: []job{
		{"idle watches", 14, 1000, leakIdleWatch},
		{"events", 1, 1000, followAllPuts},
		{"puts", 1, 64, putNewKey(64)},
	}},
	{name: "07-frozen-client", prepare: putLargestValue, frozen: true, jobs: []job{{"gets of 1 MiB", 16, 64, getLargestValue}}},
	{name: "08-reconnects", jobs: []job{{"connections", 0, 100, connectAndPut}}},
	{name: "09-outage", jobs: []job{largeValues, manyKeys}, outage: true, alsoWith256MiB: true},
	{name: "10-distance", rtt: 70 * time.Millisecond, bitsPerSecond: 50e6, jobs: []job{
		largeValues, manyKeys, {"puts of 30 KiB", 2, 64, putNewKey(30 << 10)},
	}},
	{name: "11-agent", usesAgent: true, probes: agentProbes, jobs: []job{
		{"pipelined SETs", 0, 16, sendPipelines},
		{"blocking queries", 0, 1000, followConsulKey},
		{"Consul puts", 0, 8, putConsulKey},
		{"refused reads", 0, 1, readForbiddenConsulKey},
	}},
	{name: "12-stranger", probes: probesWithHealthCheck(), jobs: []job{
		{"handshakes", 0, 100, shakeHands(smallCertificate)},
		{"huge certificates", 0, 40, shakeHands(hugeCertificate)},
		{"HTTP connections", 0, 400, holdHTTPConn},
		{"refused clients", 0, 1, readAsStranger},
	}},
}

var (
	largeValues = job{"txns of 4 MiB", 2, 2, putNewKeys(4, largestValue-1024)}
	manyKeys    = job{"txns of 4,000 keys", 2, 4, putNewKeys(4000, 1)}
)

const (
	largestValue = 1 << 20
	keptPrefix   = "heavy/kept/" // of the keys that must survive a crash
)

var randomPool = sync.OnceValue(func() []byte {
	pool := make([]byte, 16*largestValue)
	cryptorand.Read(pool)
	return pool
})

// randomBytes returns bytes that do not compress. They must not be changed.
func randomBytes(n int) []byte { return randomPool()[rand.IntN(15*largestValue):][:n] }

func randomKey(prefix string) string { return fmt.Sprintf("%s%016x", prefix, rand.Uint64()) }

// commit executes the operations for 0 to count-1 in one transaction.
func commit(ctx context.Context, c *clients.Client, count int, op func(i int) clients.Op) error {
	ops := make([]clients.Op, count)
	for i := range ops {
		ops[i] = op(i)
	}
	return errOf(c.Txn(ctx).Then(ops...).Commit())
}

func putNewKey(valueBytes int) func(context.Context, *worker) error {
	return func(ctx context.Context, w *worker) error {
		key := randomKey(keptPrefix)
		return w.keep(key, errOf(w.Put(ctx, key, randomBytes(valueBytes))))
	}
}

func putNewKeys(count, valueBytes int) func(context.Context, *worker) error {
	return func(ctx context.Context, w *worker) error {
		var last string
		err := commit(ctx, w.Client, count, func(int) clients.Op {
			last = randomKey(keptPrefix)
			return clients.OpPut(last, randomBytes(valueBytes))
		})
		return w.keep(last, err)
	}
}

func incrementHotKey(ctx context.Context, w *worker) error {
	return errOf(w.Increment(ctx, "heavy/counter", 1))
}

const appendedValues = 8

func putValuesForAppends(ctx context.Context, c *clients.Client) error {
	return commit(ctx, c, appendedValues, func(i int) clients.Op {
		return clients.OpPut(fmt.Sprint("heavy/log/", i), randomBytes(200<<10)) // appends end at 256 KiB
	})
}

func appendToLargeValue(ctx context.Context, w *worker) error {
	return errOf(w.Append(ctx, fmt.Sprint("heavy/log/", rand.IntN(appendedValues)), []byte{0}))
}

const queuePrefix = "heavy/queue/"

var lastBatch atomic.Int64

// passBatch puts 128 items at the end of the queue, and deletes all but the last.
func passBatch(ctx context.Context, c *clients.Client) error {
	batch := fmt.Sprintf("%s%d-%d-%d/", queuePrefix, time.Now().UnixMilli(), os.Getpid(), lastBatch.Add(1))
	if err := commit(ctx, c, 128, func(i int) clients.Op { return clients.OpPut(fmt.Sprint(batch, i), nil) }); err != nil {
		return err
	}
	return commit(ctx, c, 127, func(i int) clients.Op { return clients.OpDelete(fmt.Sprint(batch, i)) })
}

// deleteManyItems leaves 60,000 deleted keys in the queue.
func deleteManyItems(ctx context.Context, c *clients.Client) (err error) {
	for i := 0; i < 60_000/127 && err == nil; i++ {
		err = passBatch(ctx, c)
	}
	return err
}

func putAndDeleteItems(ctx context.Context, w *worker) error { return passBatch(ctx, w.Client) }

func popItem(ctx context.Context, w *worker) error {
	head, err := w.Range(ctx, clients.Prefix(queuePrefix), clients.Limit(1))
	if err != nil || len(head.Pairs) == 0 {
		return err
	}
	return errOf(w.Delete(ctx, head.Pairs[0].Key))
}

// countItems scans the whole queue in a write, which all replicas must execute.
func countItems(ctx context.Context, w *worker) error {
	isShort := clients.CompareCount(clients.Prefix(queuePrefix), clients.Less, 1000)
	return errOf(w.Txn(ctx).If(isShort).Then(clients.OpPut(randomKey("heavy/short/"), nil)).Commit())
}

// checkThatQueueIsEmpty skips the deleted items in a write that has the larger window of rule L10.
func checkThatQueueIsEmpty(ctx context.Context, w *worker) error {
	isEmpty := clients.Empty(clients.Prefix(queuePrefix))
	return errOf(w.Txn(ctx).If(isEmpty).Then(clients.OpPut(randomKey("heavy/empty/"), nil)).Commit())
}

func leakSession(ctx context.Context, w *worker) error {
	return errOf(w.Raw().OpenSession(ctx, 5*time.Second))
}

// putExpiringKeys lets all keys of four seconds expire at the same time.
func putExpiringKeys(ctx context.Context, w *worker) error {
	const period = 4 * time.Second
	ttl := clients.WithTTL(time.Until(time.Now().Truncate(period).Add(period)) + time.Second)
	return commit(ctx, w.Client, 128, func(int) clients.Op { return clients.OpPut(randomKey("heavy/ttl/"), nil, ttl) })
}

// leakIdleWatch waits for a key that never changes. It only returns after an error.
func leakIdleWatch(ctx context.Context, w *worker) error {
	watch, err := w.Watch(ctx, clients.SingleKey(randomKey("heavy/idle/")))
	if err != nil {
		return err
	}
	w.count(nil)
	return errOf(watch.Next(ctx))
}

// followAllPuts only returns after an error.
func followAllPuts(ctx context.Context, w *worker) error {
	watch, err := w.Watch(ctx, clients.Prefix(keptPrefix), clients.WithState())
	for err == nil {
		if _, err = watch.Next(ctx); err == nil {
			w.count(nil)
		}
	}
	return err
}

func putLargestValue(ctx context.Context, c *clients.Client) error {
	return errOf(c.Put(ctx, "heavy/large", randomBytes(largestValue)))
}

func getLargestValue(ctx context.Context, w *worker) error {
	return errOf(w.Get(ctx, "heavy/large", clients.Stale))
}

func connectAndPut(ctx context.Context, w *worker) error {
	client, err := w.dial()
	if err != nil {
		return err
	}
	defer client.Close()
	key := randomKey(keptPrefix)
	return w.keep(key, errOf(client.Put(ctx, key, nil)))
}
