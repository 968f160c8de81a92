package diskstore

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"testing"

	"github.com/dgraph-io/badger/v4/options"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// preparedGroupCount is the number of groups that storeWithTwoLevels saves.
const preparedGroupCount = 2

// workloadBatch returns the batch of a group. A dozen of them fill a memory table and segments of both logs, and start
// the collection of values.
func workloadBatch(number uint64) storage.Batch {
	fill := bytes.Repeat([]byte{byte(number)}, 700<<10)
	b := storage.Batch{Group: fill[:100<<10], Writes: []storage.Write{
		{Key: []byte("large"), Value: fill},
		{Key: fmt.Append(nil, "kept", number), Value: fill[:largeValueBytesMin]},
		{Key: fmt.Append(nil, number-1), Delete: true},
	}}
	for i := range uint64(60) {
		b.Writes = append(b.Writes, storage.Write{Key: fmt.Append(nil, number+i), Value: fill[:largeValueBytesMin-1]})
	}
	if number > preparedGroupCount {
		b.DropGroups = 1
	}
	return b
}

// compactClosed moves all tables of a closed store to the last level, and drops old versions and deletions.
func compactClosed(t *testing.T, o Options) {
	t.Helper()
	db, err := badger.OpenManaged(badger.DefaultOptions(o.Dir).WithLogger(nil).WithCompactL0OnClose(true).
		WithMemTableSize(o.MemTableBytes).WithValueThreshold(100_000).WithValueLogFileSize(o.MemTableBytes).
		WithCompression(options.None).WithBlockCacheSize(0))
	must(t, err)
	db.SetDiscardTs(engine.NewestVersion)
	must(t, db.Close())
}

// storeWithTwoLevels returns a closed store with tables in two levels, which Flatten merges in one compaction.
func storeWithTwoLevels(t *testing.T) Options {
	t.Helper()
	b := testStore(t, 0)
	must(t, b.Save(workloadBatch(1)), b.Close())
	compactClosed(t, b.opts)
	b = mustOpen(t, b.opts)
	must(t, b.Save(workloadBatch(2)), b.Close())
	return b.opts
}

// copyStore copies a directory that does not change meanwhile.
func copyStore(t *testing.T, o Options) Options {
	t.Helper()
	from := os.DirFS(o.Dir)
	o.Dir = filepath.Join(t.TempDir(), "data")
	must(t, os.CopyFS(o.Dir, from))
	return o
}

var errWrongData = errors.New("wrong data without an error")

// checkWorkload reads the state, and compares it with the batches up to the newest group.
func checkWorkload(b *Store) error {
	want := map[string][]byte{}
	for number := range b.LastGroup() {
		for _, w := range workloadBatch(number + 1).Writes {
			want[string(w.Key)] = w.Value
			if w.Delete {
				delete(want, string(w.Key))
			}
		}
	}
	err := storage.ScanValues(b, nil, nil, func(key, value []byte) error {
		got, _, err := b.Get(key)
		if err == nil && !(bytes.Equal(got, value) && bytes.Equal(got, want[string(key)])) {
			return fmt.Errorf("%w: key %s", errWrongData, key)
		}
		delete(want, string(key))
		return err
	})
	if err == nil && len(want) > 0 {
		return fmt.Errorf("%w: %d keys are missing", errWrongData, len(want))
	}
	return err
}

// checkRestart checks that a store opens with all acknowledged groups and at most one more, and can save again.
func checkRestart(o Options, acknowledged uint64) error {
	b, err := Open(o)
	if err != nil {
		return err
	}
	err = b.Groups(func(number uint64, group []byte) error {
		if !bytes.Equal(group, workloadBatch(number).Group) {
			return fmt.Errorf("%w: group %d", errWrongData, number)
		}
		return nil
	})
	last := b.LastGroup()
	if last < acknowledged || last > acknowledged+1 {
		err = fmt.Errorf("group %d was acknowledged, but the log ends at %d", acknowledged, last)
	}
	return errors.Join(err, checkWorkload(b), b.Save(workloadBatch(last+1)), b.Close())
}
