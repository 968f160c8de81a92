package diskstore

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/storage"
)

// In the tests of this package, scans remember every gap.
func init() { gapSkippedMin = 0 }

// TestGapsHoldNoKey checks that a gap never contains an existing key, regardless of when it was learned. It also
// checks that gaps are not lost if they would be found again by a scan.
func TestGapsHoldNoKey(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var g gapCache
		states := []map[string]bool{{}} // existing keys, by group
		key := func(what string) string {
			return fmt.Sprintf("%02d", rapid.IntRange(0, 30).Draw(t, what))
		}
		for range rapid.IntRange(1, 40).Draw(t, "steps") {
			newest := len(states) - 1
			if rapid.Bool().Draw(t, "save") {
				state := maps.Clone(states[newest])
				var batch storage.Batch
				for range rapid.IntRange(0, 3).Draw(t, "writes") {
					w := storage.Write{Key: []byte(key("key")), Delete: rapid.Bool().Draw(t, "delete")}
					batch.Writes = append(batch.Writes, w)
					if delete(state, string(w.Key)); !w.Delete {
						state[string(w.Key)] = true
					}
				}
				g.applyBatch(uint64(newest+1), &batch)
				states = append(states, state)
			} else {
				group := rapid.IntRange(0, newest).Draw(t, "group")
				places := []string{key("place"), key("other place")}
				slices.Sort(places)
				g.addFound(uint64(group), []gap{gapAt(states[group], places[0]), gapAt(states[group], places[1])}, 1000)
			}
			if rapid.IntRange(0, 9).Draw(t, "shrink") == 9 {
				g.shrink()
			}
			require.Same(t, g.known, g.atGroup(uint64(len(states)-1)))
			for group, state := range states {
				checkGapsHaveNoKeys(t, g.atGroup(uint64(group)), state)
			}
		}
	})
}

// TestGapsOfAnEarlierRun checks that no gaps are learned from a scan of a state from before the start, because we
// don't know which keys have been put since.
func TestGapsOfAnEarlierRun(t *testing.T) {
	b := testStore(t, 0)
	held := mustSave(t, b, storage.Batch{Group: []byte("a"), Hold: storage.HoldThis})
	mustSave(t, b, storage.Batch{Group: []byte("b"), Writes: []storage.Write{{Key: []byte("k"), Value: []byte("v")}}})
	require.NoError(t, b.Close())
	b, err := Open(b.opts)
	require.NoError(t, err)
	defer b.Close()
	b.gaps.addFound(held, []gap{{}}, 1000) // like a slow scan of this state
	keys := 0
	err = b.Scan(nil, nil, func([]byte, []byte) error {
		keys++
		return nil
	})
	if err != nil || keys != 1 {
		t.Errorf("violation of durability: %d keys, %v", keys, err)
	}
}

func weightedGap(from, to string, weight int) gap { return gap{from, to, gapWeights{weight, weight}} }

func (s *gapSet) list() []gap {
	if s == nil {
		return nil
	}
	return slices.Concat(s.left.list(), []gap{s.gap}, s.right.list())
}

// TestGapSetMatchesAModel compares the keys in the gaps with a table.
func TestGapSetMatchesAModel(t *testing.T) {
	var keys []string
	for _, letter := range []string{"", "a", "b", "c", "d", "e", "f", "g"} {
		keys = append(keys, letter, letter+"\x00", letter+"0")
	}
	rapid.Check(t, func(t *rapid.T) {
		var s *gapSet
		inGap, key := map[string]bool{}, rapid.SampledFrom(keys)
		for range 20 {
			if from := key.Draw(t, "key"); rapid.Bool().Draw(t, "split") {
				s, inGap[from] = s.splitAt(from), false
			} else {
				to := key.Draw(t, "to")
				s = s.add(gap{from: from, to: to})
				for _, k := range keys {
					inGap[k] = inGap[k] || from <= k && (to == "" || k < to)
				}
			}
			for _, k := range keys {
				next, ended := s.skip([]byte(k))
				require.Equal(t, inGap[k], ended || string(next) != k, "violation of integrity: %q in %#v", k, s.list())
			}
		}
	})
}

