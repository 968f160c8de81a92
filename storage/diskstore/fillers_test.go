package diskstore

import (
	"fmt"
	"math/rand/v2"
	"testing"

	"github.com/epaxos/epaxos/verification/longtest"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// queueWriter keeps putting new keys and deleting the previous ones, so the state stays small.
type queueWriter struct {
	store *Store
	key   func(number int) []byte
	first int // the number of the oldest key that exists
}

const queueLength, queueValueBytes = 100, 1000

func ascendingKey(number int) []byte { return fmt.Appendf(nil, "%09d", number) }

// write saves about this many bytes.
func (q *queueWriter) write(tb testing.TB, bytes int64) {
	value := make([]byte, queueValueBytes)
	for ; bytes > 0; bytes -= queueLength * queueValueBytes {
		var batch storage.Batch
		for i := q.first; i < q.first+queueLength; i++ {
			batch.Writes = append(batch.Writes,
				storage.Write{Key: q.key(i), Delete: true}, storage.Write{Key: q.key(i + queueLength), Value: value})
		}
		q.first += queueLength
		require.NoError(tb, q.store.Save(batch))
	}
}

// storeWithGarbage returns a queue whose deleted keys fill the last level, and which nobody pins any more. Between them
// are the keys of the map.
func storeWithGarbage(t *testing.T, memTables int) (*queueWriter, map[string]string) {
	s := testStore(t, 0)
	q, lasting := &queueWriter{store: s, key: ascendingKey}, map[string]string{}
	defer s.Unpin(s.Pin())
	for i := range memTables {
		q.write(t, s.opts.MemTableBytes)
		key := fmt.Sprint(string(q.key(q.first)), " stays")
		lasting[key] = fmt.Sprint(i)
		mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte(key), Value: []byte(lasting[key])}}})
	}
	require.NoError(t, s.badger().Flatten(1))
	return q, lasting
}

// countFillers returns the number of fillers in the version of the newest group.
func countFillers(t *testing.T, s *Store) (count int) {
	it, err := s.db.NewIterator(engine.Selection{Version: engine.NewestVersion, Since: lastVersion(s.LastGroup()) - 1, AllVersions: true})
	require.NoError(t, err)
	defer it.Close()
	require.NoError(t, it.Walk(nil, func(e *storage.Write) error {
		if e.Delete && len(e.Value) > 0 {
			count++
		}
		return nil
	}))
	return count
}

// filler returns what the engine writes after a key of the state.
func filler(s *Store, after string, valueBytes int) storage.Write {
	key := appendStateKey(nil, s.meta.generation, fmt.Appendf(nil, "%s\x00%d", after, rand.Uint64()))
	return storage.Write{Key: key, Value: make([]byte, valueBytes), Delete: true}
}

func TestBusyStoreFreesTheKeysOfAQueue(t *testing.T) {
	longtest.Slow(t)
	q, want := storeWithGarbage(t, longtest.Pick(40, 80))
	s := q.store
	for written := int64(0); countFillers(t, s) == 0; written += queueLength * queueValueBytes { // other writes can free the garbage by chance
		require.Less(t, written, 5*s.opts.MemTableBytes, "violation of boundedness: no table got fillers")
		q.write(t, 1)
	}
	garbageEnd := appendStateKey(nil, s.meta.generation, q.key(q.first))
	garbageBytes := func() (total int64) {
		for _, table := range s.badger().Tables() {
			if table.Level > 0 && table.Left[0] == prefixState && string(table.Left) < string(garbageEnd) {
				total += int64(table.UncompressedSize)
			}
		}
		return total
	}
	for steps := 0; garbageBytes() > s.tableBytesTolerated()*3/2; steps++ {
		require.Less(t, steps, 400, "violation of boundedness: deleted keys stay on the disk")
		q.write(t, s.opts.MemTableBytes)
	}
	for i := q.first; i < q.first+queueLength; i++ {
		want[string(q.key(i))] = string(make([]byte, queueValueBytes))
	}
	wantChanges(t, s, 0, s.LastGroup(), want)
}

