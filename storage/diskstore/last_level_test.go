package diskstore

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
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
	require.NoError(t, s.db.Flatten(1))
	require.Nil(t, s.lastLevel.after, "fillers cannot free what is pinned")
	return q, lasting
}

func TestBusyStoreFreesTheKeysOfAQueue(t *testing.T) {
	q, want := storeWithGarbage(t, 80)
	s := q.store
	for range 2 { // other writes can free the garbage by chance
		before := s.lastLevel.after
		q.write(t, (memTablesPerStepMax+1)*s.opts.MemTableBytes)
		require.NotEqual(t, before, s.lastLevel.after, "violation of boundedness: no table got fillers")
	}
	garbageEnd := appendStateKey(nil, s.meta.generation, q.key(q.first))
	garbageBytes := func() (total int64) {
		for _, table := range s.db.Tables() {
			if table.Level > 0 && table.Left[0] == prefixState && string(firstKey(table)) < string(garbageEnd) {
				total += int64(table.UncompressedSize)
			}
		}
		return total
	}
	for steps := 0; garbageBytes() > 2*s.tableBytesTolerated(); steps++ {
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
	q, _ := storeWithGarbage(t, 40)
	s := q.store
	var writes []storage.Write
	for i := range 1200 {
		writes = append(writes, storage.Write{Key: fmt.Appendf(nil, "merged %04d", i), Value: make([]byte, 1000)})
	}
	require.NoError(t, s.Stage(writes, []byte("note")))
	mustSave(t, s, storage.Batch{Merge: true})
	require.NotNil(t, s.lastLevel.after, "violation of boundedness: no table got fillers")
	compact(t, s)
}

// Otherwise, the fillers after a large state transfer make Badger block writes.
func TestLargeChangeCausesOneRoundOfFillers(t *testing.T) {
	q, _ := storeWithGarbage(t, 40)
	s := q.store
	_, oldBytes := s.oldTables()
	s.lastLevel.noteWritten(1 << 40)
	require.NoError(t, s.collectLastLevel(s.LastGroup()))
	require.NotNil(t, s.lastLevel.after)
	require.Less(t, s.lastLevel.dueBytes, oldBytes)
}

func TestFillersWaitForCompactions(t *testing.T) {
	q, _ := storeWithGarbage(t, 40)
	s := q.store
	s.compactionGuard.admit(-1, 0) // this keeps out all other compactions
	defer func() {
		g := s.compactionGuard
		g.unverified.Store(false)
		g.finish(-1)
	}()
	for s.db.Levels()[0].NumTables < 7 {
		s.lastLevel = lastLevelCursor{}
		q.write(t, s.opts.MemTableBytes/4)
	}
	s.lastLevel = lastLevelCursor{dueBytes: 1 << 40}
	require.NoError(t, s.collectLastLevel(s.LastGroup()))
	require.Nil(t, s.lastLevel.after, "violation of progress: fillers can make Badger block writes")
	s.lastLevel.noteWritten(memTablesPerStepMax * int(s.opts.MemTableBytes))
	require.NoError(t, s.collectLastLevel(s.LastGroup()))
	require.NotNil(t, s.lastLevel.after, "violation of boundedness: a busy store never writes fillers")
	require.Zero(t, s.lastLevel.writtenBytes)
}

func TestLiveDataGetsNoFillers(t *testing.T) {
	s := testStore(t, 0)
	for n := range 400 {
		var batch storage.Batch
		for i := range 100 {
			batch.Writes = append(batch.Writes, storage.Write{Key: ascendingKey(100*n + i), Value: make([]byte, 1000)})
		}
		if mustSave(t, s, batch); n == 300 {
			require.NoError(t, s.db.Flatten(1))
		}
	}
	require.Nil(t, s.lastLevel.after)
}

// A filler is the deletion of a key that never existed, for the readers of each state and after a restart.
func TestFillersChangeNoState(t *testing.T) {
	s := testStore(t, 1)
	long := make([]byte, storage.KeyBytesMax)
	since := mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: long, Value: []byte("v")}}, Hold: storage.HoldThis})
	at := mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte("l"), Value: []byte("v")}}})
	state, changes := map[string]string{string(long): "v", "k": "v", "l": "v"}, map[string]string{"l": "v"}
	for key := range state {
		filler := newFiller(appendStateKey(nil, s.meta.generation, []byte(key)), []byte("padding"))
		require.LessOrEqual(t, len(filler.Key[2:]), storage.KeyBytesMax, "another replica could not stage its deletion")
		changes[string(filler.Key[2:])] = "deleted"
		require.NoError(t, s.commitFillers(at, filler))
	}
	for range 2 {
		wantChanges(t, s, 0, at, state)
		wantChanges(t, s, since, at, changes)
		scanned := map[string]string{}
		require.NoError(t, s.Scan(nil, nil, func(key, value []byte) error {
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
	yields := 0
	older.(storage.YieldingSnapshot).SetYield(func() error { yields++; return nil })
	mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte("k"), Value: []byte("w")}}})
	const entriesPerFiller = 16
	after, value := appendStateKey(nil, s.meta.generation, []byte("a")), make([]byte, entriesPerFiller*fillerBytesPerEntry)
	for range entriesPerYield / entriesPerFiller {
		require.NoError(t, s.commitFillers(s.LastGroup(), newFiller(after, value)))
	}
	skip := func(_, _ []byte) error { return nil }
	must(t, s.Scan(nil, nil, skip), older.Scan(nil, nil, skip))
	require.Greater(t, s.ScannedEntries(), uint64(entriesPerYield))
	require.Positive(t, yields, "fillers that are newer than the scan do not count")
}
