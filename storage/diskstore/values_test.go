package diskstore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/storage/segment"
	"github.com/epaxos/epaxos/verification/longtest"
)

// checkLiveBytes compares the size of all live values, which the store tracks, with the pointers in Badger.
func checkLiveBytes(b *Store) error {
	live := map[byte]uint64{}
	err := b.iterate([]byte{prefixState}, []byte{prefixState}, func(key, stored []byte) error {
		s, err := summarizeStored(key, stored)
		live[key[1]] += s.valueLogBytes
		return err
	})
	if got, want := b.meta.values.liveBytes, live[b.meta.generation]; err == nil && got != want {
		err = fmt.Errorf("the values of the state take %d bytes, want %d", got, want)
	}
	if got, want := b.stagedState.total.valueLogBytes, live[b.stagedState.record.generation]; err == nil && b.stagedState.record.hasStagedState && got != want {
		err = fmt.Errorf("the staged values take %d bytes, want %d", got, want)
	}
	return err
}

// TestValueLogStaysSmall overwrites and deletes large values, and restarts the store now and then. The value log must
// not become much larger than required.
func TestValueLogStaysSmall(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 9))
	o := Options{Dir: t.TempDir(), Identity: goldenIdentity, FreeReserveBytes: 1, MemTableBytes: engine.MemTableBytesMin}
	require.NoError(t, Create(o))
	m := storeModel{firstGroup: 1, state: map[string]string{}}
	for round := range longtest.Pick(4, 12) {
		b, err := Open(o)
		require.NoError(t, err)
		for range 60 {
			action, after := m.randomOp(r, b)
			require.NoError(t, action())
			m = after
			if err := checkLiveBytes(b); err != nil {
				t.Fatalf("round %d: %v", round, err)
			}
		}
		if err := m.check(b); err != nil {
			t.Fatalf("round %d: %v", round, err)
		}
		live := int64(b.meta.values.liveBytes + b.stagedState.total.valueLogBytes)
		if size, limit := b.values.log.Bytes(), 2*live+12*o.MemTableBytes; m.heldGroup == 0 && size > limit {
			t.Errorf("round %d: the value log has %d bytes, want at most %d", round, size, limit)
		}
		t.Logf("round %d: %d of %d bytes are live, held %d of %d", round, live, b.values.log.Bytes(), m.heldGroup, len(m.groups))
		require.NoError(t, b.Close())
	}
}

// Each record takes a sync.
func TestLargeValuesShareARecord(t *testing.T) {
	b := testStore(t, 0)
	var batch storage.Batch
	for i := range 7 {
		batch.Writes = append(batch.Writes, storage.Write{Key: []byte{byte(i)}, Value: make([]byte, b.opts.MemTableBytes/16)})
	}
	before := b.values.log.Last()
	mustSave(t, b, batch)
	require.Equal(t, before+1, b.values.log.Last())
}

// Moving a value writes its key again, which takes much longer than copying as many bytes of the value.
func TestCollectionMovesFewLongKeysAtATime(t *testing.T) {
	longtest.Slow(t)
	for name, batch := range map[string]storage.Batch{
		"eagerly":            {CollectEagerly: true},
		"after large writes": {Writes: []storage.Write{{Key: []byte("large"), Value: make([]byte, 400_000)}}},
	} {
		t.Run(name, func(t *testing.T) { testMovesOfLongKeys(t, batch) })
	}
}

func testMovesOfLongKeys(t *testing.T, trigger storage.Batch) {
	b := testStore(t, 0)
	var keys [][]byte
	for range 25 {
		var batch storage.Batch
		for range 20 {
			key := fmt.Appendf(nil, "%04000d", len(keys))
			batch.Writes = append(batch.Writes, storage.Write{Key: key, Value: make([]byte, 2048)})
			keys = append(keys, appendStateKey(nil, b.meta.generation, key))
		}
		mustSave(t, b, batch)
	}
	var deletes storage.Batch
	for i := range 250 {
		mustSave(t, b, storage.Batch{Writes: []storage.Write{{Key: []byte{byte(i)}, Value: make([]byte, 120_000)}}})
		deletes.Writes = append(deletes.Writes, storage.Write{Key: []byte{byte(i)}, Delete: true})
	}
	garbageEnd, _, err := b.pointerOf(appendStateKey(nil, b.meta.generation, []byte{249}))
	require.NoError(t, err)
	mustSave(t, b, deletes)
	countMoved := func() (count int) {
		for _, key := range keys {
			p, _, err := b.pointerOf(key)
			require.NoError(t, err)
			if p.location.Segment >= garbageEnd.location.Segment {
				count++
			}
		}
		return count
	}
	for step, moved := 0, countMoved(); moved < len(keys); step++ {
		require.Less(t, step, len(keys), "violation of progress: values are left behind")
		mustSave(t, b, trigger)
		before := moved
		moved = countMoved()
		require.LessOrEqual(t, moved-before, 50, "violation of boundedness: a step is too large")
	}
}

