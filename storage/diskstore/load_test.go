package diskstore

import (
	"bytes"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// loadedWrites fill several tables, and have some large values and long keys.
func loadedWrites() (writes []storage.Write) {
	for i := range 20_000 {
		w := storage.Write{Key: fmt.Appendf(nil, "%06d", i), Value: bytes.Repeat([]byte{byte(i)}, i%1000)}
		if i%1000 == 1 {
			w.Key = append(w.Key, make([]byte, paddedKeyBytesMin)...)
		} else if i%1000 == 2 {
			w.Value = make([]byte, largeValueBytesMin)
		}
		writes = append(writes, w)
	}
	return writes
}

func addToLoad(t *testing.T, s *Store, writes []storage.Write) storage.Loader {
	loader, err := s.Load()
	must(t, err)
	for part := range slices.Chunk(writes, 700) {
		must(t, loader.Add(part))
	}
	return loader
}

func requireState(t *testing.T, s *Store, writes []storage.Write) {
	t.Helper()
	want := memstore.New(memstore.Options{})
	must(t, want.Save(storage.Batch{Writes: writes}))
	require.Equal(t, want.Checksum(), s.Checksum())
	require.Equal(t, want.StateBytes(), s.StateBytes())
	for _, w := range writes {
		value, found, err := s.Get(w.Key)
		if err != nil || !found || !bytes.Equal(value, w.Value) {
			t.Fatalf("key %q: %d bytes, %v, %v", w.Key, len(value), found, err)
		}
	}
	_, done, err := s.Scrub(storage.ScrubPosition{}, 1<<30)
	require.True(t, done, err)
}

func TestLoadedStateIsLikeASavedOne(t *testing.T) {
	s, writes := testStore(t, 0), loadedWrites()
	must(t, addToLoad(t, s, writes).Finish())
	require.Greater(t, len(s.db.TableIDs()), 2)
	crashed := mustOpen(t, copyStore(t, s.opts))
	requireState(t, crashed, writes)
	again, err := crashed.Load()
	must(t, err)
	require.Nil(t, again, "a store with a state must only be saved to")

	writes[7].Value = []byte("changed")
	mustSave(t, s, storage.Batch{Writes: []storage.Write{writes[7], {Key: writes[0].Key, Delete: true}}})
	requireState(t, s, writes[1:])
	must(t, s.Close())
	requireState(t, mustOpen(t, s.opts), writes[1:])
}

func TestInterruptedLoadCanBeRepeated(t *testing.T) {
	s, writes := testStore(t, 0), loadedWrites()
	loader := addToLoad(t, s, writes)
	require.ErrorContains(t, loader.Add(writes[:1]), "do not ascend")
	must(t, s.Close())
	must(t, os.MkdirAll(filepath.Join(s.opts.Dir, "load"), 0o700)) // as a crash leaves it
	writeTestFile(t, filepath.Join(s.opts.Dir, "load", "000000.sst"), []byte("a part"))

	s = mustOpen(t, s.opts)
	requireState(t, s, nil)
	must(t, addToLoad(t, s, writes).Finish())
	requireState(t, s, writes)
	require.NoDirExists(t, filepath.Join(s.opts.Dir, "load"))
}
