package diskstore

import (
	"bytes"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/dgraph-io/badger/v4/table"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// These tests force Badger to compact all tables, and check what is left.

// compact writes all data to tables and merges them into one level.
func compact(t *testing.T, b *Store) *Store {
	t.Helper()
	require.NoError(t, b.Close())
	b, err := Open(b.opts)
	require.NoError(t, err)
	t.Cleanup(func() { _ = b.Close() })
	require.NoError(t, b.badger().Flatten(1))
	return b
}

// countVersions counts the versions of all keys of the state, including deletions.
func countVersions(t *testing.T, b *Store) (versions, deletions int) {
	t.Helper()
	it, err := b.db.NewIterator(engine.Selection{Prefix: []byte{prefixState}, Version: engine.NewestVersion, AllVersions: true})
	require.NoError(t, err)
	defer it.Close()
	err = it.Walk([]byte{prefixState}, func(e *storage.Write) error {
		versions++
		if e.Delete {
			deletions++
		}
		return nil
	})
	require.NoError(t, err)
	return versions, deletions
}

func wantChanges(t *testing.T, b *Store, since, at uint64, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	err := b.Changes(since, at, nil, func(w storage.Write) error {
		got[string(w.Key)] = string(w.Value)
		if w.Delete {
			got[string(w.Key)] = "deleted"
		}
		return nil
	})
	if err != nil || !maps.Equal(got, want) {
		t.Fatalf("violation of durability: changes since %d as of %d: %d keys, %v, want %d", since, at, len(got), err, len(want))
	}
}

func mustSave(t *testing.T, b *Store, batch storage.Batch) uint64 {
	t.Helper()
	require.NoError(t, b.Save(batch))
	return b.LastGroup()
}

// A held state must survive compactions in this run and in the next one, in which they start immediately.
func TestCompactionKeepsWhatIsHeld(t *testing.T) {
	longtest.Only(t, "writes until tables are compacted")
	const keys = 300
	b := testStore(t, 0)
	key := func(i int) []byte { return fmt.Appendf(nil, "key %03d", i) }
	fill := bytes.Repeat([]byte("x"), 2000) // larger values would not be in Badger
	turn := func(value string, hold storage.HoldAction, deleted func(i int) bool) (map[string]string, uint64) {
		state := map[string]string{}
		var number uint64
		for from := 0; from < keys; from += 50 {
			batch := storage.Batch{Group: fill}
			for i := from; i < from+50; i++ {
				if deleted(i) {
					batch.Writes = append(batch.Writes, storage.Write{Key: key(i), Delete: true})
					continue
				}
				state[string(key(i))] = value + string(fill)
				batch.Writes = append(batch.Writes, storage.Write{Key: key(i), Value: []byte(value + string(fill))})
			}
			if from+50 == keys {
				batch.Hold = hold
			}
			number = mustSave(t, b, batch)
		}
		return state, number
	}
	none := func(int) bool { return false }
	_, _ = turn("first", storage.HoldKeep, none)
	held, at := turn("held", storage.HoldThis, func(i int) bool { return i%10 == 0 })
	var newest map[string]string
	for round := range 12 {
		newest, _ = turn(fmt.Sprint("later", round), storage.HoldKeep, func(i int) bool { return i%3 == 0 })
		require.NoError(t, b.badger().Flatten(1))
		if round == 8 {
			wantChanges(t, b, 0, at, held) // after compactions in this run; later ones follow
		}
		if round >= 8 {
			b = compact(t, b)
		}
		wantChanges(t, b, 0, at, held)
		wantChanges(t, b, 0, b.LastGroup(), newest)
	}
	since := maps.Clone(newest)
	for i := 0; i < keys; i += 3 {
		since[string(key(i))] = "deleted"
	}
	wantChanges(t, b, at, b.LastGroup(), since)
	if _, deletions := countVersions(t, b); deletions < keys/3 {
		t.Fatalf("%d deletions are stored, want all of at least %d", deletions, keys/3)
	}
	kept, _ := countVersions(t, b)
	mustSave(t, b, storage.Batch{Hold: storage.HoldNone})
	// When nothing is held, old versions must disappear. Otherwise, this test would be useless.
	for range 3 {
		_, _ = turn("last", storage.HoldKeep, none)
		b = compact(t, b)
	}
	if versions, deletions := countVersions(t, b); versions >= kept || deletions > 0 {
		t.Fatalf("%d versions are left of %d, %d of them deletions", versions, kept, deletions)
	}
}

// A pinned state only needs to survive compactions in the same run.
func TestCompactionKeepsWhatIsPinned(t *testing.T) {
	longtest.Slow(t)
	b := testStore(t, 0)
	fill := bytes.Repeat([]byte("x"), 2000) // larger values would not be in Badger
	var want map[string]string
	var pinned uint64
	compacted := func() bool {
		return slices.ContainsFunc(b.badger().Levels(), func(l badger.LevelInfo) bool { return l.Level > 0 && l.NumTables > 0 })
	}
	for round := 0; round < 30 || !compacted(); round++ {
		state := map[string]string{}
		var batch storage.Batch
		for i := range 200 {
			key := fmt.Sprintf("key %03d", i)
			w := storage.Write{Key: []byte(key), Value: append(fmt.Appendf(nil, "%d ", round), fill...)}
			w.Delete = round > 2 && i%2 == 0
			if !w.Delete {
				state[key] = string(w.Value)
			}
			batch.Writes = append(batch.Writes, w)
			if len(batch.Writes) == 20 {
				mustSave(t, b, batch)
				batch = storage.Batch{}
			}
		}
		if round == 2 {
			pinned, want = b.Pin(), state
		}
	}
	for range 2 {
		require.NoError(t, b.badger().Flatten(1))
		wantChanges(t, b, 0, pinned, want)
	}
	since := map[string]string{}
	err := storage.ScanValues(b, nil, nil, func(key, value []byte) error { since[string(key)] = string(value); return nil })
	require.NoError(t, err)
	for i := 0; i < 200; i += 2 {
		since[fmt.Sprintf("key %03d", i)] = "deleted"
	}
	wantChanges(t, b, pinned, b.LastGroup(), since)
	b.Unpin(pinned)
	if err := b.Changes(0, pinned, nil, nil); err == nil {
		t.Fatal("a state that is no longer pinned can still be read")
	}
}

// After another state has been adopted, the next groups must delete the old one. The same applies to a staged state
// that was dropped, or that was incomplete when the process crashed.
func TestLeftOverGenerationsAreDeleted(t *testing.T) {
	for _, reopened := range []bool{false, true} {
		t.Run(fmt.Sprint("reopened=", reopened), func(t *testing.T) { testStaleGenerations(t, reopened) })
	}
}

func testStaleGenerations(t *testing.T, reopened bool) {
	b := testStore(t, 0)
	const keys = 3 * generationDeleteKeysMax / 2
	many := func(name string) (writes []storage.Write) {
		for i := range keys {
			writes = append(writes, storage.Write{Key: fmt.Appendf(nil, "%s %03d", name, i), Value: []byte(name)})
		}
		return writes
	}
	count := func() (live int) {
		t.Helper()
		prefix := []byte{prefixState}
		require.NoError(t, b.iterate(prefix, prefix, func(_, _ []byte) error { live++; return nil }))
		return live
	}
	mustSave(t, b, storage.Batch{Writes: many("first")})
	for _, name := range []string{"dropped", "adopted"} {
		require.NoError(t, b.Stage(many(name), nil))
		if name == "dropped" {
			require.NoError(t, b.DropStaged())
		}
	}
	if got := count(); got != 3*keys {
		t.Fatalf("%d keys of state are stored, want %d", got, 3*keys)
	}
	mustSave(t, b, storage.Batch{Adopt: true})
	for round := 0; count() > keys; round++ {
		if round > 8 {
			t.Fatalf("%d keys of state are stored after %d groups, want %d", count(), round, keys)
		}
		if reopened && round == 1 {
			b = compact(t, b)
		}
		mustSave(t, b, storage.Batch{Hold: storage.HoldNone})
	}
	if _, found := b.generationsToDelete.first(); found {
		mustSave(t, b, storage.Batch{Hold: storage.HoldNone})
	}
	if generation, found := b.generationsToDelete.first(); found {
		t.Fatalf("generation %d should have no keys", generation)
	}
	want := map[string]string{}
	for _, w := range many("adopted") {
		want[string(w.Key)] = string(w.Value)
	}
	wantChanges(t, b, 0, b.LastGroup(), want)
}

// The number of a generation has one byte. After all of them have been used, a new generation must not contain old
// keys.
func TestGenerationsWrapAround(t *testing.T) {
	longtest.Only(t, "opens a store many times")
	b := testStore(t, 1)
	for i := range 600 {
		key := fmt.Sprint("key ", i)
		require.NoError(t, b.Stage([]storage.Write{{Key: []byte(key), Value: []byte("v")}}, nil))
		var staged []string
		err := b.ScanStaged(nil, func(key, _ []byte) error { staged = append(staged, string(key)); return nil })
		if err != nil || !slices.Equal(staged, []string{key}) {
			t.Fatalf("round %d: staged is %q, %v", i, staged, err)
		}
		if i == 300 {
			mustSave(t, b, storage.Batch{Adopt: true})
			wantChanges(t, b, 0, b.LastGroup(), map[string]string{key: "v"})
		} else if err := b.DropStaged(); err != nil {
			t.Fatal(err)
		}
	}
}

// If the process crashes during the first call to Stage, it leaves keys without a note, which must be discarded.
func TestPartlyStagedKeysAreDiscarded(t *testing.T) {
	b := testStore(t, 1)
	overwrite(t, b, func(txn *badger.Txn) error {
		return txn.Set(appendStateKey(nil, b.meta.generation+1, []byte("half")), []byte("????v"))
	})
	b = compact(t, b)
	if note, err := b.Staged(); note != nil || err != nil {
		t.Fatalf("staged: %q, %v", note, err)
	}
	require.NoError(t, b.Stage([]storage.Write{{Key: []byte("whole"), Value: []byte("v")}}, nil))
	mustSave(t, b, storage.Batch{Adopt: true})
	wantChanges(t, b, 0, b.LastGroup(), map[string]string{"whole": "v"})
}

// A crash leaves the log of a flushed memory table behind if an iterator was using it.
func TestFlushedLogIsNotReplayed(t *testing.T) {
	b := testStore(t, 0)
	o := b.opts
	mustSave(t, b, workloadBatch(1))
	old, err := os.ReadFile(filepath.Join(o.Dir, "00001.mem"))
	must(t, err, b.Save(workloadBatch(2)), b.Close()) // deletes a key of group 1
	compactClosed(t, o)
	must(t, os.WriteFile(filepath.Join(o.Dir, "00001.mem"), old, 0o600))
	must(t, checkRestart(o, 2))
}

// The same must hold for a log that ends with the first part of the newest group.
func TestFlushedLogOfALargeGroupIsNotReplayed(t *testing.T) {
	b := testStore(t, 1)
	reader, err := b.db.NewIterator(engine.Selection{Version: engine.NewestVersion})
	must(t, err)
	var writes []storage.Write
	for i := range 2000 {
		writes = append(writes, storage.Write{Key: fmt.Append(nil, i), Value: make([]byte, 1000)})
	}
	mustSave(t, b, storage.Batch{Writes: append(writes, storage.Write{Key: []byte("k"), Delete: true})})
	path := filepath.Join(b.opts.Dir, "00001.mem")
	old, err := os.ReadFile(path)
	reader.Close()
	must(t, err, b.Close())
	compactClosed(t, b.opts)
	must(t, os.WriteFile(path, old, 0o600))
	b, err = Open(b.opts)
	require.NoError(t, err, "violation of durability: a deleted key is back")
	must(t, b.Close())
}

// Otherwise, a start removes a log that was not flushed, or replays one that was.
func TestOnlyStagingFollowsAnUndo(t *testing.T) {
	earlier, staged, attempt, undo, retry := versionOf(4, 0), lastVersion(4), versionOf(5, 0), versionOf(5, 1), versionOf(5, 2)
	versions := []uint64{earlier, staged, attempt, undo, retry, lastVersion(5)}
	for i, version := range versions {
		for _, higher := range versions[i+1:] {
			require.Equal(t, version == staged && higher == undo, mayBeCommittedAfter(version, higher), "violation of durability")
		}
	}
}

func TestStagingDoesNotRewriteEarlierKeys(t *testing.T) {
	longtest.Only(t, "stages 320 MiB")
	const stagingCount, keysPerStaging, valueBytes = 80, 4096, 1 << 10
	o := Options{Dir: t.TempDir(), Identity: goldenIdentity, FreeReserveBytes: 1}
	must(t, Create(o))
	b := mustOpen(t, o)
	stage := func(first, end int) {
		for staging := first; staging < end; staging++ {
			writes := make([]storage.Write, keysPerStaging)
			for i := range writes {
				writes[i] = storage.Write{Key: fmt.Appendf(nil, "%02d/%04d", staging, i), Value: make([]byte, valueBytes)}
			}
			must(t, b.Stage(writes, nil))
		}
	}
	stage(0, stagingCount/2)
	// Level 0 is compacted into the last level, and rewrites it, until that is large enough for another level above it.
	lastLevel := b.badger().Opts().MaxLevels - 1
	tables := poll.Until(t, "a level above the last one", func() ([]badger.TableInfo, bool) {
		tables := b.badger().Tables()
		return tables, slices.ContainsFunc(tables, func(table badger.TableInfo) bool { return table.Level == lastLevel-1 })
	})
	tables = slices.DeleteFunc(tables, func(table badger.TableInfo) bool { return table.Level != lastLevel })
	stage(stagingCount/2, stagingCount)
	require.Contains(t, b.db.TableIDs(), tables[len(tables)/2].ID)

	must(t, b.Save(storage.Batch{Adopt: true}), b.Close())
	b = mustOpen(t, o)
	keyCount := 0
	must(t, storage.ScanValues(b, nil, nil, func(_, _ []byte) error {
		keyCount++
		return nil
	}))
	require.Equal(t, stagingCount*keysPerStaging, keyCount)
}

func TestTableEndsDoNotPileUpAboveAKeptState(t *testing.T) {
	b := testStore(t, 1)
	pinned := b.Pin()
	var versions []uint64
	for range 3 {
		must(t, b.Save(storage.Batch{}), b.commitTableEndIfDue(engine.TableEndIntervalBytes))
		versions = append(versions, b.stagedState.tableEndVersion)
	}
	require.Len(t, slices.Compact(versions), 1)

	b.Unpin(pinned)
	must(t, b.Save(storage.Batch{}), b.commitTableEndIfDue(engine.TableEndIntervalBytes))
	require.Equal(t, b.stagingVersion(), b.stagedState.tableEndVersion)
}

func TestFailedCompactionLosesNothing(t *testing.T) {
	o := storeWithTwoLevels(t)
	b := mustOpen(t, o)
	defer b.Abandon()
	last := b.LastGroup()
	past, err := b.At(last)
	must(t, err, b.Stage([]storage.Write{{Key: []byte("staged")}}, nil))
	_, _, err = b.Get([]byte("cached"))
	next := slices.Max(b.db.TableIDs()) + 1
	must(t, err, os.WriteFile(table.NewFilename(next, o.Dir), nil, 0o600), b.badger().Flatten(1))

	visit := func(_, _ []byte) error { return nil }
	_, _, get := b.Get([]byte("large"))
	if _, _, err := b.Get([]byte("cached")); err == nil {
		t.Error("violation of durability: a cached key hides that a compaction has lost a table")
	}
	_, _, pastGet := past.Get([]byte("large"))
	_, _, pointer := b.pointerOf([]byte("any"))
	for name, err := range map[string]error{
		"Get": get, "Snapshot.Get": pastGet, "pointerOf": pointer,
		"Scan": storage.ScanValues(b, nil, nil, visit), "Snapshot.Scan": storage.ScanValues(past, nil, nil, visit), "ScanStaged": b.ScanStaged(nil, visit),
		"Changes": b.Changes(0, last, nil, func(storage.Write) error { return nil }), "Save": b.Save(storage.Batch{}),
	} {
		if err == nil {
			t.Errorf("violation of durability: %s succeeds after a compaction has lost a table", name)
		}
	}
	o = copyStore(t, o)
	for range 2 {
		must(t, checkRestart(o, last))
	}
}

// Badger keeps running after the Close of a failed store. If Open replaced its manifest, its next flush would be lost.
func TestOpenLeavesRunningDatabaseAlone(t *testing.T) {
	t.Parallel() // it waits for the lock
	o := storeWithTwoLevels(t)
	b := mustOpen(t, o)
	must(t, b.badger().Flatten(1), b.Save(workloadBatch(preparedGroupCount+1)))
	_ = b.fail(ErrStopped)
	must(t, b.Close())
	if _, err := Open(o); err == nil {
		t.Fatal("the directory is open twice")
	}
	b.Abandon()
	must(t, checkRestart(o, preparedGroupCount+1))
}
