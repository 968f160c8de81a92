package engine

import (
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"testing/synctest"

	"github.com/dgraph-io/badger/v4/pb"
	"github.com/dgraph-io/badger/v4/table"
	"github.com/stretchr/testify/require"
)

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
	g = newCompactionGuard(dir, newBadgerLogger(slog.New(slog.DiscardHandler)), nil)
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

func TestInputsOfAnUnlistedCompactionAreNoticed(t *testing.T) {
	for id, want := range map[uint64]bool{3: true, 4: false, 6: false} {
		dir := t.TempDir()
		must(t, writeManifest(dir, make([]byte, manifestHeaderBytes), []manifestRecord{manifestChanges(4, 5)}))
		must(t, os.WriteFile(table.NewFilename(id, dir), nil, 0o600))
		require.Equal(t, want, hasInputsOfUnlistedCompaction(dir), "table %d", id)
	}
}

// Badger deletes the inputs while it opens, and the process may end before it has read the keys.
func TestKeysStayUnverifiedUntilAStartHasReadThem(t *testing.T) {
	db := newDB(t)
	commitNewKeys(t, db)
	must(t, db.Close())
	dir := db.opts.Dir
	header, records, err := readManifestRecords(filepath.Join(dir, ManifestFileName))
	must(t, err)
	must(t, writeManifest(dir, header, records)) // as a single record, like a replacement
	must(t, os.WriteFile(table.NewFilename(0, dir), nil, 0o600))
	o := db.opts
	o.IsNew = false
	db = mustOpen(t, o)
	require.NoFileExists(t, table.NewFilename(0, dir))
	db = reopen(t, db)
	require.True(t, db.MayHaveLostKeys(), "violation of integrity: the second start trusts the tables")
	must(t, db.NoteKeysVerified())
	require.False(t, reopen(t, db).MayHaveLostKeys())
}
