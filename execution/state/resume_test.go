package state_test

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// interruptingStore ends most partial scans after a few possible keys, whether they exist or not.
type interruptingStore struct {
	*memstore.Store
	random *rand.Rand
	isSlow bool
	waits  uint64
}

func (s *interruptingStore) ScanHeadsPart(from, to []byte, _ *int, visit storage.HeadVisitor) ([]byte, error) {
	rest := slices.Clone(from[:min(len(from), 2)])
	rest[1] += byte(1 + s.random.IntN(6))
	if string(rest) >= string(to) {
		return nil, s.ScanHeads(from, to, visit)
	}
	if err := s.ScanHeads(from, rest, visit); err != nil {
		return nil, err
	}
	return rest, nil
}

// LookupWaits makes a quarter of the accesses too slow if isSlow is set.
func (s *interruptingStore) LookupWaits() uint64 {
	if s.isSlow && s.random.IntN(4) == 0 {
		s.waits += 1 << 24
	}
	return s.waits
}

func randomScanningTxn(random *rand.Rand) wire.Op {
	key := func() []byte { return []byte{byte('a' + random.IntN(26))} }
	txn := wire.Op{Kind: wire.OpTxn}
	for range 1 + random.IntN(8) {
		op := wire.Op{Kind: wire.OpPut, Key: key(), Value: fmt.Appendf(nil, "%*d", 1+random.IntN(200), random.IntN(10))}
		switch end := []byte{op.Key[0] + byte(1+random.IntN(20))}; random.IntN(12) {
		case 0:
			op = wire.Op{Kind: wire.OpDeleteRange, Key: op.Key, End: end, Limit: 2}
		case 1, 2, 3:
			op = wire.Op{Kind: wire.OpRange, Key: op.Key, End: end, Limit: uint64(random.IntN(10))}
		case 4:
			op = wire.Op{Kind: wire.OpDelete, Key: op.Key}
		}
		txn.Then = append(txn.Then, op)
	}
	return txn
}

// Rule X14: interruptions, and saves between them, change neither the results nor the writes of a command.
func TestInterruptedCommandsHaveTheSameEffect(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	store := &interruptingStore{Store: memstore.New(memstore.Options{}), random: random, isSlow: true}
	interrupted, reference := state.New(store), state.New(memstore.New(memstore.Options{}))
	interrupted.RecordChanges()
	reference.RecordChanges()
	interruptions := 0
	for slot := range epaxos.Slot(3000) {
		txn := randomScanningTxn(random)
		payload := wire.AppendOp(nil, &txn)
		footprint, err := kv.Machine{}.Footprint(payload)
		require.NoError(t, err)
		v := &graph.Vertex{
			ID:      epaxos.InstanceID{Slot: slot},
			Command: &epaxos.Command{Requests: []epaxos.Request{{Payload: payload}}, Footprint: footprint},
		}
		want, err := reference.Execute(kv.Machine{}, v)
		require.NoError(t, err)
		got, err := interrupted.Execute(kv.Machine{}, v)
		for ; errors.Is(err, state.ErrInterrupted); interruptions++ {
			require.Empty(t, interrupted.TakeChanges(), "violation of once: changes")
			if random.IntN(30) == 0 {
				saveWrites(t, interrupted, store)
			}
			got, err = interrupted.Execute(kv.Machine{}, v)
		}
		require.NoError(t, err)
		require.Equal(t, want, got, "violation of order: results")
		require.Equal(t, reference.TakeChanges(), interrupted.TakeChanges(), "violation of order: changes")
	}
	require.Greater(t, interruptions, 3000)
}

// slowStore waits for its disk in each lookup and scan, for a tenth of the time of a small attempt.
type slowStore struct {
	*memstore.Store
	cached                 map[string]bool // nil if it caches nothing
	lookupCount, scanCount int
}

const slowReadSkips = state.SkipsPerAttempt / 10

func (s *slowStore) Head(key []byte) ([]byte, int, bool, error) {
	if !s.cached[string(key)] {
		s.lookupCount++
	}
	if s.cached != nil {
		s.cached[string(key)] = true
	}
	return s.Store.Head(key)
}

func (s *slowStore) ScanHeadsPart(from, to []byte, skipsLeft *int, visit storage.HeadVisitor) ([]byte, error) {
	s.scanCount++
	*skipsLeft -= slowReadSkips
	return nil, s.ScanHeads(from, to, visit)
}

func (s *slowStore) LookupWaits() uint64 { return uint64(s.lookupCount * slowReadSkips) }

// waitsOfAttempts executes a write with some reads, and returns how often each attempt has waited.
func (s *slowStore) waitsOfAttempts(t *testing.T, kind wire.OpKind, count int) (waits []int) {
	txn := wire.Op{Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpPut, Key: []byte("a")}}}
	for i := range count {
		op := wire.Op{Kind: kind, Key: fmt.Appendf(nil, "%04d", i)}
		if kind == wire.OpRange {
			op.End = fmt.Appendf(nil, "%04d0", i)
		}
		txn.Then = append(txn.Then, op)
	}
	payload := wire.AppendOp(nil, &txn)
	footprint, err := kv.Machine{}.Footprint(payload)
	require.NoError(t, err)
	requests := []epaxos.Request{{Payload: payload, BudgetBytes: execution.RequestBytesMax}}
	v := &graph.Vertex{Command: &epaxos.Command{Requests: requests, Footprint: footprint}}
	s.Store = memstore.New(memstore.Options{})
	executor := state.New(s)
	executor.LimitCache(0)
	for err = state.ErrInterrupted; errors.Is(err, state.ErrInterrupted); {
		before := s.lookupCount + s.scanCount
		_, err = executor.Execute(kv.Machine{}, v)
		waits = append(waits, s.lookupCount+s.scanCount-before)
		require.LessOrEqual(t, len(waits), count, "violation of progress: the command does not end")
	}
	require.NoError(t, err)
	return waits
}

