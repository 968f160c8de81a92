package diskstore

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/dgraph-io/badger/v4/table"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/longtest"
)

// saveRandom saves count entries that do not compress, and returns their keys.
func saveRandom(t *testing.T, s *Store, count, keyBytes, valueBytes int) (keys [][]byte) {
	random := rand.NewChaCha8([32]byte{})
	var batch storage.Batch
	for i := range count {
		entry := make([]byte, keyBytes+valueBytes)
		_, _ = random.Read(entry)
		keys = append(keys, entry[:keyBytes])
		batch.Writes = append(batch.Writes, storage.Write{Key: keys[i], Value: entry[keyBytes:]})
		if i%20 == 19 {
			mustSave(t, s, batch)
			batch.Writes = nil
		}
	}
	mustSave(t, s, batch)
	return keys
}

func deletions(keys [][]byte) (writes []storage.Write) {
	for _, key := range keys {
		writes = append(writes, storage.Write{Key: key, Delete: true})
	}
	return writes
}

func TestHeadroomCoversDeletingEverything(t *testing.T) {
	const dataBytes = 4_000_000
	for _, test := range []struct{ keyBytes, valueBytes, factor int }{{20, 99_980, 1}, {20, 1980, 2}, {4000, 0, 4}} {
		s := testStore(t, 0)
		keys := saveRandom(t, s, dataBytes/(test.keyBytes+test.valueBytes), test.keyBytes, test.valueBytes)
		require.NoError(t, s.Close())
		s = mustOpen(t, s.opts)
		headroom := s.Usage().HeadroomBytes
		require.InEpsilon(t, 1.1*dataBytes*float64(test.factor), headroom, 0.1, "violation of boundedness: %+v", test)

		before := sizeOfData(s)
		s.Pin() // nothing is freed meanwhile
		var deletes storage.Batch
		for _, key := range keys {
			deletes.Writes = append(deletes.Writes, storage.Write{Key: key, Delete: true}, storage.Write{Key: append([]byte("t"), key...)})
		}
		mustSave(t, s, deletes)
		require.Less(t, sizeOfData(s)-before, int64(headroom))
		require.NotEqual(t, headroom, s.Usage().HeadroomBytes)
	}
}

func TestStartOnAFullDiskFreesUncommittedTables(t *testing.T) {
	o := storeWithTwoLevels(t)
	full, output := o, table.NewFilename(1000, o.Dir)
	full.FreeReserveBytes = 1 << 60
	must(t, os.WriteFile(output, []byte("unfinished"), 0o600))
	_, err := Open(full)
	require.ErrorIs(t, err, storage.ErrNoSpace)
	require.NoFileExists(t, output)
	mustOpen(t, o)
}

func TestEagerStoreFlattensAfterFewerDeletes(t *testing.T) {
	for _, eager := range []bool{false, true} {
		s := testStore(t, 0)
		mustSave(t, s, storage.Batch{Writes: deletions(saveRandom(t, s, 4000, 20, 1980)[:1200]), CollectEagerly: eager})
		require.Equal(t, eager, s.flattener.roundsLeft > 0)
	}
}

func TestCollectionCopiesLessOnANearlyFullDisk(t *testing.T) {
	s := testStore(t, 0)
	keys := saveRandom(t, s, 400, 20, 100_000)
	pinned := s.Pin()
	s.freeBytes = func() (uint64, error) { return 8 << 20, nil }
	for _, key := range keys[200:] {
		mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: key, Delete: true}}, CollectEagerly: true})
	}
	require.Positive(t, s.values.copiedBytes)
	require.Less(t, s.values.copiedBytes, int64(8<<20), "violation of boundedness: the copies fill the disk")
	require.Greater(t, s.ReclaimWaitsFor(), pinned)
	s.Unpin(pinned)
	require.Zero(t, s.ReclaimWaitsFor())
}