// A write can find thousands of gaps in separate scans. Each once copied the whole cache, for half a minute in all.
func TestFullGapCacheIsNotCopied(t *testing.T) {
	var s *gapSet
	for i := range 30_000 {
		key := fmt.Sprintf("%05d", i)
		s = s.addAll([]gap{weightedGap(key, key+"z", 10)}, gapsBytesMax)
	}
	require.InDelta(t, gapsBytesMax, s.totalBytes, 2*gapBytes)
	for _, weight := range []int{1, 20} { // the gap is dropped, or displaces another one
		found := []gap{weightedGap("12345~", "12345~~", weight)}
		allocations := testing.AllocsPerRun(10, func() { s.addAll(found, gapsBytesMax) })
		require.Less(t, allocations, 300., "violation of boundedness")
	}
}

// gapAt returns the range from a place to the next key.
func gapAt(state map[string]bool, pos string) gap {
	for _, key := range slices.Sorted(maps.Keys(state)) {
		if key >= pos {
			return gap{from: pos, to: key}
		}
	}
	return gap{from: pos}
}

func checkGapsHaveNoKeys(t *rapid.T, gaps *gapSet, state map[string]bool) {
	for key := range state {
		if next, ended := gaps.skip([]byte(key)); ended || string(next) != key {
			t.Fatalf("violation of integrity: key %q is in a gap: %#v", key, gaps.list())
		}
	}
	all := gaps.list()
	for i, entry := range all {
		if entry.to != "" && entry.from >= entry.to || i > 0 && all[i-1].reaches(entry.from) {
			t.Fatalf("violation of integrity: gaps %#v", all)
		}
	}
}

// TestScansSkipDeletedKeys checks that the result of a scan does not depend on gaps, for the current state and an
// earlier one.
func TestScansSkipDeletedKeys(t *testing.T) {
	o := Options{Dir: t.TempDir(), Identity: Identity{Cluster: [16]byte{1}, Replica: 1, Incarnation: 1}}
	require.NoError(t, Create(o))
	s, err := Open(o)
	require.NoError(t, err)
	defer s.Close()
	save := func(deletes bool, keys ...string) {
		t.Helper()
		batch := storage.Batch{Group: []byte("group")}
		for _, key := range keys {
			batch.Writes = append(batch.Writes, storage.Write{Key: []byte(key), Value: []byte("v"), Delete: deletes})
		}
		require.NoError(t, s.Save(batch))
	}
	scanKeys := func(from interface {
		Scan(from, to []byte, visit func(key, value []byte) error) error
	}) (keys []string) {
		t.Helper()
		err := from.Scan([]byte("a"), []byte("z"), func(key, _ []byte) error {
			keys = append(keys, string(key))
			return nil
		})
		require.NoError(t, err)
		return keys
	}
	many := make([]string, 1000)
	for i := range 20 {
		for k := range many {
			many[k] = fmt.Sprintf("k%05d", i*len(many)+k)
		}
		save(false, many...)
		save(true, many...)
	}
	for range 2 * seekVersionsMin {
		save(false, "b", "x")
	}
	// The gaps show how far a scan has looked.
	require.NoError(t, s.Scan([]byte("a"), []byte("c"), func(_, _ []byte) error { return nil }))
	if next, _ := s.gaps.known.skip([]byte("c")); string(next) > "k00000" {
		t.Errorf("a scan has skipped the deleted keys behind its range, up to %q", next)
	}
	for range 2 {
		if got := scanKeys(s); !slices.Equal(got, []string{"b", "x"}) {
			t.Fatalf("violation of integrity: a scan shows %q", got)
		}
	}
	past, err := s.At(s.LastGroup())
	require.NoError(t, err)
	defer past.Close()
	save(false, "k10000")
	save(true, "x")
	if got := scanKeys(s); !slices.Equal(got, []string{"b", "k10000"}) {
		t.Errorf("violation of integrity: a scan shows %q", got)
	}
	if got := scanKeys(past); !slices.Equal(got, []string{"b", "x"}) {
		t.Errorf("violation of integrity: an earlier state shows %q", got)
	}
	if got := scanKeys(s); !slices.Equal(got, []string{"b", "k10000"}) {
		t.Errorf("violation of integrity: then a scan shows %q", got)
	}
}

