package diskstore

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/verification/longtest"
)

// fillAndDelete writes totalBytes in values of some size, and deletes all but every 50th. It returns what remains.
func fillAndDelete(t *testing.T, s *Store, totalBytes, valueBytes int) map[string]string {
	t.Helper()
	random := rand.NewChaCha8([32]byte{})
	count, want := totalBytes/valueBytes, map[string]string{}
	for _, deleting := range []bool{false, true} {
		batch := storage.Batch{KeepFrom: s.LastGroup()} // Badger must not apply the deletions yet
		for i := range count {
			w := storage.Write{Key: fmt.Appendf(nil, "%0100d", i), Delete: deleting}
			if !deleting {
				w.Value = make([]byte, valueBytes)
				_, _ = random.Read(w.Value)
			}
			if i%50 == 0 && deleting {
				continue
			} else if i%50 == 0 {
				want[string(w.Key)] = string(w.Value)
			}
			batch.Writes = append(batch.Writes, w)
			if batch.Bytes() > 100_000 {
				mustSave(t, s, batch)
				batch.Writes = nil
			}
		}
		mustSave(t, s, batch)
	}
	return want
}

// reclaimAll does what an idle replica does, until there is nothing left to do.
func reclaimAll(t *testing.T, s *Store) {
	t.Helper()
	s.flattener.quietPeriod = 0
	for range 1000 {
		switch {
		case s.Reclaim(s.LastGroup()):
			mustSave(t, s, storage.Batch{KeepFrom: s.LastGroup()})
		case s.flattener.run != nil:
			<-s.flattener.run.done
		case s.flattener.roundsLeft == 0:
			return
		}
	}
	t.Fatal("an idle store keeps asking for batches")
}

func sizeOfData(s *Store) int64 {
	return s.values.log.Bytes() + int64(s.db.TableFileBytes())
}

func TestIdleStoreFreesDeletedData(t *testing.T) {
	longtest.Slow(t)
	for _, test := range []struct {
		name                   string
		totalBytes, valueBytes int
		restart                bool
	}{{"value log", 24e6, 20_000, false}, {"tables", 8e6, 1000, false}, {"tables after a restart", 8e6, 1000, true}} {
		t.Run(test.name, func(t *testing.T) {
			s := testStore(t, 0)
			want := fillAndDelete(t, s, test.totalBytes, test.valueBytes)
			if test.restart {
				require.NoError(t, s.Close())
				var err error
				s, err = Open(s.opts)
				require.NoError(t, err)
				defer s.Close()
			}
			reclaimAll(t, s)
			require.Less(t, s.values.log.Bytes(), 11*s.opts.MemTableBytes, "violation of boundedness")
			require.Less(t, int64(s.db.TableFileBytes()), s.opts.MemTableBytes, "violation of boundedness")
			wantChanges(t, s, 0, s.LastGroup(), want)
		})
	}
}

// The state of a queue never shrinks, but a pin lets its deleted keys reach the last level.
func TestIdleStoreFreesTheKeysOfAQueue(t *testing.T) {
	s := testStore(t, 0)
	pin := s.Pin()
	for first := 0; first < 24_000; first += 50 {
		var batch storage.Batch
		for i := first; i < first+100; i++ {
			w := storage.Write{Key: fmt.Appendf(nil, "%06d", i), Delete: i < first+50}
			if !w.Delete {
				w.Value = make([]byte, 1000)
			}
			batch.Writes = append(batch.Writes, w)
		}
		mustSave(t, s, batch)
	}
	s.flattener.quietPeriod = 0
	s.Reclaim(0) // ends the period with the writes
	s.Reclaim(0)
	s.Unpin(pin)
	reclaimAll(t, s)
	require.Less(t, sizeOfData(s), 8*s.opts.MemTableBytes, "violation of boundedness: deleted keys stay on the disk")
}

func TestIdleStoreStopsFlatteningIfTheEstimateIsTooLow(t *testing.T) {
	s := testStore(t, 0)
	for n := range 200 {
		var batch storage.Batch
		for i := range 100 {
			batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Appendf(nil, "%03d%03d", n, i), Value: make([]byte, 1000)})
		}
		mustSave(t, s, batch)
	}
	s.stateSummary.tableBytes = 0
	s.flattener.quietPeriod = 0
	s.Reclaim(0) // ends the period with the writes
	reclaimAll(t, s)
}

// storeWithLargeValues returns a store whose values are all in the value log. Their keys take 6 MB in Badger.
func storeWithLargeValues(t *testing.T) *Store {
	t.Helper()
	s := testStore(t, 0)
	random := rand.NewChaCha8([32]byte{})
	for range 10 {
		var batch storage.Batch
		for range 300 {
			w := storage.Write{Key: make([]byte, 2000), Value: make([]byte, largeValueBytesMin)}
			_, _ = random.Read(w.Key)
			batch.Writes = append(batch.Writes, w)
		}
		mustSave(t, s, batch)
	}
	return s
}

func TestStartDoesNotFlattenWithoutDeletions(t *testing.T) {
	s := storeWithLargeValues(t)
	require.NoError(t, s.Close())
	s, err := Open(s.opts)
	require.NoError(t, err)
	defer s.Close()
	require.Zero(t, s.flattener.roundsLeft)
}

