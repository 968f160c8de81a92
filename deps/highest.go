package deps

import (
	"slices"
	"sort"

	"github.com/epaxos/epaxos/epaxos"
)

// highestSlotsByEnd finds the highest slot among the ranges that end after a key. It belongs to one mode and
// column of a chunk. A range is left out if another one ends no earlier and has a slot that is no lower.
//
// Invariant: the ends ascend strictly, and the slots descend strictly.
type highestSlotsByEnd []rangeSlot

// rangeSlot is a range and the slot of an instance that uses it.
type rangeSlot struct {
	entry *entry
	slot  epaxos.Slot
}

// add adds a slot of a range.
func (h *highestSlotsByEnd) add(e *entry, slot epaxos.Slot) {
	all := *h
	to, sameEnd := slices.BinarySearchFunc(all, *e.end, func(r rangeSlot, end string) int {
		return compareEnds(*r.entry.end, end)
	})
	if to < len(all) && all[to].slot >= slot {
		return
	}
	if sameEnd {
		to++
	}
	from := sort.Search(to, func(i int) bool { return all[i].slot <= slot })
	*h = slices.Replace(all, from, to, rangeSlot{e, slot})
}

// remove removes a range whose slots are at or below the floor. The ranges that were left out because of it do not
// return, since their slots are no higher.
func (h *highestSlotsByEnd) remove(e *entry) {
	*h = slices.DeleteFunc(*h, func(r rangeSlot) bool { return r.entry == e })
}

// after returns the highest slot of the ranges that end after a key, or 0 if there is none.
func (h highestSlotsByEnd) after(key string) epaxos.Slot {
	at := sort.Search(len(h), func(i int) bool { return h[i].entry.endsAfter(key) })
	if at == len(h) {
		return 0
	}
	return h[at].slot
}
