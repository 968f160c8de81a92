package diskstore

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	badger "github.com/dgraph-io/badger/v4"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/verification/longtest"
)

// TestCrashesWithFlushedLogs crashes a store while iterators keep the logs of flushed memory tables. A start must
// neither remove a log that it needs, nor replay one that brings a key back.
func TestCrashesWithFlushedLogs(t *testing.T) {
	longtest.Slow(t)
	for _, seed := range Seeds(1, 5) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			r, b := rand.New(rand.NewPCG(seed, 4)), testStore(t, 0)
			o, m := b.opts, storeModel{firstGroup: 1, state: map[string]string{}}
			must(t, b.Close())
			compactClosed(t, o) // Flatten needs two levels
			for range 30 {
				var image diskImage
				image, m = runUntilCrash(t, r, o, m)
				must(t, os.RemoveAll(o.Dir))
				o.Dir = image.write(t)
			}
		})
	}
}

// runUntilCrash opens and checks a store, and runs a few operations. The start or the last one may be interrupted.
func runUntilCrash(t *testing.T, r *rand.Rand, o Options, m storeModel) (diskImage, storeModel) {
	var image diskImage
	o.stepHook = func() error { // before each transaction of an undo
		if r.IntN(4) > 0 {
			return nil
		}
		image = readDisk(t, o.Dir)
		return ErrStopped
	}
	b, err := Open(o)
	if errors.Is(err, ErrStopped) {
		return image, m
	}
	require.NoError(t, err, "violation of durability")
	defer b.release()
	defer b.Abandon()
	require.NoError(t, errors.Join(b.badger().Flatten(1), m.check(b)), "violation of durability")
	m.staged, err = stagedKeys(b) // some of an interrupted staging may be there
	must(t, err)
	var readers []*badger.Iterator
	interrupts := r.IntN(2) == 0
	b.opts.stepHook = func() error {
		if r.IntN(2) == 0 {
			readers = append(readers, b.badger().NewTransactionAt(engine.NewestVersion, false).NewIterator(badger.IteratorOptions{}))
		}
		if r.IntN(3) == 0 {
			endMemTable(b.badger())
		}
		if interrupts && r.IntN(4) == 0 {
			return ErrStopped
		}
		return nil
	}
	for n := 2 + r.IntN(2); n > 0 && err == nil; n-- {
		action, after := m.randomLargeOp(r, b)
		if err = action(); !errors.Is(err, ErrStopped) {
			must(t, err)
			m = after
		}
	}
	time.Sleep(3 * time.Millisecond) // most flushes end meanwhile
	must(t, b.badger().Flatten(1))
	image = readDisk(t, o.Dir)
	for _, reader := range readers {
		reader.Close()
	}
	return image, m
}

// endMemTable makes Badger begin a new memory table with the next transaction.
func endMemTable(db *badger.DB) {
	privateField[badger.Options](reflect.ValueOf(db).Elem().FieldByName("mt").Elem(), "opt").MemTableSize = 0
}

// randomLargeOp is like randomOp, but often stages, merges, or saves a group that needs several transactions.
func (m storeModel) randomLargeOp(r *rand.Rand, b *Store) (func() error, storeModel) {
	var batch storage.Batch
	switch n := r.IntN(8); {
	case n == 0 || b.nextCommitAttempt.undone && n < 6: // after an undo, Stage writes in a lower version
		m.stagedNote = fmt.Sprint("note ", r.Uint32())
		m.staged = maps.Collect(maps.All(m.staged))
		m.staged[m.stagedNote] = "v"
		note := []byte(m.stagedNote)
		return func() error { return b.Stage([]storage.Write{{Key: note, Value: []byte("v")}}, note) }, m
	case n < 3:
		return m.randomOp(r, b)
	case n == 3 && m.stagedNote != "":
		for _, key := range slices.Sorted(maps.Keys(m.staged)) {
			batch.Writes = append(batch.Writes, storage.Write{Key: []byte(key), Value: []byte(m.staged[key])})
		}
		m.staged, m.stagedNote = nil, ""
		return func() error { return b.Save(storage.Batch{Merge: true}) }, m.save(batch)
	}
	for _, i := range r.Perm(120) {
		w := storage.Write{Key: fmt.Append(nil, i, strings.Repeat("k", 2000)), Delete: r.IntN(2) == 0}
		if !w.Delete {
			w.Value = bytes.Repeat([]byte{byte(r.Uint32())}, 1000)
		}
		batch.Writes = append(batch.Writes, w)
	}
	batch.Hold = storage.HoldNone // lets compactions drop the deletions
	return func() error { return b.Save(batch) }, m.save(batch)
}