func TestSweepCountsDeletedKeys(t *testing.T) {
	s := testStore(t, 0)
	var deletes storage.Batch
	for _, key := range saveRandom(t, s, 2*generationDeleteEntriesMax, 8, 0)[10:] {
		deletes.Writes = append(deletes.Writes, storage.Write{Key: key, Delete: true})
	}
	mustSave(t, s, deletes)
	old := appendStateKey(nil, s.meta.generation, nil)
	must(t, s.Stage(nil, nil), s.Save(storage.Batch{Adopt: true}))
	steps := 0
	for ; s.generationsToDelete.generations[old[1]]; steps++ {
		mustSave(t, s, storage.Batch{KeepFrom: s.LastGroup()})
	}
	require.Equal(t, 4, steps, "violation of boundedness: each key has two entries")
	must(t, s.iterate(old, old, func(key, _ []byte) error { t.Errorf("key %x is left", key); return nil }))
}

func TestEagerStoreFlattensEarlierGarbage(t *testing.T) {
	s := testStore(t, 0)
	keys := saveRandom(t, s, 6000, 20, 1980)
	s.Pin()
	saveRandom(t, s, 4000, 20, 1980) // the same keys
	require.Zero(t, s.ReclaimWaitsFor())
	mustSave(t, s, storage.Batch{CollectEagerly: true})
	due := s.ReclaimWaitsFor()
	require.Positive(t, due)

	mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: keys[0], Delete: true}}, CollectEagerly: true})
	require.Equal(t, due, s.ReclaimWaitsFor(), "a trickle of deletes postpones the run")

	s.freeBytes = func() (uint64, error) { return 10 << 20, nil }
	mustSave(t, s, storage.Batch{CollectEagerly: true})
	require.Zero(t, s.ReclaimWaitsFor(), "the output of the run does not fit")
}

// Keep-alives and claims are still accepted on a nearly full disk.
func TestLightWritesDoNotKeepADiskFull(t *testing.T) {
	longtest.Slow(t)
	for name, w := range map[string]struct{ count, valueBytes int }{"large values": {12, 100_000}, "small values": {200, 1000}} {
		t.Run(name, func(t *testing.T) {
			s := testStore(t, 0)
			fillAndDelete(t, s, 8e6, 1000)
			f := &s.flattener
			f.quietPeriod = 0
			for period := 0; f.roundsLeft > 0; period++ {
				require.Less(t, period, 20, "violation of progress: the garbage stays")
				for range w.count {
					writes := []storage.Write{{Key: []byte("k"), Value: make([]byte, w.valueBytes)}}
					mustSave(t, s, storage.Batch{Writes: writes, KeepFrom: s.LastGroup() + 1, CollectEagerly: true})
				}
				s.Reclaim(s.LastGroup())
				if f.run != nil {
					<-f.run.done
				}
			}
			require.Less(t, s.actualTableBytes(), int64(3<<20))
		})
	}
}

// stageRandom stages parts of 200 kB that do not compress.
func stageRandom(t *testing.T, s *Store, partCount int) {
	random := rand.NewChaCha8([32]byte{})
	for part := range partCount {
		var writes []storage.Write
		for i := range 100 {
			w := storage.Write{Key: fmt.Appendf(nil, "%04d%04d", part, i), Value: make([]byte, 2000)}
			_, _ = random.Read(w.Value)
			writes = append(writes, w)
		}
		require.NoError(t, s.Stage(writes, nil))
	}
}

func TestCopyAndFlatteningDoNotCountOnTheSameSpace(t *testing.T) {
	s := testStore(t, 1)
	run := &flattenRun{done: make(chan struct{})}
	s.flattener.run, s.flattener.quietPeriod = run, 0
	stageRandom(t, s, 20)
	s.freeBytes = func() (uint64, error) { return 10 << 20, nil }
	mergeErr := s.Save(storage.Batch{Merge: true})
	s.freeBytes = func() (uint64, error) { return 2 << 20, nil }
	stageErr := s.Stage(nil, nil)
	close(run.done)
	require.ErrorIs(t, mergeErr, storage.ErrNoSpace, "violation of boundedness: the merge takes the space of the run")
	require.ErrorIs(t, stageErr, storage.ErrNoSpace, "violation of boundedness: the copy takes the space of the run")
	require.True(t, run.cancelled.Load(), "violation of boundedness: the run continues")
	require.NoError(t, s.Stage(nil, nil))
	require.False(t, s.flattener.endPeriodAndCheckQuiet(time.Now()), "violation of boundedness: the next run may begin")
}

