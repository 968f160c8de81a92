package storetest

import (
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/epaxos/epaxos/storage"
)

// versionsModel is the expected content of a store.
type versionsModel struct {
	states        []map[string]string // the state at each group
	staged        map[string]string   // nil if nothing is staged
	stagedDeletes map[string]bool     // staged keys that are deletions
	keptGroup     uint64
	pins          []uint64
	snapshots     []openSnapshot
	heldGroup     uint64
	adoptedGroup  uint64
}

// openSnapshot is a state that the test reads.
type openSnapshot struct {
	storage.Snapshot
	group uint64
}

func (m *versionsModel) lastGroup() uint64 { return uint64(len(m.states) - 1) }

func (m *versionsModel) save(b storage.Batch) {
	state := maps.Clone(m.states[m.lastGroup()])
	if b.Adopt {
		state = m.staged
		m.staged = nil
		m.heldGroup = 0
		m.adoptedGroup = m.lastGroup() + 1
	}
	if b.Merge {
		maps.Copy(state, m.staged)
		maps.DeleteFunc(state, func(key, _ string) bool { return m.stagedDeletes[key] })
		m.staged, m.stagedDeletes = nil, nil
	}
	m.keptGroup = b.KeptGroupAfter(m.keptGroup)
	for _, w := range b.Writes {
		if w.Delete {
			delete(state, string(w.Key))
		} else {
			state[string(w.Key)] = string(w.Value)
		}
	}
	m.states = append(m.states, state)
	switch b.Hold {
	case storage.HoldThis:
		m.heldGroup = m.lastGroup()
	case storage.HoldNone:
		m.heldGroup = 0
	}
}

// readableGroups returns the groups with an available state.
func (m *versionsModel) readableGroups() []uint64 {
	groups := []uint64{m.lastGroup()}
	pinned := slices.Clone(m.pins)
	for _, p := range m.snapshots {
		pinned = append(pinned, p.group)
	}
	for _, group := range append(pinned, m.heldGroup, m.keptGroup) {
		if group >= m.adoptedGroup && (group > 0 || slices.Contains(pinned, 0)) {
			groups = append(groups, group)
		}
	}
	slices.Sort(groups)
	return slices.Compact(groups)
}

// check compares all readable data with the model.
func (m *versionsModel) check(t *testing.T, s storage.Store) {
	t.Helper()
	const wrong = "violation of durability: "
	if s.Held() != m.heldGroup || s.Kept() != m.keptGroup {
		t.Fatalf(wrong+"group %d is held and %d kept, want %d and %d", s.Held(), s.Kept(), m.heldGroup, m.keptGroup)
	}
	if checksum, size := summarize(m.states[m.lastGroup()]); s.Checksum() != checksum || s.StateBytes() != size {
		t.Fatalf(wrong+"checksum %x and %d bytes, want %x and %d", s.Checksum(), s.StateBytes(), checksum, size)
	}
	checksum, size := summarize(m.states[m.heldGroup])
	if m.heldGroup > 0 && (s.HeldChecksum() != checksum || s.HeldBytes() != size) {
		t.Fatalf(wrong+"the held state has checksum %x and %d bytes, want %x and %d",
			s.HeldChecksum(), s.HeldBytes(), checksum, size)
	}
	for _, at := range m.readableGroups() {
		wantStrings(t, fmt.Sprint(wrong, "as of ", at), readChanges(t, s, 0, at), sortedPairs(m.states[at])...)
		for _, since := range m.readableGroups() {
			if since == 0 || since > at {
				continue
			}
			// Changes also reports writes that kept the value, so we apply them to the older state instead of comparing them
			// with a difference.
			applied := maps.Clone(m.states[since])
			err := s.Changes(since, at, nil, func(w storage.Write) error {
				if w.Delete {
					delete(applied, string(w.Key))
				} else {
					applied[string(w.Key)] = string(w.Value)
				}
				return nil
			})
			what := fmt.Sprintf(wrong+"what changed since %d as of %d, %v", since, at, err)
			wantStrings(t, what, sortedPairs(applied), sortedPairs(m.states[at])...)
		}
	}
	for _, p := range m.snapshots {
		m.checkSnapshot(t, p)
	}
	if m.staged == nil {
		wantNoneStaged(t, s)
	} else {
		wantStrings(t, wrong+"staged", readStaged(t, s), sortedPairs(m.staged)...)
	}
	wantStrings(t, wrong+"state", readState(t, s, "", ""), sortedPairs(m.states[m.lastGroup()])...)
}