// Values with long keys earn much work, which would move a large amount of other values at once.
func TestCollectionMovesFewBytesAtATime(t *testing.T) {
	b := testStore(t, 0)
	var deletes, longKeys storage.Batch
	for i := range 60 {
		mustSave(t, b, storage.Batch{Writes: []storage.Write{{Key: []byte{byte(i)}, Value: make([]byte, 1<<20)}}})
		if i >= 15 {
			deletes.Writes = append(deletes.Writes, storage.Write{Key: []byte{byte(i)}, Delete: true})
		}
	}
	mustSave(t, b, deletes)
	for i := range 100 {
		longKeys.Writes = append(longKeys.Writes, storage.Write{Key: fmt.Appendf(nil, "%04000d", i), Value: make([]byte, 2048)})
	}
	before := b.values.log.BytesFrom(segment.ScrubCursor{})
	mustSave(t, b, longKeys)
	moved := b.values.log.BytesFrom(segment.ScrubCursor{}) - before - int64(longKeys.Bytes())
	require.InDelta(t, 3<<20, moved, 3<<19, "violation of boundedness: the step has a wrong size")
}

// Live values with long keys slow down the collection, but decision "Value log" promises a limit.
func TestGarbageBetweenLongKeysIsLimited(t *testing.T) {
	longtest.Slow(t)
	b := testStore(t, 0)
	for first := 0; first < 2000; first += 100 {
		var batch storage.Batch
		for i := range 100 {
			batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Appendf(nil, "%04090d", first+i), Value: make([]byte, 2048)})
		}
		mustSave(t, b, batch)
	}
	for range 120 {
		mustSave(t, b, storage.Batch{Writes: []storage.Write{{Key: []byte("large"), Value: make([]byte, 1<<20)}}})
		require.Less(t, b.values.log.Bytes(), 11*int64(b.meta.values.liveBytes)/2+8*b.opts.MemTableBytes,
			"violation of boundedness: garbage piles up")
	}
}

// Garbage with long keys takes long to examine, so its writers must pay more than its bytes.
func TestCollectionKeepsUpWithLongKeys(t *testing.T) {
	longtest.Slow(t)
	b := testStore(t, 0)
	var batch storage.Batch
	for i := range 100 {
		batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Appendf(nil, "%04000d", i), Value: make([]byte, 2048)})
	}
	for range 50 {
		mustSave(t, b, batch)
	}
	require.Less(t, b.values.log.Bytes(), 16*b.opts.MemTableBytes, "violation of boundedness: garbage piles up")
}

// TestCollectionRewritesLiveValues overwrites some values until the ones that never change have been copied to the end
// of the value log. While an earlier state is held or pinned, its values must remain.
func TestCollectionRewritesLiveValues(t *testing.T) {
	longtest.Slow(t)
	b := testStore(t, 0)
	constant, want := storage.Batch{Hold: storage.HoldThis}, map[string]string{}
	for i := range 300 {
		w := storage.Write{Key: fmt.Appendf(nil, "constant %d", i), Value: bytes.Repeat([]byte{byte(i)}, 5000)}
		constant.Writes = append(constant.Writes, w)
		want[string(w.Key)] = string(w.Value)
	}
	mustSave(t, b, constant)
	held, first := b.Held(), maps.Clone(want)
	key := appendStateKey(nil, b.meta.generation, constant.Writes[0].Key)
	before, _, _ := b.pointerOf(key)
	overwrite := func(rounds int) {
		t.Helper()
		for round := range rounds {
			w := storage.Write{Key: fmt.Appendf(nil, "changing %d", round%5), Value: bytes.Repeat([]byte{byte(round)}, 100_000)}
			mustSave(t, b, storage.Batch{Writes: []storage.Write{w}})
			want[string(w.Key)] = string(w.Value)
		}
		require.NoError(t, checkLiveBytes(b))
		wantChanges(t, b, 0, b.LastGroup(), want)
	}
	overwrite(300)
	wantChanges(t, b, 0, held, first)
	if size := b.values.log.Bytes(); size < 30e6 {
		t.Errorf("the value log has only %d bytes while a state is held", size)
	}
	pinned, middle := b.Pin(), maps.Clone(want)
	mustSave(t, b, storage.Batch{Hold: storage.HoldNone})
	overwrite(300)
	wantChanges(t, b, 0, pinned, middle)
	b.Unpin(pinned)
	overwrite(300)
	if size := b.values.log.Bytes(); size > 20e6 {
		t.Errorf("the value log still has %d bytes", size)
	}
	if now, found, err := b.pointerOf(key); !found || now.location == before.location {
		t.Errorf("the values that never change were not copied: %v", err)
	}
}