func TestGapsKeepFewLongKeys(t *testing.T) {
	var g gapCache
	batch := storage.Batch{Writes: []storage.Write{{Key: make([]byte, 4096)}}}
	for group := range uint64(1000) {
		g.applyBatch(group+1, &batch)
	}
	if len(g.recentPuts)*4096 > recentPutsBytesMax || g.putsSinceGroup != g.recentPuts[0].group-1 {
		t.Errorf("%d keys are kept since group %d", len(g.recentPuts), g.putsSinceGroup)
	}
}

// storeWithGaps returns a store in which each of several keys is followed by a run of deleted ones.
func storeWithGaps(t *testing.T, gaps, keysPerGap int) *Store {
	s := testStore(t, 0)
	for ; gaps > 0; gaps -= 100 {
		batch := storage.Batch{Group: []byte("group")}
		for i := range min(gaps, 100) * (1 + keysPerGap) {
			key := fmt.Appendf(nil, "%03d%06d", s.LastGroup(), i)
			batch.Writes = append(batch.Writes, storage.Write{Key: key, Delete: i%(1+keysPerGap) != 0})
		}
		mustSave(t, s, batch)
	}
	return s
}

func scanAll(t *testing.T, from storage.HeadReader) {
	require.NoError(t, from.ScanHeads(nil, nil, func(_, _ []byte, _ int, _ func() ([]byte, error)) error { return nil }))
}

func TestScansCountDeletedKeys(t *testing.T) {
	s := storeWithGaps(t, 1, 1000)
	scanAll(t, s)
	require.EqualValues(t, entriesPerSeek+1001, s.ScannedEntries())
}

func TestLongDeletedKeysCountMore(t *testing.T) {
	s, long := testStore(t, 0), fmt.Appendf(nil, "b%04095d", 0)
	mustSave(t, s, storage.Batch{Group: []byte("group"), Writes: []storage.Write{
		{Key: []byte("a")}, {Key: long, Delete: true}, {Key: []byte("c")},
	}})
	scanAll(t, s)
	require.Greater(t, s.ScannedEntries(), uint64(2*entriesPerSeek))
}

func TestGapsBetweenAllKeysOfAScanAreKept(t *testing.T) {
	const gaps = 4096
	s := storeWithGaps(t, gaps, 1)
	scanAll(t, s)
	require.GreaterOrEqual(t, len(s.gaps.known.list()), gaps)
}

func TestGapsAreLimitedInBytes(t *testing.T) {
	var g gapCache
	long := func(i int) string { return fmt.Sprintf("%04d%04092d", i, 0) }
	var batch storage.Batch
	for i := range 1000 {
		g.addFound(0, []gap{weightedGap(long(2*i), long(2*i+1), 1)}, 1)
		require.LessOrEqual(t, len(g.known.list())*2*4096, gapsBytesMax)
		batch.Writes = append(batch.Writes, storage.Write{Key: []byte(long(i))})
	}
	g.known = singleGap(gap{})
	g.applyBatch(1, &batch)
	require.LessOrEqual(t, len(g.known.list())*4096, gapsBytesMax)
}

func TestScanKeepsFewOfTheGapsThatItFinds(t *testing.T) {
	scan := scanner{foundGaps: gapList{bytesMax: 1 << 20}, gapFrom: make([]byte, 4096), skippedCount: 1 << 20}
	for i := range 1000 {
		scan.recordGap(fmt.Appendf(nil, "%04096d", i), false)
		scan.skippedCount = entriesPerSeek
		require.LessOrEqual(t, len(scan.foundGaps.gaps)*2*4096, 1<<20)
	}
	require.Equal(t, fmt.Sprintf("%04096d", 0), scan.foundGaps.best(1)[0].to, "the longest gap")
}

