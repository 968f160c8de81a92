package replica_test

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/longtest"
)

// countTombstones counts the tombstones in a replica's state.
func (c *testCluster) countTombstones(i int) (count int) {
	c.t.Helper()
	tombstones := state.Scan{Space: epaxos.SpaceTombstones, From: "\x00"}
	_, err := c.nodes[i].State().Scan(tombstones, func(string, []byte) bool { count++; return true })
	require.NoError(c.t, err)
	return count
}

// The tombstones must be collected automatically, even if the replica that usually does this is down. A version must
// never be used twice.
func TestTombstonesAreCollected(t *testing.T) {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.configs[i].TombstonesMax = 50
		c.crash(i)
	}
	c.exchangeHellos()
	c.runFor(time.Second)
	version := func(id epaxos.ProposalID) uint64 {
		result, err := wire.DecodeResult(c.mustAnswer(id).Result)
		require.NoError(t, err)
		return result.Version
	}
	del := func(key string) epaxos.ProposalID {
		id, _, _ := c.submit(1, wire.Op{Kind: wire.OpDelete, Key: []byte(key)}, false)
		return id
	}
	c.put(1, "old", "v")
	c.put(1, "old", "v")
	c.runFor(0)
	last := del("old")
	c.runFor(0)
	for round, down := range []int{-1, 0} {
		if down >= 0 {
			c.nodes[down] = nil
			for _, n := range c.nodes[1:] {
				n.Suspect(c.now, 1, true)
			}
		}
		for i := range 60 {
			c.put(1, fmt.Sprintf("job%d.%d", round, i), "v")
		}
		c.runFor(0)
		for i := range 60 {
			del(fmt.Sprintf("job%d.%d", round, i))
		}
		c.runFor(0)
		if left := c.countTombstones(1); round == 0 && left < 60 {
			t.Fatalf("%d keys have left something: the test shows nothing", left)
		}
		c.runFor(10 * time.Second)
		for i, n := range c.nodes {
			if n != nil && c.countTombstones(i) > 0 {
				t.Errorf("violation of boundedness: round %d: replica %d keeps what is left of %d keys",
					round, i+1, c.countTombstones(i))
			}
		}
	}
	again := c.put(1, "old", "v")
	never := c.put(1, "job0.7", "v")
	c.runFor(0)
	if version(again) <= version(last) || version(never) <= 2 {
		t.Errorf("violation of once: versions %d after %d, and %d after 2", version(again), version(last), version(never))
	}
}

// Proposals that are made by the replica itself must not pile up while there is no quorum.
func TestCollectingWithoutAQuorum(t *testing.T) {
	c := newTestCluster(t, 3)
	c.configs[0].TombstonesMax = 10
	c.crash(0)
	c.exchangeHellos()
	for i := range 20 {
		c.put(0, fmt.Sprint(i), "v")
		c.submit(0, wire.Op{Kind: wire.OpDelete, Key: fmt.Append(nil, i)}, false)
	}
	c.runFor(0)
	c.nodes[1], c.nodes[2] = nil, nil
	c.runFor(2 * time.Minute)
	stats := c.nodes[0].Status().Stats
	if stats.InFlight == 0 {
		t.Fatal("it proposes nothing: the test shows nothing")
	}
	if stats.Queued > 10 {
		t.Errorf("violation of boundedness: %d commands wait for a quorum", stats.Queued)
	}
}

// The first voter is not suspected, but does not keep up, for example because its disk is full. Another one must take
// over its work.
func TestTombstonesAreCollectedWhileTheFirstVoterIsBehind(t *testing.T) {
	c := newTestCluster(t, 3)
	for i := range c.nodes {
		c.configs[i].TombstonesMax, c.configs[i].RetainBytes = 50, smallRetainBytes
		c.crash(i)
	}
	c.exchangeHellos()
	c.stores[0].SetFull(true)
	for i := range 500 {
		c.put(1, fmt.Sprint(i), "v")
		c.submit(1, wire.Op{Kind: wire.OpDelete, Key: fmt.Append(nil, i)}, false)
		c.runFor(100 * time.Millisecond)
	}
	require.Less(t, c.countTombstones(1), 200, "violation of boundedness: tombstones are not collected")
}

// All replicas delete the tombstones on their event loops, so the steps of a collection must not follow each other at
// once.
func TestCollectionIsPaced(t *testing.T) {
	const keys, keysPerTxn = 3 << 10, 64
	c := newTestCluster(t, 1)
	c.configs[0].TombstonesMax = keys
	c.crash(0)
	c.runFor(time.Second)
	for first := 0; first < keys; first += keysPerTxn {
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range keysPerTxn {
			key := fmt.Append(nil, first+i)
			txn.Then = append(txn.Then, wire.Op{Kind: wire.OpPut, Key: key}, wire.Op{Kind: wire.OpDelete, Key: key})
		}
		c.submit(0, txn, false)
	}
	c.runFor(0)
	for left, deadline := keys, c.now+10*time.Second; left > 0; {
		c.runFor(350 * time.Millisecond)
		before := left
		left = c.countTombstones(0)
		if before-left > 1<<10 || c.now > deadline {
			t.Fatalf("violation of boundedness: %d tombstones of %d are left at %v", left, before, c.now)
		}
	}
}