func summarize(state map[string]string) (checksum, size uint64) {
	for key, value := range state {
		checksum, size = checksum+storage.EntryHash([]byte(key), []byte(value)), size+uint64(len(key)+len(value))
	}
	return checksum, size
}

// stageRandom stages some keys. Sometimes one of them is a deletion, after which they can only be merged.
func (m *versionsModel) stageRandom(t *testing.T, s storage.Store, r *rand.Rand, note string) {
	t.Helper()
	if m.staged == nil {
		m.staged, m.stagedDeletes = map[string]string{}, map[string]bool{}
	}
	deleted := func(w storage.Write) bool { return m.stagedDeletes[string(w.Key)] }
	writes := slices.DeleteFunc(randomWrites(r, 20, 0), deleted)
	for _, w := range writes {
		m.staged[string(w.Key)] = string(w.Value)
	}
	if key := fmt.Sprintf("k%02d", r.IntN(40)); m.staged[key] == "" && r.IntN(2) == 0 {
		writes = append(writes, del(key))
		m.staged[key] = ""
		m.stagedDeletes[key] = true
	}
	stage(t, s, note, writes...)
}

// saveRandom saves a random batch. If it has a checksum, a wrong one must be refused first.
func (m *versionsModel) saveRandom(t *testing.T, s storage.Store, r *rand.Rand) {
	t.Helper()
	b := storage.Batch{Writes: randomWrites(r, 6, 3)}
	b.Hold = [...]storage.HoldAction{3: storage.HoldThis, 4: storage.HoldNone, 9: 0}[r.IntN(10)]
	if m.staged != nil && r.IntN(3) == 0 {
		b.Adopt = len(m.stagedDeletes) == 0 && r.IntN(3) > 0
		b.Merge, b.Writes = !b.Adopt, nil
	}
	if groups := m.readableGroups(); r.IntN(4) == 0 && !b.Adopt {
		b.KeepFrom = groups[r.IntN(len(groups))]
	}
	m.save(b)
	if checksum, _ := summarize(m.states[m.lastGroup()]); r.IntN(2) == 0 {
		b.Checksum = new(checksum + 1)
		if err := s.Save(b); !errors.Is(err, storage.ErrChecksum) {
			t.Fatalf("save with a wrong checksum: %v", err)
		}
		b.Checksum = &checksum
	}
	if err := s.Save(b); errors.Is(err, storage.ErrChecksum) {
		t.Fatalf("violation of durability: the batch leads to another state than in the model: %v", err)
	} else if err != nil {
		t.Fatalf("save: %v", err)
	}
}

// checkSnapshot compares an earlier state with the model.
func (m *versionsModel) checkSnapshot(t *testing.T, p openSnapshot) {
	t.Helper()
	scanned := map[string]string{}
	pairs, err := scanBothWays(t, p, []byte("k1"), []byte("k3"))
	for _, pair := range pairs {
		key, value, _ := strings.Cut(pair, "=")
		scanned[key] = value
	}
	for i := 0; i < 40 && err == nil; i += 3 {
		key := fmt.Sprintf("k%02d", i)
		value, found, failed := p.Get([]byte(key))
		if want, there := m.states[p.group][key]; failed == nil && (found != there || string(value) != want) {
			t.Fatalf("violation of durability: as of %d %s is %q, %v, want %q", p.group, key, value, found, want)
		}
		err = failed
	}
	if p.group < m.adoptedGroup {
		if !errors.Is(err, storage.ErrGone) {
			t.Fatalf("as of %d, before another state was adopted: %v, want ErrGone", p.group, err)
		}
		return
	}
	want := maps.Clone(m.states[p.group])
	maps.DeleteFunc(want, func(key, _ string) bool { return key < "k1" || key >= "k3" })
	wantStrings(t, fmt.Sprint("violation of durability: read as of ", p.group, ", ", err),
		sortedPairs(scanned), sortedPairs(want)...)
}

// releasePins drops the pins and snapshots, which do not survive the end of a process.
func (m *versionsModel) releasePins() {
	for _, p := range m.snapshots {
		p.Close()
	}
	m.pins, m.snapshots = nil, nil
}

