package state

import (
	"fmt"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/storage"
)

// scanKeys returns at most limit keys of a range.
func scanKeys(t require.TestingT, s *State, from, to string, limit int) []string {
	return keysOfScan(t, s, Scan{Space: epaxos.SpaceState, From: from, To: to}, limit)
}

func keysOfScan(t require.TestingT, s *State, scan Scan, limit int) (keys []string) {
	_, err := s.Scan(scan, func(key string, _ []byte) bool {
		keys = append(keys, key)
		return len(keys) < limit
	})
	require.NoError(t, err)
	return keys
}

// TestScansAgreeWithAMap mixes scans, from which the index learns runs, with everything that can end a run.
func TestScansAgreeWithAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		const keys = 12
		name := func(i int) string { return fmt.Sprintf("%02d", i) }
		store, model := newFakeStore(), map[string]bool{}
		s := New(store)
		for i := range keys {
			s.Put(epaxos.SpaceState, name(i), nil)
			model[name(i)] = true
		}
		taken := s.TakeWrites()
		write := func(t *rapid.T) {
			first, put := rapid.IntRange(0, keys-1).Draw(t, "first"), rapid.Bool().Draw(t, "put")
			for i := range rapid.IntRange(1, keys-first).Draw(t, "count") {
				s.write(epaxos.SpaceState, name(first+i), nil, put)
				if put {
					model[name(first+i)] = true
				} else {
					delete(model, name(first+i))
				}
			}
		}
		scan := func(t *rapid.T) {
			bound := rapid.IntRange(0, keys)
			from, to := name(bound.Draw(t, "from")/2), name(keys-bound.Draw(t, "to")/2)
			limit := keys - rapid.IntRange(0, keys-1).Draw(t, "omitted")
			want := slices.DeleteFunc(slices.Sorted(maps.Keys(model)), func(k string) bool { return k < from || k >= to })
			scan := Scan{Space: epaxos.SpaceState, From: from, To: to, Reverse: rapid.Bool().Draw(t, "reverse")}
			if scan.Reverse {
				slices.Reverse(want)
			}
			if got := keysOfScan(t, s, scan, limit); !slices.Equal(got, want[:min(limit, len(want))]) {
				t.Fatalf("violation of integrity: got %q, want %d of %q", got, limit, want)
			}
		}
		t.Repeat(map[string]func(*rapid.T){
			"": scan, "write": write,
			"take": func(*rapid.T) { store.save(taken); taken = s.TakeWrites() },
			"save": func(*rapid.T) { store.save(taken) },
			"mark": func(*rapid.T) { store.save(taken); s.MarkSaved() },
			"undo": func(t *rapid.T) {
				before := maps.Clone(model)
				s.beginUndoLog()
				write(t)
				scan(t)
				s.rollBack()
				model = before
			},
		})
	})
}

func TestQueriesUseTheWritesInTheirFootprint(t *testing.T) {
	key := rapid.SampledFrom([]string{"", "a", "ab", "b", "\xff"})
	rapid.Check(t, func(t *rapid.T) {
		s := New(newFakeStore())
		for range rapid.IntRange(0, 12).Draw(t, "writes") {
			space := rapid.SampledFrom([]epaxos.Space{epaxos.SpaceState, epaxos.SpaceTombstones}).Draw(t, "space")
			s.write(space, key.Draw(t, "key"), nil, true)
		}
		f := make(epaxos.Footprint, rapid.IntRange(0, 3).Draw(t, "accesses"))
		for i := range f {
			f[i] = epaxos.Access{Key: key.Draw(t, "from"), End: key.Draw(t, "end"), Range: rapid.Bool().Draw(t, "range")}
		}
		unsaved, needed := s.Unsaved(), Unsaved{}
		for i, used := range unsaved.usedBy(f) {
			space, name := epaxos.Space(unsaved[i].key[0]), unsaved[i].key[1:]
			want := space == epaxos.SpaceTombstones && name == tombstoneFloorKey ||
				slices.ContainsFunc(f, func(a epaxos.Access) bool { return covers(&a, epaxos.SpaceState, name) })
			require.Equal(t, want, used, "key %q", unsaved[i].key)
			if want {
				needed = append(needed, unsaved[i])
			}
		}
		require.Equal(t, needed, unsaved.Narrow(f, 1<<20), "violation of integrity: a read gets other writes")
		require.Equal(t, len(needed) > 0, unsaved.Narrow(f, needed.Bytes()-1).SharesMemoryWith(unsaved))
	})
}

