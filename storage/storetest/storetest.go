// Package storetest contains the tests that every storage.Store must pass.
package storetest

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"testing"

	"github.com/epaxos/epaxos/storage"
)

// Factory creates the stores of a test. All of its functions use the same data directory.
type Factory struct {
	// Open opens the directory for the first time.
	Open func(t *testing.T) storage.Store
	// Reopen opens it after the store was closed.
	Reopen func(t *testing.T, closed storage.Store) storage.Store
	// Crash opens the directory as if the process of the store had been killed. The old store can no longer be used.
	Crash func(t *testing.T, running storage.Store) storage.Store
	// BatchBytesMax and SaveBytesMax are the limits of the stores.
	BatchBytesMax int
	SaveBytesMax  int
}

// Run runs all tests, each with a new factory.
func Run(t *testing.T, newFactory func(t *testing.T) Factory) {
	t.Helper()
	tests := []struct {
		name string
		run  func(t *testing.T, f Factory)
	}{
		{"an empty store has no group and no key", testEmpty},
		{"what is saved can be read", testSaveAndRead},
		{"a batch is applied in order", testOrderInBatch},
		{"a delete hides a key until it is set again", testDelete},
		{"a scan is ordered and bounded, in either direction", testScan},
		{"the head of a large value is read without the rest", testHeads},
		{"an error of visit ends the reading", testVisitError},
		{"a group may be empty, and of any size within the budget", testGroupSizes},
		{"a value may be empty, and of any size within the limit", testValueSizes},
		{"an oversized batch leaves everything as it was", testTooLarge},
		{"a full batch of small writes is within every limit", testManyWrites},
		{"the caller may change its bytes after Save", testSaveCopiesInput},
		{"the caller may keep and change what Get returns", testGetReturnsCopy},
		{"what is saved survives closing", func(t *testing.T, f Factory) { testSurvivesRestart(t, f, nil) }},
		{"what is saved survives a crash", func(t *testing.T, f Factory) { testSurvivesRestart(t, f, f.Crash) }},
		{"a closed store returns ErrClosed", testClosed},
		{"reading may be nested in reading", testNestedReads},
		{"Usage reports the first and the last group", testUsage},
		{"the oldest groups can be dropped", testDrop},
		{"what was dropped stays dropped after a crash", func(t *testing.T, f Factory) {
			testDropSurvivesRestart(t, f, f.Crash)
		}},
		{"what was dropped stays dropped after closing", func(t *testing.T, f Factory) {
			testDropSurvivesRestart(t, f, nil)
		}},
		{"large groups can be dropped", testDropLarge},
		{"a pinned state stays readable", testPin},
		{"an earlier state is read as it was", testSnapshot},
		{"a held state stays readable, after a crash too", func(t *testing.T, f Factory) { testHold(t, f, f.Crash) }},
		{"a held state stays readable, after closing too", func(t *testing.T, f Factory) { testHold(t, f, nil) }},
		{"changes are what was set or deleted between two groups", testChanges},
		{"a discarded state returns ErrGone", testDiscardedStateIsGone},
		{"changes are read while others are saved", testChangesConcurrently},
		{"what is staged is hidden until it is adopted", testStage},
		{"what is staged survives a crash", testStageSurvivesRestart},
		{"what is staged may be more than a transaction", testStageLarge},
		{"what is dropped is not adopted", testDropStaged},
		{"only what is staged can be adopted", testAdoptWithoutStage},
		{"random versions and staged states agree with a model", testRandomVersions},
		{"a batch may be more than a transaction", testLargeBatch},
		{"more groups than a transaction takes can be dropped", testDropManyGroups},
		{"there is a limit to a batch", testBatchAboveSaveLimit},
		{"a scrub comes to an end, and finds nothing wrong, while others are saved", testScrub},
		{"LastGroup and Usage are for any goroutine", testConcurrent},
		{"random batches and restarts agree with a model", testRandomBatches},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) { test.run(t, newFactory(t)) })
	}
}

