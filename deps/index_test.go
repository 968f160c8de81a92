package deps

import (
	"fmt"
	"slices"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

func keyFootprint(mode epaxos.Mode, key string) epaxos.Footprint {
	return epaxos.Footprint{{Mode: mode, Key: key}}
}

func rangeFootprint(mode epaxos.Mode, from, to string) epaxos.Footprint {
	return epaxos.Footprint{{Mode: mode, Range: true, Key: from, End: to}}
}

var everything = epaxos.Footprint{{Mode: epaxos.Everything}}

// TestRaise checks which footprints interfere. Column 0 contains the inserted instance at slot 7.
func TestRaise(t *testing.T) {
	tests := []struct {
		name     string
		inserted epaxos.Footprint
		asked    epaxos.Footprint
		meets    bool
	}{
		{"write write", keyFootprint(epaxos.Write, "k"), keyFootprint(epaxos.Write, "k"), true},
		{"write read", keyFootprint(epaxos.Write, "k"), keyFootprint(epaxos.Read, "k"), true},
		{"read read", keyFootprint(epaxos.Read, "k"), keyFootprint(epaxos.Read, "k"), false},
		{"add add", keyFootprint(epaxos.Add, "k"), keyFootprint(epaxos.Add, "k"), false},
		{"add read", keyFootprint(epaxos.Add, "k"), keyFootprint(epaxos.Read, "k"), true},
		{"another key", keyFootprint(epaxos.Write, "k"), keyFootprint(epaxos.Write, "l"), false},
		{"another space", keyFootprint(epaxos.Write, "k"),
			epaxos.Footprint{{Mode: epaxos.Write, Space: epaxos.SpaceSession, Key: "k"}}, false},
		{"range over point", keyFootprint(epaxos.Write, "k"), rangeFootprint(epaxos.Read, "a", "l"), true},
		{"range ends before point", keyFootprint(epaxos.Write, "k"), rangeFootprint(epaxos.Read, "a", "k"), false},
		{"range begins at point", keyFootprint(epaxos.Write, "k"), rangeFootprint(epaxos.Read, "k", "l"), true},
		{"range without bound", keyFootprint(epaxos.Write, "k"), rangeFootprint(epaxos.Read, "a", ""), true},
		{"point in range", rangeFootprint(epaxos.Read, "a", "l"), keyFootprint(epaxos.Write, "k"), true},
		{"ranges that touch", rangeFootprint(epaxos.Write, "a", "b"), rangeFootprint(epaxos.Write, "b", "c"), false},
		{"ranges that overlap", rangeFootprint(epaxos.Write, "a", "c"), rangeFootprint(epaxos.Write, "b", "d"), true},
		{"ranges that read", rangeFootprint(epaxos.Read, "a", "c"), rangeFootprint(epaxos.Read, "b", "d"), false},
		{"empty range", rangeFootprint(epaxos.Write, "c", "a"), rangeFootprint(epaxos.Write, "", ""), false},
		{"everything over read", keyFootprint(epaxos.Read, "k"), everything, true},
		{"read under everything", everything, keyFootprint(epaxos.Read, "k"), true},
		{"everything twice", everything, everything, true},
		{"no footprint", epaxos.Footprint{}, everything, false},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			index := New(2)
			index.Insert(0, 7, test.inserted)
			got, want := epaxos.Dependencies{0, 3}, epaxos.Dependencies{0, 3}
			if test.meets {
				want[0] = 7
			}
			index.Raise(test.asked, got)
			if !got.Equal(want) {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}

// TestRaiseChecksEveryKey checks that Raise does not stop at the first key that interferes, since the second one has
// the higher slot.
func TestRaiseChecksEveryKey(t *testing.T) {
	index := New(1)
	index.Insert(0, 5, keyFootprint(epaxos.Write, "x"))
	index.Insert(0, 9, keyFootprint(epaxos.Write, "y"))
	got := epaxos.Dependencies{0}
	index.Raise(append(keyFootprint(epaxos.Write, "x"), keyFootprint(epaxos.Write, "y")...), got)
	if got[0] != 9 {
		t.Errorf("got %v, want 9", got)
	}
}

// TestAboveReturnsNoDuplicates checks that an instance that interferes on two keys is returned only once.
func TestAboveReturnsNoDuplicates(t *testing.T) {
	index := New(2)
	both := append(keyFootprint(epaxos.Write, "x"), keyFootprint(epaxos.Write, "y")...)
	for _, slot := range []epaxos.Slot{3, 1, 2, 3} {
		index.Insert(1, slot, both)
	}
	index.Insert(0, 4, keyFootprint(epaxos.Read, "x"))
	got := index.Above(both, epaxos.Dependencies{3, 1})
	want := []epaxos.ColumnSlot{{Column: 0, Slot: 4}, {Column: 1, Slot: 2}, {Column: 1, Slot: 3}}
	if !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

// TestTruncateIsIncremental checks that Truncate continues where it stopped, does not exceed its limit, and reuses
// memory.
func TestTruncateIsIncremental(t *testing.T) {
	index := New(1)
	for i := range 1000 {
		index.Insert(0, epaxos.Slot(1+i), keyFootprint(epaxos.Write, string(rune('a'+i))))
	}
	index.Truncate(epaxos.Dependencies{900}, 500)
	if n := index.Weight(); n != 500 {
		t.Errorf("after one step of 500: %d keys, want 500", n)
	}
	truncateFully(index, epaxos.Dependencies{900})
	if n := index.Weight(); n != 100 {
		t.Errorf("after a round: %d keys, want 100", n)
	}
	blocks := len(index.spaces[0].blocks)
	for i := range 900 {
		index.Insert(0, epaxos.Slot(1001+i), keyFootprint(epaxos.Write, string(rune('a'+i))))
	}
	if n := len(index.spaces[0].blocks); n != blocks {
		t.Errorf("%d blocks after reuse, want %d", n, blocks)
	}
	index.Insert(0, 800, keyFootprint(epaxos.Write, "late"))
	got := epaxos.Dependencies{900}
	index.Raise(keyFootprint(epaxos.Write, "late"), got)
	if got[0] != 900 {
		t.Errorf("an instance below the floor came back: %v", got)
	}
}

func TestSlotRunsMerge(t *testing.T) {
	var r slotRuns
	for _, slot := range []epaxos.Slot{5, 1, 3, 9, 2, 4, 3, 8, 5} {
		r.add(slot)
	}
	if want := (slotRuns{{1, 5}, {8, 9}}); !slices.Equal(r, want) {
		t.Errorf("got %v, want %v", r, want)
	}
	r.truncate(8)
	if !slices.Equal(r, slotRuns{{9, 9}}) {
		t.Errorf("after truncating up to 8: %v", r)
	}
}

// TestHotPathAllocatesNothing checks that Raise and Insert do not allocate once a key is known.
func TestHotPathAllocatesNothing(t *testing.T) {
	index := New(5)
	into := make(epaxos.Dependencies, 5)
	footprint := keyFootprint(epaxos.Write, "hot")
	slot := epaxos.Slot(0)
	step := func() {
		slot++
		index.Raise(footprint, into)
		index.Insert(2, slot, footprint)
	}
	for range 5000 { // warm up: the capacity of the list of slots doubles, so a long list seldom allocates
		step()
	}
	if n := testing.AllocsPerRun(1000, step); n >= 1 {
		t.Errorf("%v allocations for each command on a known key", n)
	}
}

// TestTruncateReleasesMemory checks that memory is released after a million keys were removed, and that the remaining
// keys still return the same results.
func TestTruncateReleasesMemory(t *testing.T) {
	const many = 100_000
	index := New(1)
	for slot := epaxos.Slot(1); slot <= many; slot++ {
		index.Insert(0, slot, keyFootprint(epaxos.Write, fmt.Sprint(slot)))
	}
	index.Insert(0, many+1, rangeFootprint(epaxos.Write, "a", "c"))
	index.Insert(0, many+2, keyFootprint(epaxos.Write, "b"))
	truncateFully(index, epaxos.Dependencies{many})
	if s := &index.spaces[0]; len(s.blocks) > 1 || len(s.keys)+len(s.ranges) != 2 {
		t.Errorf("violation of boundedness: %d blocks for %d keys", len(s.blocks), len(s.keys))
	}
	for key, want := range map[string]epaxos.Slot{"b": many + 2, "bb": many + 1, "x": 0} {
		got := epaxos.Dependencies{0}
		index.Raise(keyFootprint(epaxos.Read, key), got)
		if got[0] != want {
			t.Errorf("violation of visibility: %q meets %v, want %d", key, got, want)
		}
	}
	got := epaxos.Dependencies{0}
	index.Raise(rangeFootprint(epaxos.Read, "b", "z"), got)
	if got[0] != many+2 {
		t.Errorf("violation of visibility: a range meets %v", got)
	}
}

// TestTruncateSkipsFreeEntries checks that Truncate is not slowed down permanently by unused entries.
func TestTruncateSkipsFreeEntries(t *testing.T) {
	const many = 100_000
	index := New(1)
	for slot := epaxos.Slot(1); slot <= many; slot++ {
		index.Insert(0, slot, keyFootprint(epaxos.Write, fmt.Sprint(slot)))
	}
	for floor := (epaxos.Dependencies{many}); index.Weight() > 0; {
		index.Truncate(floor, many)
	}
	calls := 1
	for !index.Truncate(epaxos.Dependencies{many}, 512) {
		calls++
	}
	if calls > 64 {
		t.Fatalf("a round over nothing took %d calls", calls)
	}
}
