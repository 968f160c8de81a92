package diskstore

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/storage"
)

// A run must never contain an existing key, regardless of the state in which it was found.
func TestDeletedRunsHoldNoKey(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var c deletedRunCache
		states := []map[string]bool{{}} // existing keys, by group
		key := func(what string) string { return fmt.Sprintf("%02d", rapid.IntRange(0, 30).Draw(t, what)) }
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			newest := len(states) - 1
			if rapid.Bool().Draw(t, "save") {
				state := maps.Clone(states[newest])
				var batch storage.Batch
				for range rapid.IntRange(0, 3).Draw(t, "writes") {
					w := storage.Write{Key: []byte(key("key")), Delete: rapid.Bool().Draw(t, "delete")}
					batch.Writes = append(batch.Writes, w)
					delete(state, string(w.Key))
					if !w.Delete {
						state[string(w.Key)] = true
					}
				}
				c.applyBatch(uint64(newest+1), &batch)
				states = append(states, state)
			} else {
				group := rapid.IntRange(0, newest).Draw(t, "group")
				c.add(uint64(group), runFrom(states[group], key("place")))
			}
			for group, state := range states {
				for key := range state {
					require.False(t, inRun(c.at(uint64(group)), key), "violation of integrity: a run hides %q", key)
				}
			}
		}
	})
}

// runFrom returns the run from a place to the next key, if it is not empty.
func runFrom(state map[string]bool, from string) deletedRunList {
	keys := append(slices.Sorted(maps.Keys(state)), "end")
	if next, exists := slices.BinarySearch(keys, from); !exists {
		return deletedRunList{{from: from, to: keys[next]}}
	}
	return nil
}

func inRun(l deletedRunList, key string) bool {
	_, found := findRun(l, key)
	return found
}

func TestRunListMatchesAModel(t *testing.T) {
	var keys []string
	for _, letter := range []string{"", "a", "b", "c", "d", "e", "f", "g"} {
		keys = append(keys, letter, letter+"\x00", letter+"0")
	}
	rapid.Check(t, func(t *rapid.T) {
		var l deletedRunList
		model, key := map[string]bool{}, rapid.SampledFrom(keys)
		for range 20 {
			if a, b := key.Draw(t, "a"), key.Draw(t, "b"); a < b {
				l = l.union(deletedRunList{{from: a, to: b}})
				for _, k := range keys {
					model[k] = model[k] || a <= k && k < b
				}
			} else {
				l, model[a], model[b] = l.without([]recentPut{{key: a}, {key: b}}), false, false
			}
			for _, k := range keys {
				require.Equal(t, model[k], inRun(l, k), "violation of integrity: %q in %#v", k, l)
			}
			for i, run := range l {
				require.True(t, run.from < run.to && (i == 0 || l[i-1].to < run.from), "%#v", l)
			}
		}
	})
}

// We do not know which keys were put between an earlier state and the start, or before the oldest recent put.
func TestRunsOfAnOldStateAreIgnored(t *testing.T) {
	for name, forget := range map[string]func(*Store) *Store{
		"restart": func(s *Store) *Store { must(t, s.Close()); return mustOpen(t, s.opts) },
		"many puts": func(s *Store) *Store {
			for i := range recentPutsBytesMax / 4000 {
				mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: fmt.Appendf(nil, "z%04000d", i)}}})
				require.LessOrEqual(t, len(s.deletedRuns.recentPuts)*4000, recentPutsBytesMax, "violation of boundedness")
			}
			return s
		},
	} {
		s := testStore(t, 0)
		held := mustSave(t, s, storage.Batch{Hold: storage.HoldThis})
		mustSave(t, s, storage.Batch{Writes: []storage.Write{{Key: []byte("k")}}})
		s = forget(s)
		s.deletedRuns.add(held, deletedRunList{{from: "a", to: "z"}}) // like a slow scan of this state
		require.False(t, inRun(s.deletedRuns.at(s.LastGroup()), "k"), "violation of integrity: %s", name)
	}
}