// Otherwise, reads could displace a gap between the scans of one write, which would then read it hundreds of times.
func TestShortGapsDoNotDisplaceLongOnes(t *testing.T) {
	s := storeWithGaps(t, 1, 5000)
	scanAll(t, s)
	s.ownGaps = nil
	for i := range 1000 {
		key := fmt.Sprintf("z%04d%04000d", i, 0)
		s.gaps.addFound(s.LastGroup(), []gap{newGap(key, key+"z", 64, 0)}, 64)
	}
	before := s.ScannedEntries()
	scanAll(t, s)
	require.Less(t, s.ScannedEntries()-before, uint64(100), "violation of boundedness")
}

func TestGapsOfAQueueSurviveSplitsAndAge(t *testing.T) {
	var g gapCache
	g.addFound(0, []gap{weightedGap("a", "z", 1)}, 1)
	g.applyBatch(1, &storage.Batch{Writes: []storage.Write{{Key: []byte("m")}}})
	g.applyBatch(agingGroups, &storage.Batch{})
	require.Len(t, g.atGroup(agingGroups).list(), 2)
}

// Otherwise, a request could make a long gap light by scanning a little beyond both ends, and then read it again.
func TestJoinedGapKeepsTheHighestWeight(t *testing.T) {
	for _, bounds := range [][2]string{{"a", "z"}, {"a", ""}, {"a", "m"}, {"n", "z"}} {
		wider := weightedGap(bounds[0], bounds[1], 1)
		require.Equal(t, gapWeights{20, 20}, singleGap(weightedGap("m", "n", 20)).add(wider).gapWeights, wider)
	}
}

func TestScansDoNotSeekBetweenLoadedKeys(t *testing.T) {
	s := storeWithGaps(t, 1, 100)
	scanAll(t, s)
	batch := storage.Batch{Group: []byte("group")}
	for i := range 1000 {
		batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Appendf(nil, "new%06d", i)})
	}
	mustSave(t, s, batch)
	before := s.ScannedEntries()
	scanAll(t, s)
	require.Less(t, s.ScannedEntries()-before, uint64(1200))
}

// Otherwise, another user could make each read in a queue skip the same deleted keys.
func TestWaitingSnapshotKeepsItsGaps(t *testing.T) {
	put := func(s *Store, i int) {
		mustSave(t, s, storage.Batch{Group: []byte("group"), Writes: []storage.Write{{Key: fmt.Append(nil, "new", i)}}})
	}
	for name, meanwhile := range map[string]func(*Store, *snapshot){
		"one write and many scans": func(s *Store, _ *snapshot) {
			put(s, 0)
			for range 20 {
				scanAll(t, s)
			}
		},
		"heavier gaps": func(s *Store, past *snapshot) {
			past.PrepareScan("0", "1")
			for i := range gapsBytesMax / gapBytes {
				key := fmt.Sprintf("!%05d", i)
				s.gaps.addFound(s.LastGroup(), []gap{weightedGap(key, key+"z", 50)}, 1)
			}
		},
		"many writes": func(s *Store, past *snapshot) {
			past.PrepareScan("0", "1")
			for i := range 20 {
				put(s, i)
			}
		},
	} {
		s := storeWithGaps(t, 1, 10*entriesPerYield)
		scanAll(t, s)
		past, err := s.At(s.LastGroup())
		require.NoError(t, err)
		meanwhile(s, past.(*snapshot))
		past.(*snapshot).yield = func() error { return errors.New("violation of progress: it reads the deleted keys again") }
		require.NoError(t, past.Scan([]byte("0"), []byte("1"), func(_, _ []byte) error { return nil }), name)
		past.Close()
	}
}

var _ state.ScanPreparer = (*snapshot)(nil)