// TestValueLogStaysSmallWithReaders keeps the last 20 states pinned all the time, like readers that overlap.
func TestValueLogStaysSmallWithReaders(t *testing.T) {
	b := testStore(t, 0)
	for i := range 1000 {
		w := storage.Write{Key: fmt.Appendf(nil, "key %d", i%5), Value: bytes.Repeat([]byte{byte(i)}, 100_000)}
		mustSave(t, b, storage.Batch{Writes: []storage.Write{w}})
		if last := b.Pin(); last > 20 {
			b.Unpin(last - 20)
		}
	}
	if size := b.values.log.Bytes(); size > 20e6 {
		t.Errorf("the value log has %d bytes", size)
	}
}

// TestReleasedStateMakesRoom fills the disk with values that are only required for a held state. It must be possible to
// delete them after the state has been released.
func TestReleasedStateMakesRoom(t *testing.T) {
	b := testStore(t, 0)
	b.opts.FreeReserveBytes = 16 << 20
	b.freeBytes = func() (uint64, error) { return uint64(max(0, 80<<20-b.values.log.Bytes())), nil }
	change := storage.Batch{Writes: []storage.Write{{Key: []byte("key"), Value: make([]byte, 100_000)}}}
	held := change
	held.Hold = storage.HoldThis
	err := b.Save(held)
	for err == nil {
		err = b.Save(change)
	}
	if !errors.Is(err, storage.ErrNoSpace) {
		t.Fatal(err)
	}
	mustSave(t, b, storage.Batch{Hold: storage.HoldNone})
	for range 100 {
		mustSave(t, b, change)
	}
}

// TestScanStagedWhileAdopting adopts the staged state while it is being scanned. Its old values may disappear then, but
// this must not be reported as damage.
func TestScanStagedWhileAdopting(t *testing.T) {
	b := testStore(t, 0)
	large := func(i int) storage.Write {
		return storage.Write{Key: fmt.Appendf(nil, "key %d", i), Value: bytes.Repeat([]byte{byte(i)}, 100_000)}
	}
	require.NoError(t, b.Stage([]storage.Write{large(0), large(1)}, []byte("note")))
	err := b.ScanStaged(nil, func(key, _ []byte) error {
		mustSave(t, b, storage.Batch{Adopt: true})
		for range 300 {
			mustSave(t, b, storage.Batch{Writes: []storage.Write{large(1), large(2)}})
		}
		return nil
	})
	if !errors.Is(err, storage.ErrGone) {
		t.Errorf("got %v, want ErrGone", err)
	}
}

// The source of a transfer reads its chunks while the store moves values and replaces the state.
func TestChangesWhileSaving(t *testing.T) {
	const keyCount = 30
	values := func(count, version int) (writes []storage.Write) {
		for i := range count {
			writes = append(writes, storage.Write{Key: []byte{byte(i)}, Value: bytes.Repeat([]byte{byte(version)}, 30_000)})
		}
		return writes
	}
	b, readErr := testStore(t, 0), make(chan error, 1)
	mustSave(t, b, storage.Batch{Writes: values(keyCount, 0)})
	go func() {
		var err error
		for err == nil || errors.Is(err, storage.ErrGone) {
			visited := 0
			err = b.Changes(0, b.LastGroup(), nil, func(storage.Write) error { visited++; return nil })
			if err == nil && visited != keyCount {
				err = fmt.Errorf("visited %d keys", visited)
			}
		}
		readErr <- err
	}()
	for round := range 4 {
		for i := range 20 {
			mustSave(t, b, storage.Batch{Writes: values(10, i), KeepFrom: b.LastGroup(), CollectEagerly: true})
		}
		require.NoError(t, b.Stage(values(keyCount, round), []byte("note")))
		mustSave(t, b, storage.Batch{Adopt: round%2 == 0, Merge: round%2 == 1})
	}
	require.NoError(t, b.Close())
	require.ErrorIs(t, <-readErr, storage.ErrClosed)
}