// The result of a scan must not depend on the runs that earlier scans of any state have found.
func TestScansMatchAModel(t *testing.T) {
	type reader struct {
		storage.Reader
		state map[string]bool
	}
	s, r := testStore(t, 0), rand.New(rand.NewPCG(1, 2))
	readers := []reader{{s, map[string]bool{}}}
	key := func() string { return fmt.Sprintf("%02d\x00", r.IntN(30))[:r.IntN(4)] }
	for range 3000 {
		switch n := r.IntN(30); {
		case n == 0:
			past, err := s.At(s.LastGroup())
			require.NoError(t, err)
			defer past.Close()
			readers = append(readers[:min(len(readers), 1+r.IntN(4))], reader{past, maps.Clone(readers[0].state)})
		case n < 10:
			w := storage.Write{Key: []byte(key()), Delete: r.IntN(4) > 0}
			mustSave(t, s, storage.Batch{Writes: []storage.Write{w}})
			readers[0].state[string(w.Key)] = !w.Delete
		default:
			from, to, reader := key(), key()+"0", readers[r.IntN(len(readers))]
			var want, got []string
			for _, k := range slices.Sorted(maps.Keys(reader.state)) {
				if reader.state[k] && from <= k && k < to {
					want = append(want, k)
				}
			}
			must(t, storage.ScanValues(reader, []byte(from), []byte(to), func(k, _ []byte) error { got = append(got, string(k)); return nil }))
			require.Equal(t, want, got, "violation of integrity")
		}
	}
}

func TestFullRunListKeepsTheLongestRuns(t *testing.T) {
	l, scan := deletedRunList{{"a", "b", 1000}, {"m", "n", 1000}}, scanner{foundRuns: deletedRunList{{"a", "b", 1000}}}
	for i := range 200 {
		key := fmt.Sprintf("%04d%04000d", i, 0)
		l = l.union(deletedRunList{{"z" + key, "z" + key + "z", 64}}).without([]recentPut{{key: "m" + key}})
		scan.runFrom, scan.position, scan.deletedRunEntries = []byte("z"+key), []byte("z"+key+"z"), 64
		scan.endRun()
		require.LessOrEqual(t, max(l.bytes(), scan.foundRuns.bytes()), runListBytesMax+100, "violation of boundedness")
	}
	require.True(t, inRun(l, "ak") && inRun(scan.foundRuns, "ak"), "violation of progress: the long run is forgotten")
}

// storeWithRuns returns a store in which each of several keys is followed by a run of deleted ones.
func storeWithRuns(t *testing.T, runs, keysPerRun int) *Store {
	s := testStore(t, 0)
	var batch storage.Batch
	for i := range runs * (1 + keysPerRun) {
		batch.Writes = append(batch.Writes, storage.Write{Key: ascendingKey(i), Delete: i%(1+keysPerRun) != 0})
	}
	mustSave(t, s, batch)
	return s
}

// saveKeys puts or deletes count keys with a prefix.
func saveKeys(t *testing.T, s *Store, prefix string, count int, deleting bool) {
	var batch storage.Batch
	for i := range count {
		batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Appendf(nil, "%s%06d", prefix, i), Delete: deleting})
	}
	mustSave(t, s, batch)
}

func ignoreEntry(storage.Entry) error { return nil }

// mustScan returns how many entries a scan reads.
func mustScan(t *testing.T, r storage.Reader, scan storage.Scan) int {
	result, err := r.Scan(scan, ignoreEntry)
	require.NoError(t, err)
	return result.EntryCount
}

func scanAll(t *testing.T, r storage.Reader) { mustScan(t, r, storage.Scan{}) }

// entriesOfScan returns how many entries a scan of the whole state reads.
func entriesOfScan(t *testing.T, s *Store) int { return mustScan(t, s, storage.Scan{}) }

// yieldsOfScans returns how often two scans of a whole snapshot yield.
func yieldsOfScans(t *testing.T, past storage.Snapshot) (count int) {
	scan := storage.Scan{Yield: func() error { count++; return nil }}
	mustScan(t, past, scan)
	mustScan(t, past, scan)
	return count
}

func openSnapshot(t *testing.T, s *Store) storage.Snapshot {
	past, err := s.At(s.LastGroup())
	require.NoError(t, err)
	t.Cleanup(past.Close)
	return past
}

func TestDeletedKeysAreReadOnce(t *testing.T) {
	s := storeWithRuns(t, 1, 1000)
	require.Equal(t, entriesPerSeek+1001, entriesOfScan(t, s))
	require.Equal(t, 2*entriesPerSeek+2, entriesOfScan(t, s), "violation of progress")
}

func TestScanStopsAtTheEndOfItsRange(t *testing.T) {
	s := storeWithRuns(t, 1, 1000)
	require.Equal(t, entriesPerSeek+11, mustScan(t, s, storage.Scan{To: ascendingKey(10)}), "violation of progress")
}

func TestLongDeletedKeysCountMore(t *testing.T) {
	s := testStore(t, 0)
	saveKeys(t, s, string(make([]byte, 4096)), 1, true)
	require.Greater(t, entriesOfScan(t, s), 2*entriesPerSeek)
}

