package diskstore

import (
	"errors"
	"log/slog"
	"os"
	"os/exec"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/verification/longtest"
)

func TestBadgerLosesFailedCompaction(t *testing.T) {
	longtest.Only(t, "builds a program")
	out, err := exec.Command("go", "run", "./testdata/badgerbug").Output()
	must(t, err)
	if string(out) != "compaction: <nil>, get: Key not found\n" {
		t.Errorf("the program prints %q: if Badger has fixed the bug, delete compaction_guard.go", out)
	}
}

func TestFailedCompactionLosesNothing(t *testing.T) {
	o := storeWithTwoLevels(t)
	b := mustOpen(t, o)
	defer b.Abandon()
	last := b.LastGroup()
	past, err := b.At(last)
	must(t, err, b.Stage([]storage.Write{{Key: []byte("staged")}}, nil))
	_, _, err = b.Get([]byte("cached"))
	next := slices.Max((&scrubber{store: b}).tableIDs()) + 1
	must(t, err, os.WriteFile(table.NewFilename(next, o.Dir), nil, 0o600), b.db.Flatten(1))

	visit := func(_, _ []byte) error { return nil }
	_, _, get := b.Get([]byte("large"))
	if _, _, err := b.Get([]byte("cached")); err == nil {
		t.Error("violation of durability: a cached key hides that a compaction has lost a table")
	}
	_, _, pastGet := past.Get([]byte("large"))
	_, _, pointer := b.pointerOf([]byte("any"))
	for name, err := range map[string]error{
		"Get": get, "Snapshot.Get": pastGet, "pointerOf": pointer,
		"Scan": b.Scan(nil, nil, visit), "Snapshot.Scan": past.Scan(nil, nil, visit), "ScanStaged": b.ScanStaged(nil, visit),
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

// manifestChanges returns a record that creates the tables with positive IDs, and deletes those with negative ones.
func manifestChanges(ids ...int) (r manifestRecord) {
	for _, id := range ids {
		if id > 0 {
			r = append(r, &pb.ManifestChange{Id: uint64(id)})
		} else {
			r = append(r, &pb.ManifestChange{Id: uint64(-id), Op: pb.ManifestChange_DELETE})
		}
	}
	return r
}

// testGuard returns a guard for tables 1 and 2, and a function that appends to the manifest or replaces it.
func testGuard(t *testing.T) (g *compactionGuard, commit func(r manifestRecord, replace bool)) {
	dir := t.TempDir()
	g = newCompactionGuard(dir, newBadgerLogger(slog.New(slog.DiscardHandler)))
	commit = func(r manifestRecord, replace bool) {
		if replace {
			must(t, writeManifest(dir, make([]byte, manifestHeaderBytes), []manifestRecord{r}))
			return
		}
		record, err := r.encode()
		must(t, err)
		file, err := os.OpenFile(g.manifestPath, os.O_WRONLY|os.O_APPEND, 0)
		must(t, err)
		defer file.Close()
		for part := range slices.Chunk(record, 5) {
			must(t, g.checkNoTableLost()) // a reader may see a part of the record
			_, err = file.Write(part)
			must(t, err)
		}
	}
	commit(manifestChanges(1, 2), true)
	return g, commit
}

// A read must fail as soon as the manifest shows the loss, before Badger reports the end of the compaction. Flushes
// must not make up for the missing table.
func TestGuardReadsTheManifest(t *testing.T) {
	for name, test := range map[string]struct {
		record        manifestRecord
		replace, lost bool
	}{
		"complete":           {manifestChanges(4, 5, -1, -2), false, false},
		"one lost":           {manifestChanges(5, -1, -2), false, true},
		"all lost":           {manifestChanges(-1, -2), false, true},
		"replaced, complete": {manifestChanges(3, 4, 5), true, false},
		"replaced, one lost": {manifestChanges(3, 5), true, true},
	} {
		g, commit := testGuard(t)
		for _, keys := range []uint64{7, 0, 1} {
			g.admit(0, keys)
		}
		commit(manifestChanges(3), false)
		commit(test.record, test.replace)
		if err := g.checkNoTableLost(); (err != nil) != test.lost {
			t.Errorf("%s: check returns %v", name, err)
		}
	}
}

func TestGuardAdmitsOneCompaction(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, commit := testGuard(t)
		g.admit(0, 1)
		go g.admit(1, 1)
		for compactor, r := range []manifestRecord{manifestChanges(3, -1), manifestChanges(4, -2)} {
			synctest.Wait()
			if c := g.running; c.compactorID != compactor || c.tablesBuilt != 1 {
				t.Fatalf("compactor %d has built %d tables, want compactor %d with 1", c.compactorID, c.tablesBuilt, compactor)
			}
			commit(r, false)
			g.finish(compactor)
		}
		must(t, g.checkNoTableLost())
	})
}

// Badger keeps running after the Close of a failed store. If Open replaced its manifest, its next flush would be lost.
func TestOpenLeavesRunningDatabaseAlone(t *testing.T) {
	o := storeWithTwoLevels(t)
	b := mustOpen(t, o)
	must(t, b.db.Flatten(1), b.Save(workloadBatch(preparedGroupCount+1)))
	_ = b.fail(ErrStopped)
	must(t, b.Close())
	if _, err := Open(o); err == nil {
		t.Fatal("the directory is open twice")
	}
	b.Abandon()
	must(t, checkRestart(o, preparedGroupCount+1))
}

func TestOutdatedBaseLevelIsNoFailure(t *testing.T) {
	log := newBadgerLogger(slog.New(slog.DiscardHandler))
	log.Warningf("While running doCompact: %v", errors.New("there is a non-empty level 4 above base level 5"))
	must(t, log.err())
}
