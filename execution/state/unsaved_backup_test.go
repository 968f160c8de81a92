package state

import (
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/memstore"
)

// Rule Q11: a saved state and the unsaved writes give the entries and the checksum that the next save would.
func TestUnsavedWritesCompleteABackup(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store, want := memstore.New(memstore.Options{}), map[string]string{}
		s := New(store)
		write := func() {
			for range rapid.IntRange(0, 12).Draw(t, "writes") {
				key, value := rapid.StringMatching("[a-f]").Draw(t, "key"), rapid.StringMatching("[x-z]?").Draw(t, "value")
				stored := string(s.storageKey(epaxos.SpaceControl, key))
				if rapid.Bool().Draw(t, "deletes") {
					s.Delete(epaxos.SpaceControl, key)
					delete(want, stored)
				} else {
					s.Put(epaxos.SpaceControl, key, []byte(value))
					want[stored] = value
				}
			}
		}
		save := func() {
			batch := storage.Batch{Group: []byte{1}}
			for _, w := range s.TakeWrites() {
				batch.Writes = append(batch.Writes, storage.Write{Key: w.Key, Value: w.Value, Delete: w.Delete})
			}
			require.NoError(t, store.Save(batch))
			s.MarkSaved()
		}
		write()
		save()
		write()

		from := string(s.storageKey(epaxos.SpaceControl, rapid.StringMatching("[a-g]?").Draw(t, "from")))
		var got []string
		require.NoError(t, s.Unsaved().scanValues(store, []byte(from), func(key, value []byte) error {
			require.Equal(t, want[string(key)], string(value))
			got = append(got, string(key))
			return nil
		}))
		wantKeys := slices.DeleteFunc(slices.Sorted(maps.Keys(want)), func(key string) bool { return key < from })
		require.True(t, slices.Equal(wantKeys, got), "got %q, want %q", got, wantKeys)

		checksum, err := s.Unsaved().Checksum(store, store.Checksum())
		require.NoError(t, err)
		save()
		require.Equal(t, store.Checksum(), checksum)
	})
}
