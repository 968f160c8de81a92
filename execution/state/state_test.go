package state

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

type fakeStore struct {
	values    map[string]string
	readCount int
	err       error // if set, reads fail with this error
}

func newFakeStore() *fakeStore { return &fakeStore{values: make(map[string]string)} }

func (m *fakeStore) Get(key []byte) ([]byte, bool, error) {
	m.readCount++
	value, found := m.values[string(key)]
	return []byte(value), found, m.err
}

func (m *fakeStore) Head(key []byte) ([]byte, int, bool, error) {
	value, found, err := m.Get(key)
	return value, len(value), found, err
}

func (m *fakeStore) Scan(scan storage.Scan, visit storage.Visitor) (result storage.ScanResult, err error) {
	if m.err != nil {
		return result, m.err
	}
	var keys []string
	for key := range m.values {
		if key >= string(scan.From) && key < string(scan.To) {
			keys = append(keys, key)
		}
	}
	slices.Sort(keys)
	if scan.Reverse {
		slices.Reverse(keys)
	}
	for _, key := range keys {
		k, v := []byte(key), []byte(m.values[key])
		if err := visit(storage.Entry{Key: k, Head: v, Size: len(v)}); err != nil {
			return result, err
		}
		clear(k) // the slices are only valid during the call
		clear(v)
	}
	return result, nil
}

func (m *fakeStore) save(writes []Write) {
	for _, w := range writes {
		if w.Delete {
			delete(m.values, string(w.Key))
		} else {
			m.values[string(w.Key)] = string(w.Value)
		}
	}
}

// scriptMachine is a state machine with payloads like "get k", "put k v", "delete k", "merge k v" and "scan from to",
// one per line.
type scriptMachine struct{}

// Merge adds bytes to a set of bytes, unless the value is "fixed".
func (scriptMachine) Merge(value []byte, _ bool, operand []byte) ([]byte, bool, error) {
	switch {
	case string(value) == "broken":
		return nil, false, errors.New("injected failure")
	case string(value) == "fixed":
		return nil, false, nil
	}
	set := append(slices.Clone(value), operand...)
	slices.Sort(set)
	return set, true, nil
}

func (scriptMachine) Footprint([]byte) (epaxos.Footprint, error) { return nil, nil }

func (scriptMachine) Apply(view execution.View, payload []byte) ([]byte, error) {
	var answers []string
	for line := range strings.Lines(string(payload)) {
		words := strings.Fields(line)
		switch words[0] {
		case "get":
			value, found := view.Get(words[1])
			answers = append(answers, fmt.Sprintf("%s %t", value, found))
		case "put":
			view.Put(words[1], []byte(words[2]))
		case "delete":
			view.Delete(words[1])
		case "merge":
			answers = append(answers, fmt.Sprint(view.Merge(words[1], []byte(words[2]))))
		case "scan":
			view.Scan(words[1], strings.Join(words[2:], ""), func(key string, value []byte) bool {
				answers = append(answers, fmt.Sprintf("%s=%s", key, value))
				return key != "stop"
			})
		case "fail":
			return nil, errors.New("injected failure")
		}
	}
	return []byte(strings.Join(answers, ",")), nil
}

func scriptCommand(footprint epaxos.Footprint, lines ...string) *epaxos.Command {
	cmd := &epaxos.Command{Footprint: footprint}
	for _, line := range lines {
		cmd.Requests = append(cmd.Requests, epaxos.Request{Payload: []byte(line)})
	}
	return cmd
}

func accesses(mode epaxos.Mode, keys ...string) (f epaxos.Footprint) {
	for _, key := range keys {
		f = append(f, epaxos.Access{Mode: mode, Key: key})
	}
	return f
}

func mustApply(t *testing.T, s *State, cmd *epaxos.Command) []string {
	t.Helper()
	var texts []string
	for _, request := range cmd.Requests {
		result, err := s.Run(NewMachine(scriptMachine{}), cmd.Footprint, request.Payload)
		require.NoError(t, err)
		texts = append(texts, string(result))
	}
	return texts
}