// TestCrashWhileCollecting simulates a power failure at each step of a Save that also copies values to the end of the
// value log.
func TestCrashWhileCollecting(t *testing.T) {
	b := testStore(t, 0)
	m := storeModel{firstGroup: 1, state: map[string]string{}}
	save := func(batch storage.Batch) {
		t.Helper()
		mustSave(t, b, batch)
		m = m.save(batch)
	}
	var constant storage.Batch
	for i := range 100 {
		w := storage.Write{Key: fmt.Appendf(nil, "constant %d", i), Value: bytes.Repeat([]byte{byte(i)}, 5000)}
		constant.Writes = append(constant.Writes, w)
	}
	save(constant)
	key := appendStateKey(nil, b.meta.generation, []byte("constant 0"))
	first, _, _ := b.pointerOf(key)
	change := storage.Batch{Writes: []storage.Write{{Key: []byte("changing"), Value: bytes.Repeat([]byte("c"), 100_000)}}}
	for b.values.log.Bytes() <= 8*b.opts.MemTableBytes {
		save(change)
	}
	opened := readDisk(t, b.opts.Dir)
	change.Writes[0].Value = bytes.Repeat([]byte("d"), 100_000)
	images := captureImages(t, &b.opts, func() error { return b.Save(change) })
	if now, _, _ := b.pointerOf(key); now.location == first.location || len(images) < 5 {
		t.Fatal("nothing was copied")
	}
	after, r := m.save(change), rand.New(rand.NewPCG(1, 11))
	for at := range len(images) - 1 {
		o := b.opts
		o.Dir = images[at].simulatePowerLoss(r, opened, images[at+1]).write(t)
		restarted, err := Open(o)
		if err != nil {
			t.Fatalf("step %d: %v", at, err)
		}
		if err := m.check(restarted); err != nil {
			if newer := after.check(restarted); newer != nil {
				t.Fatalf("step %d: %v\n%v", at, err, newer)
			}
		}
		mustSave(t, restarted, change) // and it must be able to continue
		if err := errors.Join(after.checkState(restarted), checkLiveBytes(restarted), restarted.Close()); err != nil {
			t.Fatalf("step %d: %v", at, err)
		}
	}
}

// If the disk is nearly full, deleting a part of the values must free their space without further writes.
func TestCollectFreesDeletedValues(t *testing.T) {
	b := testStore(t, 0)
	var deletes storage.Batch
	for i := range 250 {
		mustSave(t, b, storage.Batch{Writes: []storage.Write{{Key: []byte{byte(i)}, Value: make([]byte, 120_000)}}})
		if i%2 == 0 {
			deletes.Writes = append(deletes.Writes, storage.Write{Key: []byte{byte(i)}, Delete: true})
		}
	}
	mustSave(t, b, deletes)
	before := b.values.log.Bytes()
	for range 60 {
		mustSave(t, b, storage.Batch{CollectEagerly: true})
	}
	if size := b.values.log.Bytes(); size > before*9/10 {
		t.Errorf("the value log still has %d of %d bytes", size, before)
	}
}

// Reads or snapshots that overlap always pin some state. That must only keep what was written since the oldest one.
func TestValueLogStaysSmallWithOverlappingPins(t *testing.T) {
	longtest.Slow(t)
	b := testStore(t, 0)
	const savesPerPin = 48
	batch := storage.Batch{Writes: []storage.Write{{Key: []byte("key"), Value: make([]byte, b.opts.MemTableBytes*3/4)}}}
	var pins []uint64
	for range 5 * savesPerPin {
		mustSave(t, b, batch)
		pins = append(pins, b.Pin())
		if len(pins) > savesPerPin {
			b.Unpin(pins[0])
			pins = pins[1:]
		}
	}
	require.Less(t, b.values.log.Bytes(), 2*savesPerPin*b.opts.MemTableBytes, "violation of boundedness: garbage piles up")

	for _, group := range pins {
		b.Unpin(group)
	}
	batch.CollectEagerly = true
	for range 4 {
		waiting := len(b.values.collectedPrefixes)
		mustSave(t, b, batch)
		require.LessOrEqual(t, waiting-len(b.values.collectedPrefixes), prefixDeletionsMax(&batch))
	}
	require.Less(t, b.values.log.Bytes(), 16*b.opts.MemTableBytes, "a nearly full disk must get the space soon")
}

func TestCollectionPausesDuringALongPin(t *testing.T) {
	b := testStore(t, 0)
	const liveValues, overwrites = 16, 150
	value := make([]byte, b.opts.MemTableBytes/2)
	for i := range liveValues + overwrites {
		if i == liveValues {
			b.Pin()
		}
		mustSave(t, b, storage.Batch{Writes: []storage.Write{{Key: []byte{byte(min(i, liveValues))}, Value: value}}})
	}
	require.InEpsilon(t, b.values.waitingCopyBytesMax, b.values.copiedBytes, 0.5, "violation of boundedness: copies pile up")
}
