package deps

import (
	"math"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// keyInstances contains the instances that use a key, a range or everything. One replica usually uses it in one mode,
// so the first track can be stored without an allocation.
type keyInstances struct {
	first slotList
	more  []slotList
}

// slotList contains the slots of one column and mode.
//
// Invariants: last is the highest slot, and only 0 in an unused track. older contains the other slots, sorted and
// without duplicates.
type slotList struct {
	last   epaxos.Slot
	older  []epaxos.Slot
	column uint8
	mode   epaxos.Mode
}

// insert adds an instance. Slots can be added in any order and more than once.
func (h *keyInstances) insert(column int, slot epaxos.Slot, mode epaxos.Mode) {
	if h.first.last == 0 {
		h.first = slotList{last: slot, column: uint8(column), mode: mode}
		return
	}
	if h.first.matches(column, mode) {
		h.first.insert(slot)
		return
	}
	for i := range h.more {
		if h.more[i].matches(column, mode) {
			h.more[i].insert(slot)
			return
		}
	}
	h.more = append(h.more, slotList{last: slot, column: uint8(column), mode: mode})
}

// raise raises into to the highest instances that do not commute with mode.
func (h *keyInstances) raise(mode epaxos.Mode, into epaxos.Dependencies) {
	h.first.raise(mode, into)
	for i := range h.more {
		h.more[i].raise(mode, into)
	}
}

// above appends the instances above floor that do not commute with mode.
func (h *keyInstances) above(mode epaxos.Mode, floor epaxos.Dependencies, found []epaxos.Position) []epaxos.Position {
	found = h.first.above(mode, floor, found)
	for i := range h.more {
		found = h.more[i].above(mode, floor, found)
	}
	return found
}

// truncate removes the instances up to floor and reports whether none are left.
func (h *keyInstances) truncate(floor epaxos.Dependencies) (empty bool) {
	kept := h.more[:0]
	for i := range h.more {
		if h.more[i].truncate(floor) {
			kept = append(kept, h.more[i])
		}
	}
	clear(h.more[len(kept):])
	h.more = kept
	if h.first.last == 0 || h.first.truncate(floor) {
		return h.first.last == 0
	}
	if len(kept) == 0 {
		*h = keyInstances{}
		return true
	}
	h.first = kept[len(kept)-1]
	kept[len(kept)-1] = slotList{}
	h.more = kept[:len(kept)-1]
	return false
}

func (t *slotList) matches(column int, mode epaxos.Mode) bool {
	return int(t.column) == column && t.mode == mode
}

func (t *slotList) insert(slot epaxos.Slot) {
	if slot > t.last {
		t.older = append(t.older, t.last)
		t.last = slot
		return
	}
	if slot == t.last {
		return
	}
	if at, known := slices.BinarySearch(t.older, slot); !known {
		t.older = slices.Insert(t.older, at, slot)
	}
}

func (t *slotList) raise(mode epaxos.Mode, into epaxos.Dependencies) {
	if t.last > 0 && t.last > into[t.column] && !t.mode.CommutesWith(mode) {
		into[t.column] = t.last
	}
}

func (t *slotList) above(mode epaxos.Mode, floor epaxos.Dependencies, found []epaxos.Position) []epaxos.Position {
	column := int(t.column)
	if t.last <= slotAt(floor, column) || t.mode.CommutesWith(mode) {
		return found
	}
	from, _ := slices.BinarySearch(t.older, slotAt(floor, column)+1)
	for _, slot := range t.older[from:] {
		found = append(found, epaxos.Position{Column: column, Slot: slot})
	}
	return append(found, epaxos.Position{Column: column, Slot: t.last})
}

// truncate removes the slots up to floor and reports whether any slot is left.
func (t *slotList) truncate(floor epaxos.Dependencies) bool {
	covered := slotAt(floor, int(t.column))
	if t.last <= covered {
		return false
	}
	if len(t.older) > 0 && t.older[0] <= covered {
		from, _ := slices.BinarySearch(t.older, covered+1)
		t.older = t.older[from:] // the next append that grows the list releases the memory before it
	}
	return true
}

// slotAt returns a column of a vector, or 0 if the vector is nil or too short.
func slotAt(vector epaxos.Dependencies, column int) epaxos.Slot {
	if column < len(vector) {
		return vector[column]
	}
	return 0
}

// slotRuns is a set of slots of one column. Since slots are used without gaps, there are only a few runs, even for a
// large number of instances.
//
// Invariant: the runs are sorted, and there is a gap between any two of them.
type slotRuns []slotRun

type slotRun struct{ from, to epaxos.Slot }

func (r *slotRuns) add(slot epaxos.Slot) {
	all := *r
	// the first run that ends at slot-1 or later, which slot may extend
	after := len(all)
	for after > 0 && all[after-1].to+1 >= slot {
		after--
	}
	switch {
	case after == len(all):
		*r = append(all, slotRun{from: slot, to: slot})
	case all[after].from <= slot:
		if all[after].to < slot {
			all[after].to = slot
			r.mergeWithNext(after)
		}
	case all[after].from == slot+1:
		all[after].from = slot
	default:
		*r = slices.Insert(all, after, slotRun{from: slot, to: slot})
	}
}

func (r *slotRuns) mergeWithNext(i int) {
	all := *r
	if i+1 < len(all) && all[i].to+1 == all[i+1].from {
		all[i].to = all[i+1].to
		*r = slices.Delete(all, i+1, i+2)
	}
}

func (r slotRuns) highest() epaxos.Slot {
	if len(r) == 0 {
		return 0
	}
	return r[len(r)-1].to
}

func (r slotRuns) above(column int, floor epaxos.Slot, found []epaxos.Position) []epaxos.Position {
	first, _ := slices.BinarySearchFunc(r, floor, func(run slotRun, floor epaxos.Slot) int {
		if run.to <= floor {
			return -1
		}
		return 1
	})
	for _, run := range r[first:] {
		for slot := max(run.from, floor+1); slot <= run.to && slot < math.MaxUint64; slot++ {
			found = append(found, epaxos.Position{Column: column, Slot: slot})
		}
	}
	return found
}

func (r *slotRuns) truncate(floor epaxos.Slot) {
	all := *r
	covered := 0
	for covered < len(all) && all[covered].to <= floor {
		covered++
	}
	all = slices.Delete(all, 0, covered)
	if len(all) > 0 {
		all[0].from = max(all[0].from, floor+1)
	}
	*r = all
}