func open(t *testing.T, f Factory) storage.Store {
	t.Helper()
	s := f.Open(t)
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func reopen(t *testing.T, f Factory, s storage.Store) storage.Store {
	t.Helper()
	if err := s.Close(); err != nil {
		t.Fatalf("close: %v", err)
	}
	again := f.Reopen(t, s)
	t.Cleanup(func() { _ = again.Close() })
	return again
}

func save(t *testing.T, s storage.Store, group string, writes ...storage.Write) {
	t.Helper()
	before := s.LastGroup()
	if err := s.Save(storage.Batch{Group: []byte(group), Writes: writes}); err != nil {
		t.Fatalf("save: %v", err)
	}
	if got := s.LastGroup(); got != before+1 {
		t.Fatalf("the last group is %d after a save, want %d", got, before+1)
	}
}

func set(key, value string) storage.Write {
	return storage.Write{Key: []byte(key), Value: []byte(value)}
}

func del(key string) storage.Write { return storage.Write{Key: []byte(key), Delete: true} }

// readGroups reads the log. It checks that the numbers of the groups go from Usage().FirstGroup to LastGroup.
func readGroups(t *testing.T, s storage.Store) []string {
	t.Helper()
	var got []string
	first := s.Usage().FirstGroup
	err := s.Groups(func(number uint64, group []byte) error {
		if want := first + uint64(len(got)); number != want {
			t.Fatalf("group %d was visited instead of %d", number, want)
		}
		got = append(got, string(group))
		return nil
	})
	if err != nil {
		t.Fatalf("groups: %v", err)
	}
	if first+uint64(len(got)) != s.LastGroup()+1 {
		t.Fatalf("%d groups were visited from %d on, the last is %d", len(got), first, s.LastGroup())
	}
	return got
}

// readState returns the keys in [from, to) as "key=value". If to is empty, there is no upper bound.
func readState(t *testing.T, s storage.Store, from, to string) []string {
	t.Helper()
	var bound []byte
	if to != "" {
		bound = []byte(to)
	}
	got, err := scanBothWays(t, s, []byte(from), bound)
	if err != nil {
		t.Fatalf("scan: %v", err)
	}
	return got
}

// scanBothWays returns the keys in [from, to) as "key=value". It checks that a reverse scan finds the same ones.
func scanBothWays(t *testing.T, r storage.Reader, from, to []byte) ([]string, error) {
	t.Helper()
	scan := func(reverse bool) (pairs []string, err error) {
		_, err = r.Scan(storage.Scan{From: from, To: to, Reverse: reverse}, func(e storage.Entry) error {
			value, err := e.Value()
			pairs = append(pairs, fmt.Sprintf("%s=%s", e.Key, value))
			return err
		})
		return pairs, err
	}
	ascending, ascendingErr := scan(false)
	descending, descendingErr := scan(true)
	if err := errors.Join(ascendingErr, descendingErr); err != nil {
		return nil, err
	}
	slices.Reverse(descending)
	if !slices.Equal(ascending, descending) {
		t.Fatalf("violation of integrity: a scan finds %.40q, and a reverse one %.40q", ascending, descending)
	}
	return ascending, nil
}

func wantStrings(t *testing.T, what string, got []string, want ...string) {
	t.Helper()
	if !slices.Equal(got, want) {
		t.Fatalf("%s: got %.200q, want %.200q", what, got, want)
	}
}

func wantValue(t *testing.T, s storage.Store, key, want string) {
	t.Helper()
	got, found, err := s.Get([]byte(key))
	if err != nil || !found || string(got) != want {
		t.Fatalf("get %q: %.100q, %v, %v; want %.100q", key, got, found, err, want)
	}
}

func wantAbsent(t *testing.T, s storage.Store, key string) {
	t.Helper()
	if got, found, err := s.Get([]byte(key)); err != nil || found || got != nil {
		t.Fatalf("get %q: %q, %v, %v; want nothing", key, got, found, err)
	}
}

func testEmpty(t *testing.T, f Factory) {
	s := open(t, f)
	if got := s.LastGroup(); got != 0 {
		t.Fatalf("the last group of an empty store is %d", got)
	}
	wantStrings(t, "groups", readGroups(t, s))
	wantStrings(t, "state", readState(t, s, "", ""))
	wantAbsent(t, s, "a")
	s = reopen(t, f, s)
	wantStrings(t, "groups after reopening", readGroups(t, s))
	wantStrings(t, "state after reopening", readState(t, s, "", ""))
}

func testSaveAndRead(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "one", set("a", "1"), set("b", "2"))
	save(t, s, "two")
	save(t, s, "three", set("a", "3"))
	wantStrings(t, "groups", readGroups(t, s), "one", "two", "three")
	wantValue(t, s, "a", "3")
	wantValue(t, s, "b", "2")
	wantAbsent(t, s, "c")
	wantAbsent(t, s, "")
}