// Rule X14: an attempt only waits for a few keys or empty ranges. A command with few keys is not interrupted.
func TestWaitsForTheDiskInterruptACommand(t *testing.T) {
	for _, kind := range []wire.OpKind{wire.OpGet, wire.OpRange} {
		waits := (&slowStore{cached: map[string]bool{}}).waitsOfAttempts(t, kind, 100)
		require.Less(t, slices.Max(waits), 20, "violation of boundedness: waits in one attempt")
	}
	require.Len(t, (&slowStore{}).waitsOfAttempts(t, wire.OpGet, 63), 1)
}

// Rule X14: if nothing stays in a cache, the attempts double.
func TestInterruptedCommandEndsWithoutACache(t *testing.T) {
	store := &slowStore{}
	waits := store.waitsOfAttempts(t, wire.OpGet, 1000)
	require.Less(t, store.lookupCount, 5*slices.Max(waits), "violation of progress: the attempts repeat too much")
}

// deletedKeysStore behaves as if each range began with a number of deleted keys.
type deletedKeysStore struct {
	*memstore.Store
	deleted int
}

func (s *deletedKeysStore) ScanHeadsPart(from, to []byte, skipsLeft *int, visit storage.HeadVisitor) ([]byte, error) {
	if *skipsLeft -= s.deleted; *skipsLeft < 0 {
		return from, nil
	}
	return nil, s.ScanHeads(from, to, visit)
}

// Rule X14: each attempt repeats the whole command, so one with many bytes or keys may skip more, up to a limit.
func TestLargeCommandsSkipMoreBeforeAnInterruption(t *testing.T) {
	const some, many = state.SkipsPerAttempt + 10_000, state.SkipsPerAttempt + 100_000
	for name, test := range map[string]struct {
		puts, valueBytes, deleted int
		want                      error
	}{
		"small":                     {1, 1, some, state.ErrInterrupted},
		"many bytes":                {1, 1 << 20, some, nil},
		"many keys":                 {900, 1, some, nil},
		"large, with a longer scan": {900, 1 << 10, many, state.ErrInterrupted},
	} {
		txn := wire.Op{Kind: wire.OpTxn}
		for i := range test.puts {
			put := wire.Op{Kind: wire.OpPut, Key: fmt.Append(nil, i), Value: make([]byte, test.valueBytes)}
			txn.Then = append(txn.Then, put)
		}
		txn.Then = append(txn.Then, wire.Op{Kind: wire.OpRange, Key: []byte("a"), End: []byte("b")})
		payload := wire.AppendOp(nil, &txn)
		footprint, err := kv.Machine{}.Footprint(payload)
		require.NoError(t, err, name)
		command := &epaxos.Command{Requests: []epaxos.Request{{Payload: payload}}, Footprint: footprint}
		s := state.New(&deletedKeysStore{memstore.New(memstore.Options{}), test.deleted})
		_, err = s.Execute(kv.Machine{}, &graph.Vertex{Command: command})
		require.ErrorIs(t, err, test.want, name)
	}
}

// Rules X9 and X14: puts and deletes may overtake a collection that is interrupted.
func TestInterruptedCollectionHasTheSameEffect(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 1))
	store := &interruptingStore{Store: memstore.New(memstore.Options{}), random: random}
	interrupted, reference := &sessionTest{t: t, state: state.New(store)}, newSessionTest(t)
	write := func() {
		for range 20 {
			op := wire.Op{Kind: []wire.OpKind{wire.OpPut, wire.OpDelete}[random.IntN(2)], Key: []byte{byte('a' + random.IntN(26))}}
			require.Equal(t, reference.do(op), interrupted.do(op), "violation of once: the results differ")
		}
	}
	tombstones := func(s *sessionTest) (all []string, highest []byte) {
		require.NoError(t, s.state.Scan(epaxos.SpaceTombstones, "", "", func(key string, value []byte) bool {
			all, highest = append(all, key+string(value)), []byte(max(string(highest), string(value)))
			return true
		}))
		return all, highest
	}
	interruptions := 0
	for range 100 {
		write()
		_, floor := tombstones(reference)
		require.NoError(t, errors.Join(reference.state.RaiseTombstoneFloor(floor), interrupted.state.RaiseTombstoneFloor(floor)))
		require.NoError(t, reference.state.CollectTombstones("b", "y", floor))
		err := interrupted.state.CollectTombstones("b", "y", floor)
		for ; errors.Is(err, state.ErrInterrupted); interruptions++ {
			if write(); random.IntN(3) == 0 {
				saveWrites(t, interrupted.state, store)
			}
			err = interrupted.state.CollectTombstones("b", "y", floor)
		}
		require.NoError(t, err)
		want, _ := tombstones(reference)
		got, _ := tombstones(interrupted)
		require.Equal(t, want, got, "violation of once: the tombstones differ")
	}
	require.Greater(t, interruptions, 100, "violation of boundedness: collections are not interrupted")
}

func saveWrites(t *testing.T, s *state.State, store storage.Store) {
	t.Helper()
	var batch storage.Batch
	for _, w := range s.TakeWrites() {
		batch.Writes = append(batch.Writes, storage.Write(w))
	}
	require.NoError(t, store.Save(batch))
	s.MarkSaved()
}
