package engine

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// We must sync the log that Badger is writing to, even after it has created a new one.
func TestNewestBadgerLogIsSynced(t *testing.T) {
	for db := newDB(t); db.wal.fileNumber < 4; {
		commitNewKeys(t, db)
		logs, err := listMemTableLogs(db.opts.Dir)
		must(t, err)
		require.Equal(t, logs[len(logs)-1], filepath.Base(db.wal.file.Name()))
	}
}

// A new descriptor would miss an error that the sync of a compaction has already reported.
func TestNewLogIsSyncedThroughAnEarlierDescriptor(t *testing.T) {
	dir, err := os.Open(t.TempDir())
	require.NoError(t, err)
	w := walSyncer{dir: dir}
	defer w.close()
	require.NoError(t, os.WriteFile(filepath.Join(dir.Name(), "00001"+memtableSuffix), nil, 0o600))
	require.NoError(t, w.sync())
	require.NoError(t, dir.Close()) // it stands for an error that only this descriptor reports
	require.NoError(t, os.WriteFile(filepath.Join(dir.Name(), "00002"+memtableSuffix), nil, 0o600))
	require.Error(t, w.sync(), "violation of durability: the name of a log may be lost")
}

func TestFindFlushedLogs(t *testing.T) {
	const earlier, staged, attempt, undo, retry = 1, 2, 3, 4, 5 // as in package diskstore
	mayFollow := func(version, higher uint64) bool { return version == staged && higher == undo }
	for name, test := range map[string]struct {
		logs    [][]uint64
		flushed uint64
		want    []int
	}{
		"no table":                    {[][]uint64{{earlier}}, 0, nil},
		"parts of a large group":      {[][]uint64{{earlier, attempt}, {attempt}}, attempt, []int{0}},
		"parts of a staged state":     {[][]uint64{{earlier, staged}, {staged}}, staged, []int{0}},
		"staged before a group":       {[][]uint64{{staged}, {}, {staged, attempt}}, attempt, []int{0, 2}},
		"staged after an undo":        {[][]uint64{{undo, staged}, {staged}}, attempt, nil},
		"staged after a flushed undo": {[][]uint64{{staged}, {staged, retry}}, undo, nil},
		"an attempt that is undone":   {[][]uint64{{staged}, {staged, attempt}, {attempt}}, undo, []int{1, 2}},
		"an undo before a retry":      {[][]uint64{{undo}, {staged}, {retry}}, retry, []int{0, 1}},
	} {
		require.Equal(t, test.want, findFlushedLogs(test.logs, test.flushed, mayFollow), "violation of durability: %s", name)
	}
}
