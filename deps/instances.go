package deps

import (
	"math"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// keyInstances contains the instances that use a key, a range or everything. It has one list for each column and mode.
// A key is usually used by one replica in one mode, so the first list is stored inline to avoid an allocation.
type keyInstances struct {
	firstList  slotList
	otherLists []slotList
}

// slotList contains the slots of one column and mode.
//
// Invariants: lastSlot is the highest slot, and only 0 in an unused list. olderSlots contains the other slots, sorted
// and without duplicates.
type slotList struct {
	lastSlot   epaxos.Slot
	olderSlots []epaxos.Slot
	column     uint8
	mode       epaxos.Mode
}

// insert adds an instance. Slots can be added in any order and more than once.
func (k *keyInstances) insert(column int, slot epaxos.Slot, mode epaxos.Mode) {
	if k.firstList.lastSlot == 0 {
		k.firstList = slotList{lastSlot: slot, column: uint8(column), mode: mode}
		return
	}
	if k.firstList.matches(column, mode) {
		k.firstList.insert(slot)
		return
	}
	for i := range k.otherLists {
		if k.otherLists[i].matches(column, mode) {
			k.otherLists[i].insert(slot)
			return
		}
	}
	k.otherLists = append(k.otherLists, slotList{lastSlot: slot, column: uint8(column), mode: mode})
}

// raise raises into to the highest instances that do not commute with mode.
func (k *keyInstances) raise(mode epaxos.Mode, into epaxos.Dependencies) {
	k.firstList.raise(mode, into)
	for i := range k.otherLists {
		k.otherLists[i].raise(mode, into)
	}
}

// appendAbove appends the instances above floor that do not commute with mode.
func (k *keyInstances) appendAbove(
	mode epaxos.Mode, floor epaxos.Dependencies, found []epaxos.ColumnSlot,
) []epaxos.ColumnSlot {
	found = k.firstList.appendAbove(mode, floor, found)
	for i := range k.otherLists {
		found = k.otherLists[i].appendAbove(mode, floor, found)
	}
	return found
}

// hasSlotUpTo reports whether truncate would remove an instance. k must not be empty.
func (k *keyInstances) hasSlotUpTo(floor epaxos.Dependencies) bool {
	isReached := func(l slotList) bool {
		slot := slotAt(floor, int(l.column))
		return l.lastSlot <= slot || len(l.olderSlots) > 0 && l.olderSlots[0] <= slot
	}
	return isReached(k.firstList) || slices.ContainsFunc(k.otherLists, isReached)
}

// truncate removes the instances up to floor and reports whether none are left.
func (k *keyInstances) truncate(floor epaxos.Dependencies) (empty bool) {
	kept := k.otherLists[:0]
	for i := range k.otherLists {
		if k.otherLists[i].truncate(floor) {
			kept = append(kept, k.otherLists[i])
		}
	}
	clear(k.otherLists[len(kept):])
	k.otherLists = kept
	if k.firstList.lastSlot == 0 || k.firstList.truncate(floor) {
		return k.firstList.lastSlot == 0
	}
	if len(kept) == 0 {
		*k = keyInstances{}
		return true
	}
	k.firstList = kept[len(kept)-1]
	kept[len(kept)-1] = slotList{}
	k.otherLists = kept[:len(kept)-1]
	return false
}

func (l *slotList) matches(column int, mode epaxos.Mode) bool {
	return int(l.column) == column && l.mode == mode
}

func (l *slotList) insert(slot epaxos.Slot) {
	if slot > l.lastSlot {
		l.olderSlots = append(l.olderSlots, l.lastSlot)
		l.lastSlot = slot
		return
	}
	if slot == l.lastSlot {
		return
	}
	if at, known := slices.BinarySearch(l.olderSlots, slot); !known {
		l.olderSlots = slices.Insert(l.olderSlots, at, slot)
	}
}

// raise raises the list's column of into to the last slot of the list, unless its instances commute with mode.
func (l *slotList) raise(mode epaxos.Mode, into epaxos.Dependencies) {
	if l.lastSlot > 0 && l.lastSlot > into[l.column] && !l.mode.CommutesWith(mode) {
		into[l.column] = l.lastSlot
	}
}

func (l *slotList) appendAbove(
	mode epaxos.Mode, floor epaxos.Dependencies, found []epaxos.ColumnSlot,
) []epaxos.ColumnSlot {
	column := int(l.column)
	if l.lastSlot <= slotAt(floor, column) || l.mode.CommutesWith(mode) {
		return found
	}
	from, _ := slices.BinarySearch(l.olderSlots, slotAt(floor, column)+1)
	for _, slot := range l.olderSlots[from:] {
		found = append(found, epaxos.ColumnSlot{Column: column, Slot: slot})
	}
	return append(found, epaxos.ColumnSlot{Column: column, Slot: l.lastSlot})
}

// truncate removes the slots up to floor and reports whether any slot is left.
func (l *slotList) truncate(floor epaxos.Dependencies) bool {
	covered := slotAt(floor, int(l.column))
	if l.lastSlot <= covered {
		return false
	}
	if len(l.olderSlots) > 0 && l.olderSlots[0] <= covered {
		from, _ := slices.BinarySearch(l.olderSlots, covered+1)
		l.olderSlots = l.olderSlots[from:]
		if len(l.olderSlots) <= 8*from { // the copy takes time in proportion to the removed slots
			// Copy, or a key that is now rarely used would keep the large array from a burst of accesses.
			l.olderSlots = append([]epaxos.Slot(nil), l.olderSlots...)
		}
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
	// Find the first run that ends at slot-1 or later. This is the run that the slot may extend.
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

func (r slotRuns) appendAbove(column int, floor epaxos.Slot, found []epaxos.ColumnSlot) []epaxos.ColumnSlot {
	first, _ := slices.BinarySearchFunc(r, floor, func(run slotRun, floor epaxos.Slot) int {
		if run.to <= floor {
			return -1
		}
		return 1
	})
	for _, run := range r[first:] {
		for slot := max(run.from, floor+1); slot <= run.to && slot < math.MaxUint64; slot++ {
			found = append(found, epaxos.ColumnSlot{Column: column, Slot: slot})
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
