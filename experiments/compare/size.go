package main

import (
	"context"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// This file compares single members that hold many keys, which they have received in random order. They are the keys of
// "make drill KEYS=...".

const (
	sizePrefix     = "redis/0/"
	sizeValueBytes = 96
)

// sizeKey returns the name of key n. The order of the names has nothing to do with that of n.
func sizeKey(n int) string {
	return fmt.Sprintf("%s%016x", sizePrefix, uint64(n)*0x9e3779b97f4a7c15)
}

// compareSize fills one member of each side, and then measures them in turns.
func compareSize(ctx context.Context, o *options) error {
	t := &table{
		title: fmt.Sprintf("one member with %d keys", o.keyCount),
		sides: o.sides(side{name: "etcd", program: o.etcdPath, kind: kindEtcd}),
	}
	defer t.print(os.Stdout) // even if it is not complete
	var clusters []*cluster
	for i, side := range t.sides {
		dir := filepath.Join(o.dir, fmt.Sprint("size ", i))
		c := &cluster{side: side, dir: dir, network: network{basePort: o.basePort + 10*i}}
		defer c.close()
		if err := c.form(ctx, 1); err != nil {
			return fmt.Errorf("start %s: %w", side.name, err)
		}
		clusters = append(clusters, c)
	}
	err := t.measureRound("fill", 0, func(side int) ([]sample, error) { return clusters[side].fill(ctx, o.keyCount) })
	for _, s := range sizeScenarios(o.keyCount) {
		for round := 0; round < o.roundCount && err == nil; round++ {
			err = t.measureRound(s.name, round, func(side int) ([]sample, error) {
				return s.measure(ctx, clusters[side], o.duration)
			})
		}
	}
	for round := 0; round < o.roundCount && err == nil; round++ {
		err = t.measureRound("restart after a crash, until the first write", round, func(side int) ([]sample, error) {
			return clusters[side].restart(ctx)
		})
	}
	return err
}

func sizeScenarios(keyCount int) []loopbackScenario {
	anyKey := func(int) string { return sizeKey(rand.IntN(keyCount)) }
	get := func(ctx context.Context, s store, n int) error { return s.Read(ctx, anyKey(n)) }
	scan := func(ctx context.Context, s store, _ int) error {
		const length = 100
		width := ^uint64(0) / uint64(keyCount) * length
		from := rand.Uint64N(^uint64(0) - width)
		_, err := s.Scan(ctx, fmt.Sprintf("%s%016x", sizePrefix, from), fmt.Sprintf("%s%016x", sizePrefix, from+width))
		return err
	}
	count := func(ctx context.Context, s store, _ int) error {
		found, err := s.Count(ctx, sizePrefix)
		if err == nil && found != keyCount {
			return fmt.Errorf("the member has %d keys instead of %d", found, keyCount)
		}
		return err
	}
	return []loopbackScenario{
		{name: "linearizable get, 192 clients", load: load{clientCount: 192, operation: get}},
		{name: "range of 100 keys, 15 clients", load: load{clientCount: 15, operation: scan}},
		{name: "count all keys", load: load{clientCount: 1, count: 1, operation: count}, report: duration},
		{name: "put, 999 clients", load: load{clientCount: 999, operation: put(anyKey, sizeValueBytes)}},
	}
}

func duration(r loopbackResult) []sample { return []sample{{"s", r.seconds}} }

// fill writes the keys in batches, and reports the rate and what the member then needs.
func (c *cluster) fill(ctx context.Context, keyCount int) ([]sample, error) {
	const batchKeys = 100
	batchCount := (keyCount + batchKeys - 1) / batchKeys
	scenario := loopbackScenario{
		load: load{clientCount: 16, count: batchCount, operation: func(ctx context.Context, s store, n int) error {
			first := n * batchKeys
			if first >= keyCount {
				return nil
			}
			return s.Batch(ctx, keys(min(batchKeys, keyCount-first), func(i int) string { return sizeKey(first + i) }),
				sizeValueBytes)
		}},
		report: func(r loopbackResult) []sample { return []sample{{"keys per second", float64(keyCount) / r.seconds}} },
	}
	samples, err := scenario.measure(ctx, c, forever)
	if err != nil {
		return nil, err
	}
	return append(samples,
		sample{"memory without mapped files, MiB", c.members[0].memoryBytes("RssAnon") / (1 << 20)},
		sample{"disk MiB", allocatedBytes(c.dir) / (1 << 20)},
	), nil
}

// allocatedBytes returns the disk space of the files below a directory. It skips those that vanish meanwhile.
func allocatedBytes(dir string) (bytes float64) {
	_ = filepath.WalkDir(dir, func(path string, _ fs.DirEntry, _ error) error {
		var stat syscall.Stat_t
		if syscall.Stat(path, &stat) == nil {
			bytes += float64(stat.Blocks) * 512
		}
		return nil
	})
	return bytes
}

// restart kills the only member, and returns the time from its start until it has executed a put.
func (c *cluster) restart(ctx context.Context) ([]sample, error) {
	ctx, cancel := context.WithTimeout(ctx, 10*time.Minute)
	defer cancel()
	c.members[0].kill()
	began := time.Now()
	if err := c.start(0); err != nil {
		return nil, err
	}
	err := c.repeatAt(ctx, 0, func(ctx context.Context, s store) (bool, error) { return true, s.Put(ctx, "back", nil) })
	return []sample{{"s", time.Since(began).Seconds()}}, err
}