func testOrderInBatch(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "g", set("a", "1"), set("a", "2"), set("b", "1"), del("b"), del("c"), set("c", "3"))
	wantStrings(t, "state", readState(t, s, "", ""), "a=2", "c=3")
}

func testDelete(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "1", set("a", "1"), set("b", "1"))
	save(t, s, "2", del("a"), del("never there"))
	wantAbsent(t, s, "a")
	wantStrings(t, "state", readState(t, s, "", ""), "b=1")
	s = reopen(t, f, s)
	wantAbsent(t, s, "a")
	save(t, s, "3", set("a", "2"))
	wantValue(t, s, "a", "2")
	wantStrings(t, "groups", readGroups(t, s), "1", "2", "3")
}

func testScan(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "1", set("b", "2"), set("\xff", "6"), set("a", "1"), set("ab", "1.5"), set("", "0"))
	save(t, s, "2", set("c\x00", "4"), set("c", "3"), set("\xff\xff", "7"), set("d", "5"))
	wantStrings(t, "all", readState(t, s, "", ""),
		"=0", "a=1", "ab=1.5", "b=2", "c=3", "c\x00=4", "d=5", "\xff=6", "\xff\xff=7")
	wantStrings(t, "from inclusive, to exclusive", readState(t, s, "a", "c"), "a=1", "ab=1.5", "b=2")
	wantStrings(t, "bounds between keys", readState(t, s, "aa", "cc"), "ab=1.5", "b=2", "c=3", "c\x00=4")
	wantStrings(t, "empty range", readState(t, s, "c", "c"))
	wantStrings(t, "reversed range", readState(t, s, "d", "a"))
	wantStrings(t, "open end", readState(t, s, "d", ""), "d=5", "\xff=6", "\xff\xff=7")
	wantStrings(t, "behind the last key", readState(t, s, "\xff\xff\xff", ""))
	_, err := s.Scan(storage.Scan{To: []byte{}}, func(storage.Entry) error { return errors.New("visited") })
	if err != nil {
		t.Fatalf("a scan up to the empty key, which is before all keys: %v", err)
	}
}

func testVisitError(t *testing.T, f Factory) {
	s := open(t, f)
	for i := range 3 {
		save(t, s, fmt.Sprint(i), set(fmt.Sprint(i), "v"))
	}
	errStop := errors.New("enough")
	visits := 0
	visit := func() error {
		visits++
		if visits == 2 {
			return errStop
		}
		return nil
	}
	if err := s.Groups(func(uint64, []byte) error { return visit() }); !errors.Is(err, errStop) || visits != 2 {
		t.Fatalf("groups: %v after %d visits, want the visitor's error after 2", err, visits)
	}
	visits = 0
	_, err := s.Scan(storage.Scan{}, func(storage.Entry) error { return visit() })
	if !errors.Is(err, errStop) || visits != 2 {
		t.Fatalf("scan: %v after %d visits, want the visitor's error after 2", err, visits)
	}
	save(t, s, "the store goes on")
}

// randomString returns n pseudorandom bytes that the seed determines.
func randomString(n, seed int) string {
	b := make([]byte, n)
	x := uint32(seed)*2654435761 + 1
	for i := range b {
		x ^= x << 13
		x ^= x >> 17
		x ^= x << 5
		b[i] = byte(x)
	}
	return string(b)
}