// Requests must see the effects of earlier requests before they are saved, whether these belong to the same command or
// not.
func TestRequestsSeeEachOther(t *testing.T) {
	store := newFakeStore()
	store.values["\x00a"] = "old"
	s := New(store)
	f := accesses(epaxos.Write, "a", "b")
	got := mustApply(t, s, scriptCommand(f, "get a\nput a 1", "get a\ndelete a\nget a", "put b 2"))
	if want := []string{"old true", "1 true, false", ""}; fmt.Sprint(got) != fmt.Sprint(want) {
		t.Errorf("got %q, want %q", got, want)
	}
	if got := mustApply(t, s, scriptCommand(f, "get b")); got[0] != "2 true" {
		t.Errorf("got %q", got)
	}
}

// For deleted keys, a query must return the same tombstones as the state itself, regardless of whether they have been
// saved.
func TestQueryReturnsTombstones(t *testing.T) {
	saved := newFakeStore()
	s := New(saved)
	get := func(want string) {
		t.Helper()
		got, err := Query(saved, s.Unsaved(), NewMachine(scriptMachine{}), accesses(epaxos.Read, "k"), wire.Format, []byte("get k"))
		if err != nil || string(got) != want {
			t.Errorf("got %s, %v, want %s", got, err, want)
		}
	}
	require.NoError(t, s.deleteWithTombstone("k", []byte("1")))
	get("1 true")
	require.NoError(t, s.RaiseTombstoneFloor([]byte("2")))
	get("2 true")
	saved.save(s.TakeWrites())
	s.MarkSaved()
	get("2 true")
}

// An access outside of the footprint must fail the request and must not have an effect.
func TestFootprintIsEnforced(t *testing.T) {
	const write, read = epaxos.Write, epaxos.Read
	many := accesses(write, "k")
	for i := range 100 { // enough for a binary search
		many = append(many, epaxos.Access{Mode: read, Key: fmt.Sprintf("many-%d", i)})
	}
	ranged := append(many[:len(many):len(many)], epaxos.Access{Mode: write, Range: true, Key: "r", End: "s"})
	tests := []struct {
		name      string
		footprint epaxos.Footprint
		script    string
		allowed   bool
	}{
		{"read what is read", accesses(read, "k"), "get k", true},
		{"write what is read", accesses(read, "k"), "put k 1", false},
		{"delete what is read", accesses(read, "k"), "delete k", false},
		{"read what is written", accesses(write, "k"), "get k", true},
		{"write what is added to", accesses(epaxos.Add, "k"), "put k 1", false},
		{"read what is added to", accesses(epaxos.Add, "k"), "get k", false},
		{"add to what is added to", accesses(epaxos.Add, "k"), "merge k x", true},
		{"add to what is written", accesses(write, "k"), "merge k x", true},
		{"add to what is read", accesses(read, "k"), "merge k x", false},
		{"add to a range", epaxos.Footprint{{Mode: epaxos.Add, Range: true, Key: "a", End: "l"}}, "merge k x", true},
		{"scan a range", epaxos.Footprint{{Mode: read, Range: true, Key: "a", End: "l"}}, "scan a l", true},
		{"scan what is written", epaxos.Footprint{{Mode: write, Range: true, Key: "a", End: "l"}}, "scan b c", true},
		{"scan what is added to", epaxos.Footprint{{Mode: epaxos.Add, Range: true, Key: "a", End: "l"}}, "scan b c", false},
		{"scan below a range", epaxos.Footprint{{Mode: read, Range: true, Key: "b", End: "l"}}, "scan a l", false},
		{"scan beyond a range", epaxos.Footprint{{Mode: read, Range: true, Key: "a", End: "l"}}, "scan a m", false},
		{"scan without bound", epaxos.Footprint{{Mode: read, Range: true, Key: "a", End: "l"}}, "scan a", false},
		{"scan a range without bound", epaxos.Footprint{{Mode: read, Range: true, Key: "a"}}, "scan a", true},
		{"scan points", accesses(write, "a", "b"), "scan a b", false},
		{"scan another space", epaxos.Footprint{{Mode: read, Space: epaxos.SpaceSession, Range: true}}, "scan a", false},
		{"scan everything", epaxos.Footprint{{Mode: epaxos.Everything}}, "scan a", true},
		{"read elsewhere", accesses(write, "k"), "get l", false},
		{"another space", epaxos.Footprint{{Mode: write, Space: epaxos.SpaceSession, Key: "k"}}, "get k", false},
		{"inside a range", epaxos.Footprint{{Mode: write, Range: true, Key: "a", End: "l"}}, "put k 1", true},
		{"at the end of a range", epaxos.Footprint{{Mode: write, Range: true, Key: "a", End: "k"}}, "put k 1", false},
		{"range without bound", epaxos.Footprint{{Mode: write, Range: true, Key: "a"}}, "put k 1", true},
		{"everything", epaxos.Footprint{{Mode: epaxos.Everything}}, "put k 1", true},
		{"write of many", many, "put k 1", true},
		{"read of many", many, "get many-17", true},
		{"write of what many read", many, "put many-17 1", false},
		{"outside of many", many, "get l", false},
		{"range of many", ranged, "put r1 1", true},
		{"outside the range of many", ranged, "put s 1", false},
		{"nothing", nil, "get k", false},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			s := New(newFakeStore())
			_, err := s.Run(NewMachine(scriptMachine{}), test.footprint, []byte(test.script))
			if test.allowed != (err == nil) || err != nil && !errors.Is(err, Failed) {
				t.Fatalf("error %v, allowed %t", err, test.allowed)
			}
			if err != nil && s.PendingBytes() != 0 {
				t.Errorf("%d bytes written by a forbidden access", s.PendingBytes())
			}
		})
	}
}

