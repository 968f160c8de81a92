// Package traffic generates the load for the tests with real processes. Clients use all operations on hot and cold
// keys, and record the results.
package traffic

import (
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// Profile defines a load.
type Profile struct {
	Name string
	// For each replica, there are pinned workers that only use this replica, even if it fails. There are also roaming
	// workers at its site, which switch to other replicas if that is better.
	PinnedWorkers, RoamingWorkers int
	// Pollers is the number of further pinned workers for each replica. They only read, see worker.poll.
	Pollers       int
	Mix           []WeightedFamily
	ValueBytesMax int // maximum size of values
	// Timeout limits an operation; 0 means operationTimeout. If no operation is allowed to fail, the timeout must be long,
	// because a busy machine can be slow.
	Timeout time.Duration
}

// WeightedFamily is a family of operations with its weight.
type WeightedFamily struct {
	Family Family
	Weight int
}

// Family generates the operations on its own keys. Keys are not shared between families, because histories of hot keys
// must be fast to check.
type Family struct {
	Name string
	// Keys that each replica reads at the end.
	Keys   []string
	nextOp func(w *worker) wire.Op
}

var (
	// All workers use these registers, so commands of all replicas interfere.
	hotRegister = registers("hot", 2)
	// These registers are rarely shared, so commands can use the fast path.
	coldRegister = registers("cold", 200)
	// These are counters. If an increment is lost or duplicated, the next result is wrong.
	counter = Family{Name: "counter", Keys: numberedKeys("counter", 3), nextOp: func(w *worker) wire.Op {
		key := pick(w.random, counterKeys)
		if w.random.IntN(4) == 0 {
			return get(key)
		}
		return wire.Op{Kind: wire.OpIncrement, Key: []byte(key), Delta: 1 - int64(w.random.IntN(3))*2}
	}}
	// These values are only set if they have not changed since they were read.
	compareAndSet = Family{Name: "guarded", Keys: compareAndSetKeys, nextOp: func(w *worker) wire.Op {
		key := pick(w.random, compareAndSetKeys)
		if w.random.IntN(5) == 0 {
			return get(key)
		}
		return wire.Op{
			Kind: wire.OpCompareAndSet, Key: []byte(key), Value: w.uniqueValue(), Compares: []wire.Compare{{
				Target: wire.CompareVersion, Relation: wire.Equal, Version: w.versions[key],
			}},
		}
	}}
	// These keys are created and deleted.
	scratch = Family{Name: "scratch", Keys: scratchKeys, nextOp: func(w *worker) wire.Op {
		key := pick(w.random, scratchKeys)
		switch w.random.IntN(4) {
		case 0:
			return wire.Op{Kind: wire.OpDelete, Key: []byte(key)}
		case 1:
			return get(key)
		default:
			return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: w.uniqueValue()}
		}
	}}
	// These are transfers between accounts, on condition that the accounts have not changed, and reads of all accounts.
	account = Family{Name: "account", Keys: accountKeys, nextOp: nextAccountOp}
	// These keys are written one by one, and read with gets, lists and transactions.
	listed = Family{Name: "listed", Keys: listedKeys, nextOp: nextListedOp}
)

var (
	counterKeys       = numberedKeys("counter", 3)
	compareAndSetKeys = numberedKeys("guarded", 2)
	scratchKeys       = numberedKeys("scratch", 30)
	accountKeys       = numberedKeys("account", 4)
	listedKeys        = numberedKeys("listed", 6)
)

var (
	Mixed = Profile{Name: "mixed", PinnedWorkers: 2, RoamingWorkers: 3, ValueBytesMax: 64, Mix: []WeightedFamily{
		{coldRegister, 35}, {hotRegister, 20}, {counter, 15}, {compareAndSet, 10}, {scratch, 8}, {account, 12},
	}}
	Hot = Profile{Name: "hot", PinnedWorkers: 2, RoamingWorkers: 4, ValueBytesMax: 16, Mix: []WeightedFamily{
		{hotRegister, 55}, {counter, 25}, {compareAndSet, 10}, {account, 10},
	}}
	Cold = Profile{Name: "cold", PinnedWorkers: 4, RoamingWorkers: 4, ValueBytesMax: 256, Mix: []WeightedFamily{
		{coldRegister, 90}, {scratch, 10},
	}}
	// Polled is the load for local readers.
	Polled = Profile{
		Name: "polled", PinnedWorkers: 1, RoamingWorkers: 1, Pollers: 4, ValueBytesMax: 16, Mix: []WeightedFamily{
			{listed, 40}, {hotRegister, 15}, {counter, 15}, {scratch, 20}, {account, 10},
		},
	}
	// RoamingOnly only has roaming workers, so it can be used if replicas are removed.
	RoamingOnly = Profile{Name: "followers", RoamingWorkers: 5, ValueBytesMax: 64, Mix: Mixed.Mix, Timeout: time.Minute}
	Large       = Profile{Name: "large", PinnedWorkers: 1, RoamingWorkers: 2, ValueBytesMax: 65536, Mix: []WeightedFamily{
		{coldRegister, 60}, {hotRegister, 20}, {scratch, 20},
	}}
)

func numberedKeys(family string, n int) []string {
	keys := make([]string, n)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s/%d", family, i)
	}
	return keys
}

func pick(random *rand.Rand, keys []string) string { return keys[random.IntN(len(keys))] }

func get(key string) wire.Op { return wire.Op{Kind: wire.OpGet, Key: []byte(key)} }

func registers(name string, n int) Family {
	keys := numberedKeys(name, n)
	return Family{Name: name, Keys: keys, nextOp: func(w *worker) wire.Op {
		key := pick(w.random, keys)
		if w.random.IntN(2) == 0 {
			return get(key)
		}
		return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: w.uniqueValue()}
	}}
}

func nextListedOp(w *worker) wire.Op {
	key := pick(w.random, listedKeys)
	switch w.random.IntN(6) {
	case 0:
		return wire.Op{Kind: wire.OpRange, Key: []byte("listed/"), End: []byte(wire.PrefixEnd("listed/"))}
	case 1:
		return wire.Op{Kind: wire.OpTxn, Then: []wire.Op{get(key), get(pick(w.random, listedKeys))}}
	case 2, 3:
		return get(key)
	default:
		return wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: w.uniqueValue()}
	}
}

func nextAccountOp(w *worker) wire.Op {
	i := w.random.IntN(len(accountKeys))
	from, to := accountKeys[i], accountKeys[(i+1+w.random.IntN(len(accountKeys)-1))%len(accountKeys)]
	switch w.random.IntN(6) {
	case 0:
		return get(from)
	case 1, 2:
		op := wire.Op{Kind: wire.OpTxn}
		for _, key := range accountKeys {
			op.Then = append(op.Then, get(key))
		}
		return op
	}
	untouched := func(key string) wire.Compare {
		return wire.Compare{
			Key: []byte(key), Target: wire.CompareVersion, Relation: wire.Equal, Version: w.versions[key],
		}
	}
	amount := int64(1 + w.random.IntN(100))
	return wire.Op{
		Kind:     wire.OpTxn,
		Compares: []wire.Compare{untouched(from), untouched(to)},
		Then: []wire.Op{
			{Kind: wire.OpIncrement, Key: []byte(from), Delta: -amount},
			{Kind: wire.OpIncrement, Key: []byte(to), Delta: amount},
		},
		Else: []wire.Op{get(from), get(to)},
	}
}