func TestMergeNeedsRoomForTheOverheadOfShortEntries(t *testing.T) {
	const count = 5000
	s := testStore(t, 1)
	var writes []storage.Write
	for i := range count {
		writes = append(writes, storage.Write{Key: fmt.Appendf(nil, "s%04d", i), Value: []byte{}})
	}
	require.NoError(t, s.Stage(writes, nil))
	free := s.opts.FreeReserveBytes + count*tableEntryBytes
	s.freeBytes = func() (uint64, error) { return free, nil }
	require.ErrorIs(t, s.Save(storage.Batch{Merge: true}), storage.ErrNoSpace, "violation of boundedness: it cannot fit")
	free += count * tableEntryBytes
	require.NoError(t, s.Save(storage.Batch{Merge: true}))
}

// The source of a full copy fails. The next copy may only begin when the space of this one is free.
func TestAbortedCopyIsFreed(t *testing.T) {
	s := testStore(t, 1)
	stageRandom(t, s, 40)
	reclaimAll(t, s) // while the receiver waits for its source
	require.NoError(t, s.DropStaged())
	reclaimAll(t, s)
	require.Less(t, int64(s.db.TableFileBytes()), s.opts.MemTableBytes, "violation of boundedness: the aborted copy stays")
}

func TestDeletesFreeSpaceWithRoomForOneCopy(t *testing.T) {
	s := testStore(t, 0)
	keys := saveRandom(t, s, 6000, 20, 1980)
	reclaimAll(t, s)
	before, free := s.db.TableFileBytes(), uint64(s.liveTableBytes())
	s.freeBytes = func() (uint64, error) { return free, nil }
	for part := range slices.Chunk(keys[:1800], 100) {
		batch := storage.Batch{KeepFrom: s.LastGroup(), CollectEagerly: true}
		for _, key := range part {
			batch.Writes = append(batch.Writes, storage.Write{Key: key, Delete: true})
		}
		mustSave(t, s, batch)
	}
	reclaimAll(t, s)
	require.Less(t, s.db.TableFileBytes(), before*85/100, "violation of boundedness: deleting 30 percent has freed nothing")
}

// The index is tiny for short keys, and nearly as large as the data for the longest ones.
func TestFlatteningNeedsRoomForItsOutput(t *testing.T) {
	longtest.Slow(t)
	for _, keyBytes := range []int{100, 16_000} {
		s, random := testStore(t, 0), rand.NewChaCha8([32]byte{})
		for range 400 {
			var batch storage.Batch
			for range 16_000 / keyBytes {
				key := make([]byte, keyBytes)
				_, _ = random.Read(key)
				batch.Writes = append(batch.Writes, storage.Write{Key: key})
			}
			mustSave(t, s, batch)
		}
		s.flattener.roundsLeft = 1
		reclaimAll(t, s)
		flattensWith := func(percent int64) bool {
			free := uint64(int64(s.db.TableFileBytes()) * percent / 100)
			s.flattener.roundsLeft, s.freeBytes = 1, func() (uint64, error) { return free, nil }
			mustSave(t, s, storage.Batch{})
			return s.shouldFlatten()
		}
		require.False(t, flattensWith(90), "violation of boundedness: keys of %d bytes do not fit", keyBytes)
		require.True(t, flattensWith(120), "violation of progress: keys of %d bytes fit", keyBytes)
	}
}

func TestDeletedKeysNeedNoRoomForFlattening(t *testing.T) {
	s := testStore(t, 0)
	mustSave(t, s, storage.Batch{Writes: deletions(saveRandom(t, s, 1000, 4000, 0)[20:])})
	require.Less(t, s.flattenBytesMax(), uint64(3*20*4000), "violation of progress: a run waits for room in vain")
}