// openOrCloseSnapshot opens or closes an earlier state.
func (m *versionsModel) openOrCloseSnapshot(t *testing.T, s storage.Store, r *rand.Rand) {
	t.Helper()
	if i := r.IntN(4); i < len(m.snapshots) {
		m.snapshots[i].Close()
		m.snapshots = slices.Delete(m.snapshots, i, i+1)
		return
	}
	readable := m.readableGroups()
	group := readable[r.IntN(len(readable))]
	p, err := s.At(group)
	if err != nil {
		t.Fatalf("violation of durability: read the state at %d: %v", group, err)
	}
	m.snapshots = append(m.snapshots, openSnapshot{p, group})
}

func sortedPairs(state map[string]string) (lines []string) {
	for _, key := range slices.Sorted(maps.Keys(state)) {
		lines = append(lines, key+"="+state[key])
	}
	return lines
}

// testRandomVersions compares the store with a model, using random batches, holds, pins, staged states and restarts.
func testRandomVersions(t *testing.T, f Factory) {
	r := rand.New(rand.NewPCG(20, 27))
	s := open(t, f)
	m := &versionsModel{states: []map[string]string{{}}}
	defer m.releasePins()
	for step := range 400 {
		switch act := r.IntN(33); {
		case act < 3:
			s = [...]func() storage.Store{
				func() storage.Store { return reopen(t, f, s) },
				func() storage.Store { return f.Crash(t, s) },
			}[r.IntN(2)]()
			m.releasePins()
		case act < 6:
			m.pins = append(m.pins, s.Pin())
		case act < 8 && len(m.pins) > 0:
			i := r.IntN(len(m.pins))
			s.Unpin(m.pins[i])
			m.pins = slices.Delete(m.pins, i, i+1)
		case act < 10:
			m.stageRandom(t, s, r, fmt.Sprint(step))
		case act < 13:
			m.openOrCloseSnapshot(t, s, r)
		case act == 13:
			if err := s.DropStaged(); err != nil {
				t.Fatal(err)
			}
			m.staged = nil
		default:
			m.saveRandom(t, s, r)
		}
		if step%8 == 0 || step > 390 {
			m.check(t, s)
		}
	}
}

// randomWrites returns random writes. With deletions = 4, one in four is a deletion. With 0, there are none, and a key
// always has the same value.
func randomWrites(r *rand.Rand, n, deletions int) (writes []storage.Write) {
	for range r.IntN(n) {
		key := fmt.Sprintf("k%02d", r.IntN(40))
		switch {
		case deletions == 0:
			writes = append(writes, set(key, strings.Repeat("staged "+key, 1+int(key[2]%4)*100)))
		case r.IntN(deletions) == 0:
			writes = append(writes, del(key))
		default:
			writes = append(writes, set(key, randomString(r.IntN(50), r.Int())))
		}
	}
	return writes
}

// testRandomBatches compares the store with a sorted map, using random batches, crashes and restarts.
func testRandomBatches(t *testing.T, f Factory) {
	r := rand.New(rand.NewPCG(20, 26))
	s := open(t, f)
	model := map[string]string{}
	var wantGroups []string
	randomKey := func() string { return randomString(r.IntN(3), r.IntN(40)) }
	for range 250 {
		switch r.IntN(40) {
		case 0:
			s = reopen(t, f, s)
		case 1:
			s = f.Crash(t, s)
		}
		group := randomString(r.IntN(100), r.Int())
		var writes []storage.Write
		for range r.IntN(6) {
			if key := randomKey(); r.IntN(3) == 0 {
				writes = append(writes, del(key))
				delete(model, key)
			} else {
				value := randomString(r.IntN(50), r.Int())
				writes = append(writes, set(key, value))
				model[key] = value
			}
		}
		dropped := 0
		if r.IntN(8) == 0 {
			dropped = r.IntN(len(wantGroups) + 1)
		}
		saveAndDrop(t, s, dropped, group, writes...)
		wantGroups = append(wantGroups[dropped:], group)
		from, to := randomKey(), randomKey()
		var want []string
		for _, key := range slices.Sorted(maps.Keys(model)) {
			if key >= from && (key < to || to == "") {
				want = append(want, key+"="+model[key])
			}
		}
		wantStrings(t, fmt.Sprintf("scan from %q to %q", from, to), readState(t, s, from, to), want...)
	}
	wantStrings(t, "groups", readGroups(t, s), wantGroups...)
}