// A user who deletes short keys must not make the replicas delete as many tombstones with long keys meanwhile.
func TestShortKeysDoNotSpeedUpTheCollectionOfLongOnes(t *testing.T) {
	longtest.Slow(t)
	const keys, keysPerStep = 1 << 10, 64
	c := newTestCluster(t, 1)
	c.configs[0].TombstonesMax = keys
	c.crash(0)
	c.runFor(time.Second)
	putAndDelete := func(count int, key func() []byte) {
		txn := wire.Op{Kind: wire.OpTxn}
		for range count {
			k := key()
			txn.Then = append(txn.Then, wire.Op{Kind: wire.OpPut, Key: k}, wire.Op{Kind: wire.OpDelete, Key: k})
		}
		c.submit(0, txn, false)
	}
	next := 0
	for next < keys {
		putAndDelete(16, func() []byte { next++; return fmt.Appendf(nil, "%04000d", next) })
	}
	c.runFor(0)
	steps, ticks := 0, 0
	for left, deadline := 0, c.now+10*time.Second; steps < keys/keysPerStep; {
		require.Less(t, c.now, deadline, "violation of progress: no collection")
		for range 4 { // enough for a step with short keys
			putAndDelete(64, func() []byte { return []byte("short") })
		}
		c.runFor(50 * time.Millisecond)
		before := left
		left = c.countTombstones(0)
		if left < before {
			steps++
		}
		if steps > 0 {
			ticks++
		}
	}
	require.Greater(t, ticks, steps+2, "violation of boundedness: nearly each tick takes a step")
}

// longRestStore ends each partial scan after its first key, at a position that is longer than any key.
type longRestStore struct{ storage.Store }

func (s longRestStore) Scan(scan storage.Scan, visit storage.Visitor) (result storage.ScanResult, err error) {
	errPartEnds := errors.New("the part ends")
	_, err = s.Store.Scan(scan, func(e storage.Entry) error {
		if err := visit(e); err != nil || scan.SkipsLeft == nil {
			return err
		}
		if next := append(slices.Clone(e.Key), make([]byte, wire.KeyBytesMax+1)...); string(next) < string(scan.To) {
			result.Rest = next
		}
		return errPartEnds
	})
	if errors.Is(err, errPartEnds) {
		err = nil
	}
	return result, err
}

// The fillers of diskstore can be longer than the bounds of a command.
func TestCollectionStopsAtLongEntries(t *testing.T) {
	c := newTestCluster(t, 1)
	c.configs[0].Store, c.configs[0].TombstonesMax = longRestStore{c.stores[0]}, 4
	c.start(0)
	for i := range 4 {
		c.execute(0, wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, i)})
		c.execute(0, wire.Op{Kind: wire.OpDelete, Key: fmt.Append(nil, i)})
	}
	require.Equal(t, 4, c.countTombstones(0))
	c.runFor(time.Minute)
	require.Zero(t, c.countTombstones(0), "violation of boundedness: the tombstones stay")
}

// A round must end although the keys of a queue always lie ahead of it, and each tick executes many deletes.
func TestCollectionKeepsUpWithAQueue(t *testing.T) {
	const tombstonesMax, keysPerTick, keysPerTxn, keyBytes = 256, 128, 4, 4000 // a step takes 63 keys
	c := newTestCluster(t, 1)
	c.configs[0].TombstonesMax = tombstonesMax
	c.start(0)
	c.runFor(3 * time.Second)
	next := 0
	for range 12 {
		for range keysPerTick / keysPerTxn {
			txn := wire.Op{Kind: wire.OpTxn}
			for range keysPerTxn {
				next++
				key := fmt.Appendf(nil, "%08d%0*d", next, keyBytes, 0)
				txn.Then = append(txn.Then, wire.Op{Kind: wire.OpPut, Key: key}, wire.Op{Kind: wire.OpDelete, Key: key})
			}
			c.submit(0, txn, false)
		}
		c.runFor(50 * time.Millisecond)
	}
	floor, err := c.nodes[0].State().TombstoneFloor()
	require.NoError(t, err)
	require.NotNil(t, floor, "violation of boundedness: the round does not end")
}

// costlyScanStore reports the work of a turn for each partial scan of tombstones.
type costlyScanStore struct {
	storage.Store
	scans uint64
}

func (s *costlyScanStore) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	if scan.SkipsLeft == nil || scan.From[0] != byte(epaxos.SpaceTombstones) {
		return s.Store.Scan(scan, visit)
	}
	s.scans++
	return storage.ScanResult{Rest: append(slices.Clone(scan.From), 0), EntryCount: state.TurnWork}, nil
}

// Deleting one key over and over pays for steps, whatever they cost.
func TestCostlyStepEndsTheCollectionOfItsTick(t *testing.T) {
	c := newTestCluster(t, 1)
	store := &costlyScanStore{Store: c.stores[0]}
	c.configs[0].Store = store
	c.start(0)
	c.runFor(time.Second)
	key := []byte(strings.Repeat("k", wire.KeyBytesMax))
	for range 64 {
		c.submit(0, wire.Op{Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpPut, Key: key}, {Kind: wire.OpDelete, Key: key}}}, false)
	}
	c.runFor(0)
	before := store.scans
	c.runFor(50 * time.Millisecond)
	require.Equal(t, before+1, store.scans, "violation of boundedness: a tick takes the work of several turns")
}

// Rule X9. The name of a deleted key does not stay for good.
func TestSingleTombstoneIsCollectedWithinADay(t *testing.T) {
	c := newTestCluster(t, 1)
	c.runFor(time.Second)
	for _, wait := range []time.Duration{time.Hour, 24 * time.Hour} {
		c.put(0, "ann@example.com", "v")
		c.runFor(0)
		c.submit(0, wire.Op{Kind: wire.OpDelete, Key: []byte("ann@example.com")}, false)
		c.runFor(0)
		c.now += wait - time.Minute
		c.runFor(10 * time.Second)
		require.Equal(t, 1, c.countTombstones(0), "the floor is raised too often")
		c.now += time.Minute
		c.runFor(10 * time.Second)
		require.Zero(t, c.countTombstones(0), "violation of privacy: the state keeps the name of a deleted key")
	}
}