func TestPreparedGapsAreTheFirstInTheirRange(t *testing.T) {
	s, all := testStore(t, 0), []gap{{from: "z"}}
	for i := range 1000 {
		all = append(all, gap{from: fmt.Sprintf("%03da", i), to: fmt.Sprintf("%03dc", i)})
	}
	s.gaps.addFound(s.LastGroup(), all, 0)
	past, err := s.At(s.LastGroup())
	require.NoError(t, err)
	defer past.Close()
	for _, r := range [][2]string{{"500b", "501b"}, {"600c", "601a"}, {"700bb", "700b"}, {"y", "zz"}, {"", "z"}} {
		past.(*snapshot).PrepareScan(r[0], r[1])
	}
	want := []gap{{from: "500b", to: "500c"}, {from: "501a", to: "501b"}, {from: "z", to: "zz"}}
	require.Equal(t, append(want, all[1:]...)[:preparedGapsBytesMax/all[1].bytes()], past.(*snapshot).preparedGaps.gaps)
}

func TestGapThatTheCacheDropsIsReadOnce(t *testing.T) {
	s := storeWithGaps(t, 1, 5000)
	for i := range gapsBytesMax / gapBytes {
		key := fmt.Sprintf("z%05d", i)
		s.gaps.addFound(s.LastGroup(), []gap{weightedGap(key, key+"z", 50)}, 1)
	}
	for range 100 {
		require.NoError(t, s.Scan(fmt.Appendf(nil, "%0100d", 0), []byte("y"), func(_, _ []byte) error { return nil }))
	}
	require.Less(t, s.ScannedEntries(), uint64(3*5000), "violation of boundedness")
}

func TestOldGapsMakeRoom(t *testing.T) {
	var g gapCache
	fill := func(prefix string, saving int) {
		for i := range 400 {
			key := fmt.Sprintf("%s%04d%04000d", prefix, i, 0)
			g.addFound(g.lastWriteGroup, []gap{newGap(key, key+"z", saving, g.lastWriteGroup)}, saving)
		}
	}
	fill("a", 1000)
	for group := range uint64(6 * agingGroups) {
		g.applyBatch(group+1, &storage.Batch{Writes: []storage.Write{{Delete: true}}})
	}
	fill("b", 100)
	require.Equal(t, "b", g.known.list()[0].from[:1])
}

func TestSnapshotsYieldInGapsAndRememberThem(t *testing.T) {
	s := storeWithGaps(t, 1, 10*entriesPerYield)
	past, err := s.At(s.LastGroup())
	require.NoError(t, err)
	defer past.Close()
	yields := 0
	past.(*snapshot).yield = func() error { yields++; return nil }
	scanAll(t, past)
	scanAll(t, past)
	require.Equal(t, 10, yields)
}

func TestCancelledScansMakeProgress(t *testing.T) {
	s := storeWithGaps(t, 1, 10*entriesPerYield)
	cancelled, attempts := errors.New("cancelled"), 0
	for err := cancelled; errors.Is(err, cancelled); attempts++ {
		require.Less(t, attempts, 20, "violation of progress: each scan begins anew")
		past, atErr := s.At(s.LastGroup())
		require.NoError(t, atErr)
		past.(*snapshot).SetYield(func() error { return cancelled })
		err = past.Scan(nil, nil, func(_, _ []byte) error { return nil })
		past.Close()
	}
	require.Greater(t, attempts, 10, "violation of boundedness: a cancelled scan continues")
}

func TestSnapshotsSkipNewerKeysLikeDeletedOnes(t *testing.T) {
	s := storeWithGaps(t, 1, 0)
	past, err := s.At(s.LastGroup())
	require.NoError(t, err)
	defer past.Close()
	batch := storage.Batch{Group: []byte("group")}
	for i := range 10 * entriesPerYield {
		batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Appendf(nil, "new%06d", i)})
	}
	mustSave(t, s, batch)
	yields := 0
	past.(*snapshot).yield = func() error { yields++; return nil }
	scanAll(t, past)
	scanAll(t, past)
	require.Equal(t, 10, yields)
}

