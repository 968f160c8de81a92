package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	seedKeyCount = 100_000
	smallBytes   = 64
	slowSync     = 5 * time.Millisecond // as on a cloud disk
)

func seedKey(n int) string { return fmt.Sprintf("k%07d", n) }
func randomKey(int) string { return seedKey(rand.IntN(seedKeyCount)) }

// seedWithTxns and seedWithPuts write the keys that the other scenarios read and overwrite.
var seedWithTxns = loopbackScenario{load: load{
	clientCount: 6, count: seedKeyCount / 100,
	operation: func(ctx context.Context, s store, n int) error {
		return s.Txn(ctx, keys(100, func(i int) string { return seedKey((100*n + i) % seedKeyCount) }), smallBytes)
	},
}}

var seedWithPuts = loopbackScenario{load: load{
	clientCount: 999, count: seedKeyCount, operation: put(seedKey, smallBytes),
}}

var smallPut = put(randomKey, smallBytes)

var idleScenario = loopbackScenario{name: "idle", load: load{clientCount: 1, operation: rest}, report: footprint}

var putScenarios = []loopbackScenario{
	{name: "put, 1 client", load: load{clientCount: 1, operation: smallPut}, connCount: 1},
	{name: "put, 63 connections", load: load{clientCount: 63, operation: smallPut}, connCount: 63},
	{name: "put, 999 clients", load: load{clientCount: 999, operation: smallPut}},
}

var loopbackScenarios = slices.Concat([]loopbackScenario{idleScenario}, putScenarios, []loopbackScenario{
	{name: "linearizable get, 192 clients", load: load{clientCount: 192, operation: get}},
	{name: "range of 100 keys, 15 clients", load: load{clientCount: 15, operation: scan}},
	{name: "transaction of 4 puts, 63 clients", load: load{clientCount: 63, operation: puts(store.Txn, 4)}},
	{name: "transaction of 100 puts, 6 clients", load: load{clientCount: 6, operation: puts(store.Txn, 100)}},
	{name: "`Batch` of 100 puts, 6 clients", load: load{clientCount: 6, operation: puts(store.Batch, 100)}},
	{name: "put 10 keys and delete their range, 15 clients", load: load{clientCount: 15, operation: putAndDelete}},
	{name: "hand over a lock, 12 clients", load: load{clientCount: 12}, connCount: 12, prepare: lock},
	{
		name: "put that 999 watchers receive, 100 per second", load: load{rate: 100}, connCount: 30, prepare: watch,
		report: latencyAndCost,
	},
	{name: "put 4 KiB, 15 clients", load: load{clientCount: 15, operation: put(randomKey, 4<<10)}},
	{name: "put 100 KiB, 15 clients", load: load{clientCount: 15, operation: put(randomKey, 100<<10)}},
})

var writers = load{clientCount: 15, operation: smallPut}

var slowDiskScenarios = []loopbackScenario{
	{name: "slow disk: put, 1 client", load: load{clientCount: 1, operation: smallPut}, connCount: 1, report: latency},
	{name: "slow disk: put, 63 clients", load: load{clientCount: 63, operation: smallPut}},
	{name: "slow disk: get beside 15 writers", load: load{rate: 100, operation: get}, beside: &writers, report: latency},
	{
		name: "slow disk: stale get beside 15 writers", load: load{rate: 100, operation: staleGet}, beside: &writers,
		report: latency,
	},
}

func keys(count int, key func(i int) string) []string {
	all := make([]string, count)
	for i := range all {
		all[i] = key(i)
	}
	return all
}

func rest(context.Context, store, int) error {
	time.Sleep(100 * time.Millisecond)
	return nil
}

func get(ctx context.Context, s store, n int) error { return s.Read(ctx, randomKey(n)) }

func staleGet(ctx context.Context, s store, n int) error {
	if key := randomKey(n); !s.Has(ctx, key) {
		return fmt.Errorf("a stale get has not returned the key %s", key)
	}
	return nil
}

func scan(ctx context.Context, s store, _ int) error {
	const length = 100
	first := rand.IntN(seedKeyCount - length)
	count, err := s.Scan(ctx, seedKey(first), seedKey(first+length))
	if err == nil && count != length {
		return fmt.Errorf("a scan returned %d keys instead of %d", count, length)
	}
	return err
}

// puts returns an operation that overwrites keys from all over the store. They differ, as etcd requires.
func puts(send func(store, context.Context, []string, int) error, count int) operation {
	return func(ctx context.Context, s store, _ int) error {
		first, step := rand.IntN(seedKeyCount), seedKeyCount/count
		return send(s, ctx, keys(count, func(i int) string { return seedKey((first + i*step) % seedKeyCount) }), smallBytes)
	}
}

func putAndDelete(ctx context.Context, s store, _ int) error {
	prefix := fmt.Sprintf("d%016x/", rand.Uint64())
	if err := s.Txn(ctx, keys(10, func(i int) string { return fmt.Sprint(prefix, i) }), smallBytes); err != nil {
		return err
	}
	return s.DeletePrefix(ctx, prefix)
}

// lock gives each connection a session, and returns an operation that takes and releases the same lock.
func lock(ctx context.Context, stores []store) (operation, error) {
	name, locks := fmt.Sprint("lock", rand.Uint64()), map[store]func(context.Context) error{}
	for _, s := range stores {
		var err error
		if locks[s], err = s.NewLock(ctx, name); err != nil {
			return nil, err
		}
	}
	return func(ctx context.Context, s store, _ int) error { return locks[s](ctx) }, nil
}

// watch opens the watches, and returns a put that ends when all of them have received it.
func watch(ctx context.Context, stores []store) (operation, error) {
	const watcherCount = 999
	type delivery struct {
		count    atomic.Int64
		complete chan struct{}
	}
	prefix := fmt.Sprintf("w%016x/", rand.Uint64())
	var deliveries sync.Map // by value
	for i := range watcherCount {
		values, err := stores[i%len(stores)].Watch(ctx, prefix)
		if err != nil {
			return nil, fmt.Errorf("watch: %w", err)
		}
		go func() {
			for value := range values {
				if d, _ := deliveries.Load(string(value)); d.(*delivery).count.Add(1) == watcherCount {
					close(d.(*delivery).complete)
				}
			}
		}()
	}
	return func(ctx context.Context, s store, n int) error {
		value, d := randomValue(smallBytes), &delivery{complete: make(chan struct{})}
		deliveries.Store(string(value), d)
		if err := s.Put(ctx, fmt.Sprint(prefix, n), value); err != nil {
			return err
		}
		select {
		case <-d.complete:
			return nil
		case <-ctx.Done():
			return errors.New("a watch has missed a put")
		}
	}, nil
}