// A learner may only write by merges. The store must also start again if fillers are its last writes.
func TestMergesCauseFillers(t *testing.T) {
	longtest.Slow(t)
	q, _ := storeWithGarbage(t, 24)
	s := q.store
	var writes []storage.Write
	for i := range 1200 {
		writes = append(writes, storage.Write{Key: fmt.Appendf(nil, "merged %04d", i), Value: make([]byte, 1000)})
	}
	require.NoError(t, s.Stage(writes, []byte("note")))
	mustSave(t, s, storage.Batch{Merge: true})
	require.Positive(t, countFillers(t, s), "violation of boundedness: no table got fillers")
	compact(t, s)
}

func TestLiveDataGetsNoFillers(t *testing.T) {
	s := testStore(t, 0)
	for n := range 260 {
		var batch storage.Batch
		for i := range 100 {
			batch.Writes = append(batch.Writes, storage.Write{Key: ascendingKey(100*n + i), Value: make([]byte, 1000)})
		}
		mustSave(t, s, batch)
		if n == 220 {
			require.NoError(t, s.badger().Flatten(1))
		}
		require.Zero(t, countFillers(t, s))
	}
}

// A filler is the deletion of a key that never existed, for the readers of each state and after a restart.
func TestFillersChangeNoState(t *testing.T) {
	s := testStore(t, 1)
	since := mustSave(t, s, storage.Batch{Hold: storage.HoldThis})
	at := mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte("l"), Value: []byte("v")}}})
	state, changes := map[string]string{"k": "v", "l": "v"}, map[string]string{"l": "v"}
	for key := range state {
		entry := filler(s, key, 10)
		changes[string(entry.Key[2:])] = "deleted"
		require.NoError(t, s.commit(lastVersion(at), []storage.Write{entry}))
	}
	for range 2 {
		wantChanges(t, s, 0, at, state)
		wantChanges(t, s, since, at, changes)
		scanned := map[string]string{}
		require.NoError(t, storage.ScanValues(s, nil, nil, func(key, value []byte) error {
			scanned[string(key)] = string(value)
			return nil
		}))
		require.Equal(t, state, scanned)
		s = compact(t, s) // a start verifies the checksums
	}
}

// BenchmarkQueueUnderPins reports the size of the tables after 8 GiB were put and deleted. Overlapping pins keep up to
// 1 GiB of this, like the snapshots of a restricted user.
func BenchmarkQueueUnderPins(b *testing.B) {
	for name, key := range map[string]func(int) []byte{
		"ascending":  ascendingKey,
		"descending": func(n int) []byte { return ascendingKey(1e9 - 1 - n) },
		"ten queues": func(n int) []byte { return fmt.Appendf(nil, "%d/%09d", n%10, n) },
	} {
		b.Run(name, func(b *testing.B) {
			o := Options{Dir: b.TempDir(), Identity: goldenIdentity}
			require.NoError(b, Create(o))
			s, err := Open(o)
			require.NoError(b, err)
			defer s.Close()
			q, older, newer := queueWriter{store: s, key: key}, s.Pin(), s.Pin()
			for range 16 * b.N {
				q.write(b, 512<<20)
				s.Unpin(older)
				older, newer = newer, s.Pin()
			}
			b.ReportMetric(float64(s.actualTableBytes()>>20), "MiB-of-tables")
		})
	}
}

func TestScansCountFillersByTheirSize(t *testing.T) {
	s := testStore(t, 1)
	older, err := s.At(s.Pin())
	require.NoError(t, err)
	defer older.Close()
	mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte("k"), Value: []byte("w")}}})
	const entriesPerFiller = 16
	for range entriesPerYield / entriesPerFiller {
		must(t, s.commit(s.stagingVersion(), []storage.Write{filler(s, "a", entriesPerFiller*fillerBytesPerEntry)}))
	}
	require.Greater(t, entriesOfScan(t, s), entriesPerYield)
	require.Positive(t, yieldsOfScans(t, older), "fillers that are newer than the scan do not count")
}