func TestNewItemsOfAQueueSplitNoRun(t *testing.T) {
	s := storeWithRuns(t, 1, 100)
	scanAll(t, s)
	saveKeys(t, s, "new", 1000, false)
	require.Len(t, s.deletedRuns.knownRuns, 1)
}

func TestScansDoNotSeekBetweenReloadedKeys(t *testing.T) {
	s := testStore(t, 0)
	saveKeys(t, s, "z", 100, true)
	scanAll(t, s)
	saveKeys(t, s, "new", 1000, false)
	require.Less(t, entriesOfScan(t, s), 1200, "violation of progress")
}

func TestSplitRunsAreJoined(t *testing.T) {
	defer func(before int) { deletedRunEntriesMin = before }(deletedRunEntriesMin)
	deletedRunEntriesMin = entriesPerSeek
	s := testStore(t, 0)
	saveKeys(t, s, "z", 2*entriesPerSeek, true)
	scanAll(t, s)
	saveKeys(t, s, "key", 10, false)
	saveKeys(t, s, "key", 10, true)
	scanAll(t, s)
	require.Equal(t, entriesPerSeek, entriesOfScan(t, s), "violation of progress")
}

// Otherwise, each long read of a busy queue would skip all its deleted keys.
func TestWaitingSnapshotKeepsItsRuns(t *testing.T) {
	s := storeWithRuns(t, 1, 10*entriesPerYield)
	scanAll(t, s)
	past := openSnapshot(t, s)
	saveKeys(t, s, "new", 1, false)
	saveKeys(t, s, "newer", 1, false)
	require.Zero(t, yieldsOfScans(t, past), "violation of progress: it reads the deleted keys again")
}

// A long read that begins during a save uses the state before it.
func TestSnapshotOfThePreviousStateKnowsItsRuns(t *testing.T) {
	s := storeWithRuns(t, 1, 10*entriesPerYield)
	scanAll(t, s)
	group := s.Pin()
	saveKeys(t, s, "new", 1, false)
	past, err := s.At(group)
	require.NoError(t, err)
	defer past.Close()
	require.Zero(t, yieldsOfScans(t, past), "violation of progress: it reads the deleted keys again")
}

func TestSnapshotsYieldInRunsAndRememberThem(t *testing.T) {
	s := storeWithRuns(t, 1, 10*entriesPerYield)
	require.Equal(t, 10, yieldsOfScans(t, openSnapshot(t, s)))
	require.Less(t, entriesOfScan(t, s), entriesPerYield, "violation of progress: the store has not learned the run")
}

func TestSnapshotsSkipNewerKeysLikeDeletedOnes(t *testing.T) {
	s := storeWithRuns(t, 1, 0)
	past := openSnapshot(t, s)
	saveKeys(t, s, "new", 10*entriesPerYield, false)
	require.Equal(t, 10, yieldsOfScans(t, past))
}

func TestCancelledScansMakeProgress(t *testing.T) {
	s := storeWithRuns(t, 1, 10*entriesPerYield)
	cancelled, attempts := errors.New("cancelled"), 0
	for err := cancelled; errors.Is(err, cancelled); attempts++ {
		require.Less(t, attempts, 20, "violation of progress: each scan begins anew")
		_, err = openSnapshot(t, s).Scan(storage.Scan{Yield: func() error { return cancelled }}, ignoreEntry)
	}
	require.Greater(t, attempts, 10, "violation of boundedness: a cancelled scan continues")
}

func TestScanInPartsVisitsEachKeyOnce(t *testing.T) {
	for _, skipsMax := range []int{0, 100, 1000} {
		s := storeWithRuns(t, 10, 300)
		var got, want []string
		collect := func(keys *[]string) storage.Visitor {
			return func(e storage.Entry) error {
				*keys = append(*keys, string(e.Key))
				return nil
			}
		}
		for from := []byte{}; from != nil; {
			result, err := s.Scan(storage.Scan{From: from, SkipsLeft: new(skipsMax)}, collect(&got))
			require.NoError(t, err)
			require.True(t, result.Rest == nil || string(result.Rest) > string(from), "violation of progress")
			require.Less(t, result.EntryCount, skipsMax+2*entriesPerSeek, "violation of boundedness")
			from = result.Rest
		}
		_, err := s.Scan(storage.Scan{}, collect(&want))
		require.NoError(t, err)
		require.Len(t, want, 10)
		require.Equal(t, want, got, "violation of integrity")
	}
}