// If an error stops the replica, it must include the request that was being executed.
func TestApplyReturnsErrors(t *testing.T) {
	broken := errors.New("broken disk")
	store := newFakeStore()
	store.err = broken
	command := scriptCommand(accesses(epaxos.Write, "k"), "", "get k")
	_, err := New(store).Execute(NewMachine(scriptMachine{}), &graph.Vertex{Command: command})
	if !errors.Is(err, broken) || !strings.Contains(err.Error(), "request 2 of 2") {
		t.Errorf("got %v", err)
	}
	_, err = New(store).Run(NewMachine(scriptMachine{}), accesses(epaxos.Read, "k"), []byte("get k"))
	if !errors.Is(err, broken) {
		t.Errorf("got %v", err)
	}
	if _, err := New(newFakeStore()).Run(NewMachine(scriptMachine{}), nil, []byte("fail")); err == nil {
		t.Error("the machine's own fault got lost")
	}
}

// A view cannot be used after Apply has returned.
func TestViewAfterApply(t *testing.T) {
	s := New(newFakeStore())
	mustApply(t, s, scriptCommand(accesses(epaxos.Write, "k"), "put k 1"))
	if _, found := s.view.Get("k"); found {
		t.Error("a view answers after Apply returned")
	}
	s.view.Put("k", nil)
	if got, _, _ := s.Get(epaxos.SpaceState, "k"); string(got) != "1" {
		t.Errorf("a view wrote after Apply returned: %q", got)
	}
}

// TakeWrites must return the last write of each key in sorted order. The writes must be visible to reads until they are
// saved.
func TestTakeWrites(t *testing.T) {
	store := newFakeStore()
	s := New(store)
	s.LimitCache(0)
	s.Put(epaxos.SpaceSession, "a", []byte("session"))
	mustApply(t, s, scriptCommand(accesses(epaxos.Write, "a", "b"), "put b long-value", "put a 1", "put a 2", "delete b"))
	store.readCount = 0 // ignore the reads of tombstones
	if got, want := s.PendingBytes(), len("\x01asession")+len("\x00a2")+len("\x00b"); got != want {
		t.Errorf("%d bytes pending, want %d", got, want)
	}
	writes := s.TakeWrites()
	if got, want := formatWrites(writes), `put "\x00a" "2", delete "\x00b", put "\x01a" "session"`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	if s.PendingBytes() != 0 {
		t.Errorf("%d bytes pending after Take", s.PendingBytes())
	}
	if got, _, _ := s.Get(epaxos.SpaceState, "a"); string(got) != "2" || store.readCount != 0 {
		t.Errorf("%q with %d reads: what was taken must stay readable", got, store.readCount)
	}
	s.Put(epaxos.SpaceState, "a", []byte("3"))
	store.save(writes)
	s.MarkSaved()
	if got, _, _ := s.Get(epaxos.SpaceState, "a"); string(got) != "3" {
		t.Errorf("a write after Take got lost: %q", got)
	}
	if got, _, _ := s.Get(epaxos.SpaceSession, "a"); string(got) != "session" || store.readCount != 1 {
		t.Errorf("%q with %d reads: saved and not cached, so it comes from the store", got, store.readCount)
	}
	if got, want := formatWrites(s.TakeWrites()), `put "\x00a" "3"`; got != want {
		t.Errorf("second take: got %s, want %s", got, want)
	}
}

