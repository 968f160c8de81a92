package diskstore

import (
	"cmp"
	"slices"
	"sort"
	"sync"

	"github.com/epaxos/epaxos/storage"
)

// Badger keeps deleted keys until they are compacted, and a scan has to skip them one by one. If a queue once had a
// million items, each scan from its start would take 0.4 s. So scans remember the long runs of deleted keys that they
// meet, and later ones seek past them. Forgetting a run only costs time.

// deletedRun is a range [from, to) in which no key exists. It ends right after a deleted key, so that the new items of
// a queue do not split it.
type deletedRun struct {
	from, to       string
	skippedEntries int // about how many entries of Badger it saves a scan
}

func (r deletedRun) bytes() int { return deletedRunBytes + len(r.from) + len(r.to) }

// deletedRunList contains deleted runs that are ascending and disjoint. It is immutable: its methods return a new list.
type deletedRunList []deletedRun

// findRun returns the index of the run that contains a key.
func findRun[K string | []byte](l deletedRunList, key K) (index int, found bool) {
	index = sort.Search(len(l), func(i int) bool { return l[i].to > string(key) })
	return index, index < len(l) && l[index].from <= string(key)
}

// union returns the runs of both lists, and joins those that touch.
func (l deletedRunList) union(other deletedRunList) deletedRunList {
	if len(other) == 0 {
		return l
	}
	all := make(deletedRunList, 0, len(l)+len(other))
	for a, b := l, other; len(a)+len(b) > 0; a = a[1:] {
		if len(a) == 0 || len(b) > 0 && b[0].from < a[0].from {
			a, b = b, a
		}
		if next, last := a[0], len(all)-1; last >= 0 && next.from <= all[last].to {
			all[last].to, all[last].skippedEntries = max(all[last].to, next.to), all[last].skippedEntries+next.skippedEntries
		} else {
			all = append(all, next)
		}
	}
	return all.trim()
}

// without returns the runs without the keys of some puts. Each part of a split run counts half of its entries.
func (l deletedRunList) without(puts []recentPut) deletedRunList {
	var keys []string
	for _, put := range puts {
		if _, found := findRun(l, put.key); found {
			keys = append(keys, put.key)
		}
	}
	if len(keys) == 0 {
		return l
	}
	slices.Sort(keys)
	parts := make(deletedRunList, 0, len(l)+len(keys))
	for _, run := range l {
		for ; len(keys) > 0 && keys[0] < run.to; keys = keys[1:] {
			if run.from < keys[0] {
				run.skippedEntries /= 2
				parts = append(parts, deletedRun{run.from, keys[0], run.skippedEntries})
			}
			run.from = keys[0] + "\x00"
		}
		if run.from < run.to {
			parts = append(parts, run)
		}
	}
	return parts.trim()
}

func (l deletedRunList) bytes() (total int) {
	for _, run := range l {
		total += run.bytes()
	}
	return total
}

// trim returns the list if it fits into runListBytesMax. Otherwise, it returns the runs with the most entries that fit
// into half of that. The other half is left for new runs, because a compaction may have made the old ones useless.
func (l deletedRunList) trim() deletedRunList {
	if l.bytes() <= runListBytesMax {
		return l
	}
	sorted := slices.SortedFunc(slices.Values(l), func(a, b deletedRun) int {
		return cmp.Compare(b.skippedEntries, a.skippedEntries)
	})
	count := 0
	for room := runListBytesMax / 2; sorted[count].bytes() <= room; count++ {
		room -= sorted[count].bytes()
	}
	return slices.SortedFunc(slices.Values(sorted[:count]), compareRuns)
}

func compareRuns(a, b deletedRun) int { return cmp.Compare(a.from, b.from) }

// deletedRunCache holds the deleted runs of the newest state. It is safe for concurrent use.
type deletedRunCache struct {
	mu             sync.Mutex
	knownRuns      deletedRunList
	lastWriteGroup uint64 // the state is the same since this group, which may still be being saved

	// The state before lastWriteGroup is the one that readers use while that group is being saved.
	runsBeforeLastWrite deletedRunList
	previousWriteGroup  uint64

	// A scan of an earlier state can add its runs, if we know which keys have been put since.
	recentPuts      []recentPut
	recentPutsBytes int
	putsSinceGroup  uint64 // recentPuts contains all keys that were put after this group
}

type recentPut struct {
	group uint64
	key   string
}

// reset forgets all runs, and all puts up to a group. The caller must hold mu, or be the only user.
func (c *deletedRunCache) reset(group uint64) {
	c.knownRuns = nil
	c.lastWriteGroup = group
	c.runsBeforeLastWrite = nil
	c.previousWriteGroup = group
	c.recentPuts = nil
	c.recentPutsBytes = 0
	c.putsSinceGroup = group
}

// applyBatch removes the keys that a batch puts from the runs. It must be called before the group becomes readable.
func (c *deletedRunCache) applyBatch(group uint64, batch *storage.Batch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if batch.Adopt || batch.Merge {
		c.reset(group)
	}
	if len(batch.Writes) == 0 {
		return
	}
	first := len(c.recentPuts)
	for i := range batch.Writes {
		if w := &batch.Writes[i]; !w.Delete {
			c.recentPuts = append(c.recentPuts, recentPut{group, string(w.Key)})
			c.recentPutsBytes += recentPutBytes + len(w.Key)
		}
	}
	c.runsBeforeLastWrite, c.previousWriteGroup = c.knownRuns, c.lastWriteGroup
	c.knownRuns, c.lastWriteGroup = c.knownRuns.without(c.recentPuts[first:]), group
	if c.recentPutsBytes <= recentPutsBytesMax {
		return
	}
	dropped := 0
	for ; c.recentPutsBytes > recentPutsBytesMax/2; dropped++ {
		c.putsSinceGroup = c.recentPuts[dropped].group
		c.recentPutsBytes -= recentPutBytes + len(c.recentPuts[dropped].key)
	}
	c.recentPuts = slices.Delete(c.recentPuts, 0, dropped)
}

// at returns the known runs of the state at a saved group. There are only those of the last two states.
func (c *deletedRunCache) at(group uint64) deletedRunList {
	c.mu.Lock()
	defer c.mu.Unlock()
	if group < c.previousWriteGroup {
		return nil
	}
	if group < c.lastWriteGroup {
		return c.runsBeforeLastWrite
	}
	return c.knownRuns
}

// add adds the runs that a scan has found in the state at a group, without the keys that were put since. It ignores
// them if recentPuts does not reach back to that group.
func (c *deletedRunCache) add(group uint64, found deletedRunList) {
	if len(found) == 0 {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if group >= c.putsSinceGroup {
		later := sort.Search(len(c.recentPuts), func(i int) bool { return c.recentPuts[i].group > group })
		c.knownRuns = c.knownRuns.union(found.without(c.recentPuts[later:]))
	}
}