func testGroupSizes(t *testing.T, f Factory) {
	s := open(t, f)
	room := f.BatchBytesMax - storage.Batch{}.Bytes()
	var want []string
	for i, size := range []int{0, 1, 17, 4096, room / 2, 0, room} {
		group := randomString(min(size, room), i)
		want = append(want, group)
		save(t, s, group)
	}
	wantStrings(t, "groups", readGroups(t, s), want...)
	s = reopen(t, f, s)
	wantStrings(t, "groups after reopening", readGroups(t, s), want...)
	save(t, s, "and on")
	wantStrings(t, "groups with one more", readGroups(t, s), append(want, "and on")...)
}

func testValueSizes(t *testing.T, f Factory) {
	s := open(t, f)
	var want []string
	for i, size := range []int{0, 1, 5, 2047, 2048, 2049, 100_000, storage.ValueBytesMax - 1, storage.ValueBytesMax} {
		key, value := fmt.Sprintf("v%d", i), randomString(size, i)
		want = append(want, key+"="+value)
		save(t, s, "", set(key, value))
	}
	wantStrings(t, "state", readState(t, s, "", ""), want...)
	long := randomString(storage.KeyBytesMax, 1)
	save(t, s, "", set(long, "long"))
	s = reopen(t, f, s)
	wantStrings(t, "state after reopening", readState(t, s, "v", "w"), want...)
	wantValue(t, s, long, "long")
	wantValue(t, s, "v8", randomString(storage.ValueBytesMax, 8))
}

func testTooLarge(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "kept", set("a", "1"))
	longKey, longValue := randomString(storage.KeyBytesMax+1, 1), randomString(storage.ValueBytesMax+1, 1)
	for name, batch := range map[string]storage.Batch{
		"group": {Group: make([]byte, f.SaveBytesMax+1), Writes: []storage.Write{set("a", "2")}},
		"key":   {Group: []byte("g"), Writes: []storage.Write{set("a", "2"), set(longKey, "")}},
		"value": {Group: []byte("g"), Writes: []storage.Write{set("a", "2"), set("b", longValue)}},
	} {
		if err := s.Save(batch); !errors.Is(err, storage.ErrBatchTooLarge) {
			t.Fatalf("save with an oversized %s: %v, want ErrBatchTooLarge", name, err)
		}
	}
	wantStrings(t, "groups", readGroups(t, s), "kept")
	wantStrings(t, "state", readState(t, s, "", ""), "a=1")
	save(t, s, "next", set("a", "2"))
	s = reopen(t, f, s)
	wantStrings(t, "groups after reopening", readGroups(t, s), "kept", "next")
	wantStrings(t, "state after reopening", readState(t, s, "", ""), "a=2")
}

func testManyWrites(t *testing.T, f Factory) {
	s := open(t, f)
	batch := storage.Batch{Group: []byte("g")}
	for i := 0; ; i++ {
		w := storage.Write{Key: fmt.Appendf(nil, "%06d", i)}
		if batch.Bytes()+w.Bytes() > f.BatchBytesMax {
			break
		}
		batch.Writes = append(batch.Writes, w)
	}
	if err := s.Save(batch); err != nil {
		t.Fatalf("save %d small writes, %d of %d bytes: %v", len(batch.Writes), batch.Bytes(), f.BatchBytesMax, err)
	}
	if got := readState(t, s, "", ""); len(got) != len(batch.Writes) {
		t.Fatalf("%d of %d writes are there", len(got), len(batch.Writes))
	}
}

func testSaveCopiesInput(t *testing.T, f Factory) {
	s := open(t, f)
	group := []byte("group")
	key := []byte("key")
	value := []byte("value")
	if err := s.Save(storage.Batch{Group: group, Writes: []storage.Write{{Key: key, Value: value}}}); err != nil {
		t.Fatal(err)
	}
	for _, b := range [][]byte{group, key, value} {
		clear(b)
	}
	save(t, s, "other")
	wantStrings(t, "groups", readGroups(t, s), "group", "other")
	wantStrings(t, "state", readState(t, s, "", ""), "key=value")
}