func formatWrites(writes []Write) string {
	var texts []string
	for _, w := range writes {
		if w.Delete {
			texts = append(texts, fmt.Sprintf("delete %q", w.Key))
		} else {
			texts = append(texts, fmt.Sprintf("put %q %q", w.Key, w.Value))
		}
	}
	return strings.Join(texts, ", ")
}

// When a key is read again, the cache must be used, even if the key does not exist, until newer keys have replaced it.
func TestCacheEvictsLeastRecentlyUsed(t *testing.T) {
	store := newFakeStore()
	s := New(store)
	s.LimitCache(4 * (cacheEntryBytes + 4))
	get := func(key string) {
		_, _, err := s.Get(epaxos.SpaceState, key)
		require.NoError(t, err)
	}
	for _, key := range []string{"a", "b", "c", "a", "d", "a", "e", "a"} {
		get(key)
	}
	if store.readCount != 5 {
		t.Errorf("%d reads, want 5: a was in use all the time", store.readCount)
	}
	get("b")
	if store.readCount != 6 {
		t.Error("b was the least recently used and is still there")
	}
	if len(s.entries) > 4 {
		t.Errorf("%d cells cached", len(s.entries))
	}
}

// State must behave like a map with any cache size, even if it is saved and restarted in between.
func TestStateAgreesWithAMap(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		store, model := newFakeStore(), make(map[string]string)
		s := New(store)
		limit := rapid.IntRange(0, 1000).Draw(t, "cache")
		s.LimitCache(limit)
		var taken []Write
		for range rapid.IntRange(1, 60).Draw(t, "steps") {
			key := rapid.SampledFrom([]string{"a", "b", "c", "d", "e"}).Draw(t, "key")
			switch rapid.IntRange(0, 5).Draw(t, "act") {
			case 0, 1:
				value := rapid.StringN(0, 40, -1).Draw(t, "value")
				s.Put(epaxos.SpaceState, key, []byte(value))
				model[key] = value
			case 2:
				s.Delete(epaxos.SpaceState, key)
				delete(model, key)
			case 3:
				store.save(taken)
				taken = s.TakeWrites()
			case 4:
				store.save(taken)
				taken = nil
				s.MarkSaved()
			case 5:
				value, found, _ := s.Get(epaxos.SpaceState, key)
				if want, there := model[key]; found != there || string(value) != want {
					t.Fatalf("%s = %q %t, want %q %t", key, value, found, want, there)
				}
			}
		}
		checkCacheEntries(t, s)
	})
}

// checkCacheEntries checks the invariant of cacheEntry, and the sizes.
func checkCacheEntries(t *rapid.T, s *State) {
	clean, pending, known := 0, 0, len(s.dirty)
	for c := s.lru.older; c != &s.lru; c = c.older {
		clean += c.size()
		known++
		if c.dirty || c.isBeingSaved || s.entries[c.key] != c {
			t.Fatalf("cell %q is cached and pending", c.key)
		}
	}
	for _, c := range s.dirty {
		pending += len(c.key) + len(c.value)
	}
	for _, c := range s.savingEntries {
		if !c.dirty {
			known++
		}
	}
	if clean != s.cacheBytes || pending != s.pendingBytes || known != len(s.entries) {
		t.Fatalf("clean %d as %d, pending %d as %d, %d cells of %d",
			clean, s.cacheBytes, pending, s.pendingBytes, known, len(s.entries))
	}
}