func TestSplitGapsAreJoined(t *testing.T) {
	defer func(before int) { gapSkippedMin = before }(gapSkippedMin)
	gapSkippedMin = entriesPerSeek
	s := storeWithGaps(t, 1, 2*entriesPerSeek)
	scanAll(t, s)
	for _, deleting := range []bool{false, true} {
		batch := storage.Batch{Group: []byte("group")}
		for i := range 10 {
			batch.Writes = append(batch.Writes, storage.Write{Key: fmt.Append(nil, "key", i), Delete: deleting})
		}
		mustSave(t, s, batch)
	}
	scanAll(t, s)
	before, known := s.ScannedEntries(), s.gaps.known
	scanAll(t, s)
	require.Less(t, s.ScannedEntries()-before, uint64(2*entriesPerSeek))
	require.Same(t, known, s.gaps.known, "the scan has found a known gap again")
}

func TestScanInPartsVisitsEachKeyOnce(t *testing.T) {
	for _, skipsMax := range []int{0, 100, 1000} {
		s := storeWithGaps(t, 10, 300)
		var got, want []string
		collect := func(keys *[]string) storage.HeadVisitor {
			return func(key, _ []byte, _ int, _ func() ([]byte, error)) error {
				*keys = append(*keys, string(key))
				return nil
			}
		}
		for from := []byte{}; from != nil; {
			before, skipsLeft := s.ScannedEntries(), skipsMax
			rest, err := s.ScanHeadsPart(from, nil, &skipsLeft, collect(&got))
			require.NoError(t, err)
			require.True(t, rest == nil || string(rest) > string(from), "violation of progress")
			require.Less(t, int(s.ScannedEntries()-before), skipsMax+2*entriesPerSeek, "violation of boundedness")
			from = rest
		}
		require.NoError(t, s.ScanHeads(nil, nil, collect(&want)))
		require.Len(t, want, 10)
		require.Equal(t, want, got, "violation of integrity")
	}
}

// fullGapSet returns a set that is full of short runs between long keys, and also has a long run from "a" to "b".
func fullGapSet() *gapSet {
	s := singleGap(newGap("a", "b", 1_000_000, 0))
	for i := range 300 {
		key := fmt.Sprintf("z%04d%04000d", i, 0)
		s = s.addAll([]gap{newGap(key, key+"z", 64, 0)}, gapsBytesMax)
	}
	return s
}

func isInGap(s *gapSet, key string) bool {
	next, _ := s.skip([]byte(key))
	return string(next) != key
}

// Otherwise, one burst of small commands could repeat a long scan dozens of times.
func TestFewPutsDoNotDropALongGap(t *testing.T) {
	s := fullGapSet()
	for i := range 100 {
		s = s.splitAt(fmt.Sprintf("a%04d%04000d", i, 0))
	}
	require.True(t, isInGap(s, "ak"), "violation of boundedness: the long run must be read again")
}

func TestPartsOfALongGapLeaveRoomForOthers(t *testing.T) {
	s := fullGapSet().add(newGap("m", "n", 100, 0))
	for i := range 2 * gapsBytesMax / gapBytes {
		s = s.splitAt(fmt.Sprintf("a%06d", i))
	}
	require.True(t, isInGap(s, "mk"), "violation of boundedness: empty parts have displaced a run")
}

// Rule U23.
func TestShrunkCacheOnlyKeepsTheBestGaps(t *testing.T) {
	s := &Store{gaps: gapCache{known: fullGapSet()}, ownGaps: fullGapSet()}
	s.gaps.publish()
	s.gaps.applyBatch(1, &storage.Batch{Writes: []storage.Write{{Key: []byte("a5")}, {Key: []byte("c5")}}})
	s.ShrinkCaches()
	require.Nil(t, s.ownGaps)
	require.Nil(t, s.gaps.atGroup(0))
	require.Empty(t, s.gaps.recentPuts)
	require.LessOrEqual(t, s.gaps.atGroup(1).totalBytes, shrunkGapsBytesMax)
	require.True(t, isInGap(s.gaps.atGroup(1), "a1"))

	s.gaps.addFound(0, []gap{newGap("c", "d", 1000, 0)}, 1000)
	require.False(t, isInGap(s.gaps.atGroup(1), "c5"), "violation of integrity: a gap hides a forgotten put")
}