func testGetReturnsCopy(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "group", set("key", "value"))
	got, _, err := s.Get([]byte("key"))
	if err != nil {
		t.Fatal(err)
	}
	kept := bytes.Clone(got)
	save(t, s, "other", set("key", "changed"))
	if !bytes.Equal(got, kept) {
		t.Fatalf("a value returned by Get has changed from %q to %q", kept, got)
	}
	clear(got)
	wantValue(t, s, "key", "changed")
}

// testSurvivesRestart saves groups, closes or crashes the store repeatedly, and compares it with a model.
func testSurvivesRestart(t *testing.T, f Factory, restart func(*testing.T, storage.Store) storage.Store) {
	if restart == nil {
		restart = func(t *testing.T, s storage.Store) storage.Store { return reopen(t, f, s) }
	}
	s := open(t, f)
	model := map[string]string{}
	var wantGroups []string
	for round := range 4 {
		for i := range 12 {
			group := randomString(37*i, round*100+i)
			key := fmt.Sprintf("k%d", (round*12+i)%17)
			writes := []storage.Write{set(key, group), set("latest", fmt.Sprint(round, i))}
			model[key], model["latest"] = group, fmt.Sprint(round, i)
			if i%5 == 4 {
				gone := fmt.Sprintf("k%d", i)
				writes = append(writes, del(gone))
				delete(model, gone)
			}
			save(t, s, group, writes...)
			wantGroups = append(wantGroups, group)
		}
		s = restart(t, s)
		wantStrings(t, "groups", readGroups(t, s), wantGroups...)
		var wantState []string
		for key, value := range model {
			wantState = append(wantState, key+"="+value)
		}
		slices.Sort(wantState)
		got := readState(t, s, "", "")
		slices.Sort(got)
		wantStrings(t, "state", got, wantState...)
	}
}

func testClosed(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "g", set("a", "1"))
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	_, _, getErr := s.Get([]byte("a"))
	_, _, scrubError := s.Scrub(storage.ScrubPosition{}, 1)
	for act, err := range map[string]error{
		"save":    s.Save(storage.Batch{}),
		"get":     getErr,
		"scan":    storage.ScanValues(s, nil, nil, func(_, _ []byte) error { return nil }),
		"groups":  s.Groups(func(uint64, []byte) error { return nil }),
		"changes": s.Changes(0, 1, nil, func(storage.Write) error { return nil }),
		"scrub":   scrubError,
		"stage":   s.Stage(nil, nil),
		"drop":    s.DropStaged(),
	} {
		if !errors.Is(err, storage.ErrClosed) {
			t.Errorf("%s on a closed store: %v, want ErrClosed", act, err)
		}
	}
	if err := s.Close(); err != nil {
		t.Errorf("close again: %v", err)
	}
}

func testNestedReads(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "1", set("a", "1"), set("b", "2"))
	save(t, s, "2", set("c", "3"))
	visits := 0
	err := s.Groups(func(number uint64, _ []byte) error {
		return storage.ScanValues(s, nil, nil, func(key, value []byte) error {
			visits++
			wantValue(t, s, string(key), string(value))
			return nil
		})
	})
	if err != nil || visits != 6 {
		t.Fatalf("%d visits, want 6; %v", visits, err)
	}
}

func testUsage(t *testing.T, f Factory) {
	s := open(t, f)
	save(t, s, "1", set("a", "1"))
	save(t, s, "2")
	u := s.Usage()
	if u.FirstGroup != 1 || u.LastGroup != 2 {
		t.Errorf("groups %d to %d, want 1 to 2", u.FirstGroup, u.LastGroup)
	}
	if u.DiskBytes == 0 || u.FreeBytes == 0 {
		t.Errorf("%d bytes used, %d free: both should be positive", u.DiskBytes, u.FreeBytes)
	}
}