// Scan and Get must return the same values, regardless of whether they have been saved.
func TestScanIncludesUnsavedWrites(t *testing.T) {
	keys := []string{"a", "b", "ba", "c", "\xff", "\xff\xff"}
	rapid.Check(t, func(t *rapid.T) {
		store := newFakeStore()
		s := New(store)
		s.LimitCache(rapid.IntRange(0, 500).Draw(t, "cache"))
		for range rapid.IntRange(0, 30).Draw(t, "steps") {
			key := rapid.SampledFrom(keys).Draw(t, "key")
			switch rapid.IntRange(0, 5).Draw(t, "step") {
			case 0, 1:
				s.Put(epaxos.SpaceState, key, []byte(rapid.StringN(0, 3, 3).Draw(t, "value")))
			case 2:
				s.Delete(epaxos.SpaceState, key)
			case 3:
				s.Put(epaxos.SpaceSession, key, []byte("of another space"))
			case 4:
				store.save(s.TakeWrites())
			case 5:
				s.MarkSaved()
			}
		}
		from := rapid.SampledFrom(append(keys, "")).Draw(t, "from")
		to := rapid.SampledFrom(append(keys, "")).Draw(t, "to")
		enough := rapid.IntRange(1, len(keys)).Draw(t, "enough")
		var got, want []string
		_, err := s.Scan(Scan{Space: epaxos.SpaceState, From: from, To: to}, func(key string, value []byte) bool {
			got = append(got, fmt.Sprintf("%x=%x", key, value))
			return len(got) < enough
		})
		require.NoError(t, err)
		for _, key := range keys {
			value, found, _ := s.Get(epaxos.SpaceState, key)
			if found && key >= from && (to == "" || key < to) && len(want) < enough {
				want = append(want, fmt.Sprintf("%x=%x", key, value))
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("from %q to %q: got %q, want %q", from, to, got, want)
		}
	})
}

// The replica must stop if the store returns an error during a scan.
func TestScanOfABrokenStore(t *testing.T) {
	store := newFakeStore()
	store.err = errors.New("the disk is gone")
	f := epaxos.Footprint{{Mode: epaxos.Read, Range: true}}
	if _, err := New(store).Run(NewMachine(scriptMachine{}), f, []byte("scan a")); !errors.Is(err, store.err) {
		t.Errorf("got %v", err)
	}
}

// The replica must stop if the state machine has no Merge, or if there is an error in Merge or in the store.
func TestMergeFaults(t *testing.T) {
	s := New(newFakeStore())
	f := accesses(epaxos.Add, "k")
	if _, err := s.Run(NewMachine(nonMerger{}), f, nil); err == nil {
		t.Error("a machine without Merge merged")
	}
	s.Put(epaxos.SpaceState, "k", []byte("broken"))
	if _, err := s.Run(NewMachine(scriptMachine{}), f, []byte("merge k x")); err == nil {
		t.Error("a fault of Merge passed")
	}
	store := newFakeStore()
	store.err = errors.New("the disk is gone")
	if _, err := New(store).Run(NewMachine(scriptMachine{}), f, []byte("merge k x")); !errors.Is(err, store.err) {
		t.Errorf("got %v", err)
	}
}

// nonMerger is a state machine that calls View.Merge but has no Merge method.
type nonMerger struct{}

func (nonMerger) Footprint([]byte) (epaxos.Footprint, error) { return nil, nil }

func (nonMerger) Apply(view execution.View, _ []byte) ([]byte, error) {
	view.Merge("k", nil)
	return nil, nil
}

// skippingStore is a store in which each scan skips many deleted keys.
type skippingStore struct{ storage.Reader }

func (skippingStore) Scan(storage.Scan, storage.Visitor) (storage.ScanResult, error) {
	return storage.ScanResult{EntryCount: 1000}, nil
}

func TestDeletedKeysCountAsWork(t *testing.T) {
	s := New(skippingStore{newFakeStore()})
	for range 2 {
		scanKeys(t, s, "", "", 1)
	}
	require.EqualValues(t, 2*(scanWork+1000), s.Work())
}
