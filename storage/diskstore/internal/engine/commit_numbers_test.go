package engine

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// In each case, the newest log remains, and all files fit their checksums. All commits have one version, as those of a
// transfer do.
func TestCommitsMissingInTheMiddleAreDamage(t *testing.T) {
	db := newDB(t)
	dir := db.opts.Dir
	read := func(name string) []byte {
		content, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		return content
	}
	// run commits twice, and returns the log after each commit.
	run := func(key string) (half, whole []byte) {
		must(t, db.Commit(1, []storage.Write{{Key: []byte(key + "1")}}))
		half = read("00001.mem")
		must(t, db.Commit(1, []storage.Write{{Key: []byte(key + "2")}}))
		whole = read("00001.mem")
		db = reopen(t, db)
		return half, whole
	}
	noTable := read(ManifestFileName)
	_, first := run("a")
	oneTable := read(ManifestFileName)
	halfOfSecond, second := run("b")
	twoTables := read(ManifestFileName)
	_, third := run("c")
	must(t, db.Close())

	for name, test := range map[string]struct {
		manifest  []byte
		logs      [][]byte
		isDamaged bool
	}{
		"all logs":                {noTable, [][]byte{first, second, third}, false},
		"a table and two logs":    {oneTable, [][]byte{second, third}, false},
		"a flushed log remains":   {twoTables, [][]byte{first, third}, false},
		"a log is missing":        {noTable, [][]byte{first, third}, true},
		"a log is cut":            {oneTable, [][]byte{halfOfSecond, third}, true},
		"a flush is missing":      {oneTable, [][]byte{third}, true},
		"all flushes are missing": {noTable, [][]byte{third}, true},
	} {
		t.Run(name, func(t *testing.T) {
			o := db.opts
			o.Dir = t.TempDir()
			must(t, os.CopyFS(o.Dir, os.DirFS(dir)), os.WriteFile(filepath.Join(o.Dir, ManifestFileName), test.manifest, 0o600))
			for i, log := range test.logs {
				must(t, os.WriteFile(filepath.Join(o.Dir, "0000"+string(rune('1'+i))+memtableSuffix), log, 0o600))
			}
			if !test.isDamaged {
				require.EqualValues(t, 6, mustOpen(t, o).lastCommit)
				return
			}
			for range 2 { // the first attempt must not remove the evidence
				_, err := Open(o)
				require.ErrorIs(t, err, storage.ErrDamaged)
			}
		})
	}
}
