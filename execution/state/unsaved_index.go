package state

import (
	"slices"
	"sort"
	"strings"
)

// A scan must merge the saved keys with the writes that are only in memory, so it needs these in the order of their
// keys. Most turns have no scan, so they are only sorted when one needs them.
//
// No budget can count unsaved deletes, because each replica saves at other times (rule X11). So they must be cheap to
// pass: a scan notes which writes form a run without other saved keys between them, and later scans skip the saved
// versions of a run with one seek.

// unsavedIndex contains the unsaved writes in the order of their keys.
type unsavedIndex struct {
	entries          []indexEntry
	hasSavingEntries bool // whether entries contains State.savingEntries
	dirtyCount       int  // how many of State.dirty it contains
}

type indexEntry struct {
	*cacheEntry
	adjoinsNext bool // whether the store is known to have no key between this one and that of the next entry
}

const (
	// indexEntriesPerWork is the number of entries that can be passed or moved in one unit of State.Work.
	indexEntriesPerWork = 32
	// skippedDeletesMin is the number of deletes from which a scan skips a run. Reading so few is usually faster
	// than a seek, but the store may have to pass dozens of its own deleted keys between any two of them.
	skippedDeletesMin = 3
)

// searchIndex returns the position of the first entry that is not below a key.
func searchIndex(entries []indexEntry, key string) int {
	return sort.Search(len(entries), func(i int) bool { return entries[i].key >= key })
}

// unsavedInRange returns the part of the index in [first, last). It is valid until the state changes.
func (s *State) unsavedInRange(first, last string) []indexEntry {
	entries := s.sortedUnsaved()
	entries = entries[searchIndex(entries, first):]
	return entries[:searchIndex(entries, last)]
}

// sortedUnsaved updates the index and returns its entries. They are valid until the state changes.
func (s *State) sortedUnsaved() []indexEntry {
	x := &s.unsavedIndex
	if !x.hasSavingEntries {
		for _, c := range s.savingEntries { // they are sorted
			x.entries = append(x.entries, indexEntry{cacheEntry: c})
		}
		x.hasSavingEntries = true
		s.work += uint64(len(s.savingEntries)) / indexEntriesPerWork
	}
	if added := s.dirty[x.dirtyCount:]; len(added) > 0 {
		x.dirtyCount = len(s.dirty)
		x.insert(slices.DeleteFunc(slices.Clone(added), func(c *cacheEntry) bool { return c.isBeingSaved }))
		s.work += uint64(len(added) + len(x.entries)/indexEntriesPerWork)
	}
	return x.entries
}

// insert adds entries that the index does not contain. It reorders added.
func (x *unsavedIndex) insert(added []*cacheEntry) {
	slices.SortFunc(added, compareEntries)
	end := len(x.entries) // the old entries before it have not been moved
	x.entries = append(x.entries, make([]indexEntry, len(added))...)
	for i, c := range slices.Backward(added) {
		at := searchIndex(x.entries[:end], c.key)
		copy(x.entries[at+i+1:], x.entries[at:end])
		x.entries[at+i] = indexEntry{c, at > 0 && x.entries[at-1].adjoinsNext}
		end = at
	}
}

// truncate removes the entries that a rollback has taken out of State.dirty, which now has dirtyCount entries.
func (x *unsavedIndex) truncate(dirtyCount int) {
	if x.dirtyCount <= dirtyCount {
		return
	}
	kept := 0
	for _, e := range x.entries {
		switch {
		case e.dirty || e.isBeingSaved:
			x.entries[kept] = e
			kept++
		case kept > 0: // drop e; the store may have its key, so the run of writes ends here
			x.entries[kept-1].adjoinsNext = false
		}
	}
	x.entries, x.dirtyCount = slices.Delete(x.entries, kept, len(x.entries)), dirtyCount
}

// reset empties the index.
func (x *unsavedIndex) reset() {
	clear(x.entries)
	*x = unsavedIndex{entries: x.entries[:0]}
}

func compareEntries(a, b *cacheEntry) int { return strings.Compare(a.key, b.key) }