// The span makes one compaction rewrite all tables. If they don't fit, Badger kills the process.
func TestNoSpanWithoutSpaceForAllTables(t *testing.T) {
	s := storeWithLargeValues(t)
	s.freeBytes = func() (uint64, error) { return 3 << 20, nil }
	s.flattener.roundsLeft, s.flattener.needsSpanningTable = 1, true
	mustSave(t, s, storage.Batch{KeepFrom: s.LastGroup()})
	require.Less(t, s.db.MaxVersion(), lastVersion(s.LastGroup()), "the span was written")
	require.False(t, s.flattener.hasSpanningTable, "the round would count, although it frees nothing")
}

func TestSaveWaitsForTheSpaceOfDroppedGroups(t *testing.T) {
	s := testStore(t, 0)
	const groups = 40
	for range groups {
		mustSave(t, s, storage.Batch{Group: make([]byte, engine.MemTableBytesMin/3)})
	}
	mustSave(t, s, storage.Batch{Group: []byte("drops"), DropGroups: groups})
	s.freeBytes = func() (uint64, error) { // the disk is full until the last of them is gone
		if _, err := os.Stat(filepath.Join(s.opts.Dir, logDirName, fmt.Sprintf("%016x.log", groups-1))); err == nil {
			return 0, nil
		}
		return 1 << 30, nil
	}
	mustSave(t, s, storage.Batch{Group: []byte("next")})
}

// A run would rewrite the old versions, too, and could fill a disk that only has room for the state.
func TestFlatteningWaitsForStatesThatAreKeptAfterTheSpan(t *testing.T) {
	s := testStore(t, 0)
	keys := saveRandom(t, s, 2000, 20, 1980)
	reclaimAll(t, s)
	f := &s.flattener
	f.roundsLeft, f.dueGroup, f.hasSpanningTable = flattenRounds, s.LastGroup(), false
	for !f.hasSpanningTable {
		s.Reclaim(s.LastGroup())
		mustSave(t, s, storage.Batch{KeepFrom: s.LastGroup() + 1})
	}
	base := s.LastGroup()
	for part := range slices.Chunk(keys, 100) {
		batch := storage.Batch{KeepFrom: base}
		for _, key := range part {
			batch.Writes = append(batch.Writes, storage.Write{Key: key, Value: make([]byte, 1980)})
		}
		mustSave(t, s, batch)
	}
	require.False(t, s.lacksRoomForKeptVersions(), "violation of progress: overlapping snapshots postpone each run")
	free := s.opts.FreeReserveBytes + s.flattenBytesMax()*3/2
	s.freeBytes = func() (uint64, error) { return free, nil }
	mustSave(t, s, storage.Batch{KeepFrom: base}) // measures the space
	for range 3 {
		s.Reclaim(base)
		require.Nil(t, f.run, "violation of boundedness: the run has more output than the space that it has checked")
	}
	require.Greater(t, s.ReclaimWaitsFor(), base)
	free *= 10
	reclaimAll(t, s)
}

func TestDeletedValuesCountAsKeptVersions(t *testing.T) {
	const deletedBytes = 10_000
	s := testStore(t, 1)
	s.flattener.noteStateSizeChange(s.LastGroup(), 100, 100*deletedBytes, 99*deletedBytes)
	require.Greater(t, s.keptVersionBytesMax(), uint64(deletedBytes), "violation of boundedness: a run may fill the disk")
}

func TestLargeValuesDoNotCountAsKeptVersions(t *testing.T) {
	s := testStore(t, 1)
	mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte("k"), Value: make([]byte, 100_000)}}})
	require.Less(t, s.keptVersionBytesMax(), uint64(100_000), "violation of progress: rewrites of a large value postpone a run")
}

func TestRunEndsWithTheQuietPeriods(t *testing.T) {
	f := flattener{memTableBytes: 1 << 20, run: &flattenRun{done: make(chan struct{})}}
	for _, f.collectsEagerly = range []bool{true, false} {
		f.noteWriteLoad(1 << 19)
		f.endPeriodAndCheckQuiet(time.Now())
		require.Equal(t, !f.collectsEagerly, f.run.cancelled.Load(), "violation of progress: eager: %v", f.collectsEagerly)
	}
}

func TestKeptVersionsAreLimitedByTheTables(t *testing.T) {
	s := testStore(t, 1)
	s.flattener.noteStateSizeChange(s.LastGroup(), 1<<30, 0, 0)
	require.Less(t, s.keptVersionBytesMax(), uint64(1<<30), "violation of progress: a run refuses transfers in vain")
}

func TestDeletesDoNotFreeTheRoomOfARun(t *testing.T) {
	s := testStore(t, 0)
	keys := saveRandom(t, s, 2000, 20, 1980)
	f := &s.flattener
	f.start(s.db, s.flattenBytesMax())
	<-f.run.done
	f.run.done = make(chan struct{}) // as if it were still running
	defer close(f.run.done)
	reserve := s.opts.FreeReserveBytes + f.run.bytesMax // the current estimate also grows when a flush adds an index
	var batch storage.Batch
	for _, key := range keys[:100] {
		batch.Writes = append(batch.Writes, storage.Write{Key: key, Delete: true})
	}
	mustSave(t, s, batch)
	require.GreaterOrEqual(t, s.reserveForTransfers(), reserve, "violation of boundedness: a transfer takes the room of a run")
}