func TestScansSkipUnsavedDeletes(t *testing.T) {
	const keys = 4000
	store := newFakeStore()
	s := New(store)
	for i := range keys + 1 {
		s.Put(epaxos.SpaceState, fmt.Sprintf("%04d", i), nil)
	}
	store.save(s.TakeWrites())
	s.MarkSaved()
	for i := range keys {
		s.Delete(epaxos.SpaceState, fmt.Sprintf("%04d", i))
	}
	scanKeys(t, s, "", "", keys)
	before := s.Work()
	s.Delete(epaxos.SpaceState, "2000 and a half")
	require.Equal(t, []string{"4000"}, scanKeys(t, s, "", "", keys))
	require.Less(t, s.Work()-before, uint64(keys/8), "violation of boundedness: the scan reads the deleted keys again")
}

func TestReverseScansSkipUnsavedDeletes(t *testing.T) {
	const keys = 4000
	store := newFakeStore()
	s := New(store)
	for i := range keys + 1 {
		s.Put(epaxos.SpaceState, fmt.Sprintf("%04d", i), nil)
	}
	store.save(s.TakeWrites())
	s.MarkSaved()
	for i := range keys {
		s.Delete(epaxos.SpaceState, fmt.Sprintf("%04d", i+1))
	}
	reverse := Scan{Space: epaxos.SpaceState, Reverse: true}
	keysOfScan(t, s, reverse, keys)
	before := s.Work()
	require.Equal(t, []string{"0000"}, keysOfScan(t, s, reverse, keys))
	require.Less(t, s.Work()-before, uint64(keys/8), "violation of boundedness: the scan reads the deleted keys again")
}

// Each saved key that a scan passes can cost the store a run of its own deleted keys.
func TestScansSkipShortRunsOfUnsavedDeletes(t *testing.T) {
	const runs, runKeys = 10, 8
	store := &countingStore{Reader: newFakeStore()}
	s := New(store)
	for i := range runs * runKeys {
		s.Put(epaxos.SpaceState, fmt.Sprintf("%04d", i), nil)
	}
	store.Reader.(*fakeStore).save(s.TakeWrites())
	s.MarkSaved()
	for i := range runs * runKeys {
		if i%runKeys != 0 {
			s.Delete(epaxos.SpaceState, fmt.Sprintf("%04d", i))
		}
	}
	scanKeys(t, s, "", "", runs+1)
	store.visited = 0
	require.Len(t, scanKeys(t, s, "", "", runs+1), runs)
	require.Equal(t, 2*runs, store.visited)
}

// countingStore counts the keys that its scans visit.
type countingStore struct {
	storage.Reader
	visited int
}

func (s *countingStore) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	return s.Reader.Scan(scan, func(e storage.Entry) error {
		s.visited++
		return visit(e)
	})
}

// stoppingStore ends each scan at the key "m", as if it had passed too many deleted keys.
type stoppingStore struct{ storage.Reader }

func (stoppingStore) Scan(storage.Scan, storage.Visitor) (storage.ScanResult, error) {
	return storage.ScanResult{Rest: []byte{byte(epaxos.SpaceState), 'm'}}, nil
}

// Rule X14.
func TestStoppedScanHasTheUnsavedKeysBeforeItsRest(t *testing.T) {
	s := New(stoppingStore{newFakeStore()})
	for _, key := range []string{"a", "m", "z"} {
		s.Put(epaxos.SpaceState, key, nil)
	}
	for reverse, want := range map[bool][]string{false: {"a"}, true: {"z", "m"}} {
		var keys []string
		rest, err := s.Scan(Scan{Space: epaxos.SpaceState, Reverse: reverse, InParts: true}, func(key string, _ []byte) bool {
			keys = append(keys, key)
			return true
		})
		require.NoError(t, err)
		require.Equal(t, "m", rest)
		require.Equal(t, want, keys, "violation of integrity: the next part would miss a key")
	}
}
