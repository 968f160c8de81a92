package engine

import (
	"bytes"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/dgraph-io/badger/v4/options"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"

	"github.com/epaxos/epaxos/storage"
)

// These tests show the defects of Badger that doc.go lists, without any of our code. If one fails after an upgrade,
// Badger has fixed the defect, and the workaround that its message names can go.

func TestBadgerLosesFailedCompaction(t *testing.T) {
	longtest.Only(t, "builds a program")
	out, err := exec.Command("go", "run", "./testdata/badgerbug").Output()
	must(t, err)
	for line := range strings.Lines(string(out)) {
		if !strings.HasSuffix(line, "compaction: <nil>, keys are lost: true\n") {
			t.Errorf("the program prints %q: if Badger has fixed the bug, see docs/internals/upstream.md", out)
		}
	}
	require.Equal(t, 2, bytes.Count(out, []byte("\n")))
}

func TestBadgerRevivesDeletedKeys(t *testing.T) {
	longtest.Only(t, "builds a program")
	t.Parallel()
	out, err := exec.Command("go", "run", "./testdata/badgermerge").Output()
	must(t, err)
	if string(out) != "before: Key not found, after: <nil>\n" {
		t.Errorf("the program prints %q: if Badger has fixed the bug, see docs/internals/upstream.md", out)
	}
}

// rawDB is Badger without compactions in the background.
type rawDB struct {
	*badger.DB
	t       *testing.T
	options badger.Options
}

func rawOptions(dir string) badger.Options {
	return badgerOptions(Options{Dir: dir, MemTableBytes: MemTableBytesMin}, nil)
}

func openRaw(t *testing.T, o badger.Options) rawDB {
	db, err := badger.OpenManaged(o)
	must(t, err)
	t.Cleanup(func() { _ = db.Close() })
	return rawDB{db, t, o}
}

// set writes a key in the next version. A nil value deletes it.
func (db rawDB) set(key string, value []byte) {
	txn := db.NewTransactionAt(NewestVersion, true)
	must(db.t, addWrite(txn, &storage.Write{Key: []byte(key), Value: value, Delete: value == nil}, &badger.Entry{}))
	must(db.t, txn.CommitAt(db.MaxVersion()+1, nil))
}

func (db rawDB) has(key string) bool {
	_, err := db.NewTransactionAt(NewestVersion, false).Get([]byte(key))
	if !errors.Is(err, badger.ErrKeyNotFound) {
		must(db.t, err)
	}
	return err == nil
}

func (db rawDB) path(name string) string { return filepath.Join(db.options.Dir, name) }

func (db rawDB) read(name string) []byte {
	content, err := os.ReadFile(db.path(name))
	must(db.t, err)
	return content
}

func (db rawDB) write(name string, content []byte) {
	must(db.t, os.WriteFile(db.path(name), content, 0o600))
}

// compact closes the database, and moves all data to the last level, without the versions that discard allows to drop.
func (db rawDB) compact(discard uint64) {
	must(db.t, db.Close())
	db = openRaw(db.t, db.options.WithCompactL0OnClose(true))
	db.SetDiscardTs(discard)
	must(db.t, db.Close())
}

// rawWithKey returns a database whose memory table has the key "k".
func rawWithKey(t *testing.T) rawDB {
	db := openRaw(t, rawOptions(t.TempDir()))
	db.set("k", []byte("the value"))
	return db
}

// A crash leaves such a log if an iterator was using its memory table.
func TestBadgerReplaysFlushedLogs(t *testing.T) {
	db := rawWithKey(t)
	log := db.read("00001.mem")
	db.set("k", nil)
	db.compact(NewestVersion)
	db.write("00001.mem", log)
	require.True(t, openRaw(t, db.options).has("k"), "delete removeFlushedLogs")
}

func TestBadgerIgnoresDamageInOlderLogs(t *testing.T) {
	db := rawWithKey(t)
	log := db.read("00001.mem")
	db = openRaw(t, rawOptions(t.TempDir()))
	db.set("later", []byte("value"))
	later := db.read("00001.mem")
	must(t, db.Close())
	db.write("00001.mem", bytes.Replace(log, []byte("the value"), []byte("THE VALUE"), 1))
	db.write("00002.mem", later)
	require.False(t, openRaw(t, db.options).has("k"), "delete verifyMemTableLogs")
}

func TestBadgerEndsATableAtADamagedBlock(t *testing.T) {
	db := rawWithKey(t)
	db.set("z", make([]byte, blockBytesMax)) // Badger checks the last block when it opens a table
	must(t, db.Close())
	db.write("000001.sst", bytes.Replace(db.read("000001.sst"), []byte("the value"), []byte("THE VALUE"), 1))
	db = openRaw(t, db.options.WithChecksumVerificationMode(options.OnBlockRead))
	require.False(t, db.has("k"), "see \"A damaged block ends its table\" in docs/internals/upstream.md")
}

func TestBadgerIgnoresADamagedManifest(t *testing.T) {
	db := rawWithKey(t)
	must(t, db.Close())
	manifest := db.read(ManifestFileName)
	db.write(ManifestFileName, manifest[:len(manifest)-1])
	require.False(t, openRaw(t, db.options).has("k"), "delete the check in readManifest")
}

func TestBadgerRefusesEmptyLogs(t *testing.T) {
	db := rawWithKey(t)
	must(t, db.Close())
	db.write("00001.mem", nil)
	_, err := badger.OpenManaged(db.options)
	require.Error(t, err, "delete renameEmptyLogs")
}

func TestBadgerExitsIfALogIsTooLarge(t *testing.T) {
	const dirEnv = "ENGINE_TEST_DIR"
	if dir := os.Getenv(dirEnv); dir != "" {
		openRaw(t, rawOptions(dir))
		return
	}
	db := openRaw(t, rawOptions(t.TempDir()).WithMemTableSize(4*MemTableBytesMin))
	for range 30 {
		db.set("k", make([]byte, 100_000))
	}
	log := db.read("00001.mem")
	must(t, db.Close())
	db.write("00001.mem", log)
	process := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
	process.Env = append(os.Environ(), dirEnv+"="+db.options.Dir)
	output, _ := process.CombinedOutput()
	require.Contains(t, string(output), "Arena too small", "delete requiredMemTableBytes")
}

func TestBadgerDeletesTablesInTheCloseOfAnIterator(t *testing.T) {
	guarded, inputs := dbWithTwoLevels(t)
	must(t, guarded.Close())
	db := openRaw(t, rawOptions(guarded.opts.Dir))
	it := db.NewTransactionAt(NewestVersion, false).NewIterator(badger.IteratorOptions{})
	must(t, db.Flatten(1))
	require.FileExists(t, inputs[0])
	it.Close()
	require.NoFileExists(t, inputs[0], "delete compactionCounter")
}

func TestBadgerKeepsGarbageInTheLastLevel(t *testing.T) {
	db := rawWithKey(t)
	db.set("k", nil)
	db.compact(0)
	db = openRaw(t, db.options)
	db.SetDiscardTs(NewestVersion)
	must(t, db.Flatten(1))
	require.NotEmpty(t, db.Tables(), "delete SpanningDeletions, and see whether fillers are still needed")
}
