package state

import (
	"cmp"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// History and watches ask for each change whether a purge hides it. The state only has hashes of the purged names, so
// we look up the key, and its beginning for each length that a purged prefix has.
//
// A secure hash of each would take longer than the rest of the work for a change. So each cutoff also has a hint, a
// short hash that one pass over a key yields for all its beginnings. A bitmap of the hints rules out 15 of 16 names,
// even with the most cutoffs.

// The first bits of a hint select a shard, and the others a bit in it.
const (
	cutoffShardBits = 8
	hintsPerShard   = 1 << (wire.CutoffHintBits - cutoffShardBits)
)

// cutoffIndex finds the cutoffs of a key. It is immutable, so any goroutine may use it. A purge copies the shards that
// it changes, and shares the others.
type cutoffIndex struct {
	lineageID epaxos.LineageID
	allKeys   wire.Cutoff // zero if there is none
	newest    wire.Cutoff // of all, likewise
	// These have the lengths of the purged prefixes in ascending order, and perhaps some that were folded since.
	keyPrefixLengths, jobPrefixLengths []uint32
	hasJobs                            bool
	shards                             [1 << cutoffShardBits]*cutoffShard
}

type cutoffShard struct {
	hints   [hintsPerShard / 64]uint64
	cutoffs []wire.Cutoff // sorted by their hints
}

// hinter computes the hints of a name and of its beginnings, with FNV-1a. They are part of the saved state.
type hinter uint32

func newHinter(queue string) hinter { return hinter(2166136261).add(queue) }

func (h hinter) add(text string) hinter {
	for i := range len(text) {
		h = (h ^ hinter(text[i])) * 16777619
	}
	return h
}

// hint multiplies by the golden ratio, because the last byte hardly affects the high bits of FNV.
func (h hinter) hint() uint32 { return uint32(h) * 0x9e3779b1 >> (32 - wire.CutoffHintBits) }

// hides reports whether a purge has followed a change of a key. before has the instances before the change.
func (x *cutoffIndex) hides(key string, before *wire.InstanceSet) bool {
	switch {
	case !isAfter(&x.newest, before):
		return false
	case isAfter(&x.allKeys, before), x.hidesName("", key, x.keyPrefixLengths, before):
		return true
	}
	if marked, isMarker := wire.CutMarker(key); isMarker && x.hidesName("", marked, nil, before) {
		return true
	}
	if !x.hasJobs {
		return false
	}
	job, isJob := wire.ParseJobKey(key)
	return isJob && x.hidesName(job.Queue, job.ID, x.jobPrefixLengths, before)
}

func isAfter(cutoff *wire.Cutoff, before *wire.InstanceSet) bool {
	return cutoff != nil && cutoff.Sequence > 0 && !before.Has(cutoff.Instance)
}

// hidesName looks up a key or the ID of a job, and its beginnings with some lengths.
func (x *cutoffIndex) hidesName(queue, name string, prefixLengths []uint32, before *wire.InstanceSet) bool {
	h, hashed := newHinter(queue), 0
	hidesUpTo := func(end int, isPrefix bool) bool {
		h, hashed = h.add(name[hashed:end]), end
		if !x.hasHint(h.hint()) {
			return false
		}
		hash := wire.PurgedName{Name: name[:end], IsPrefix: isPrefix, Queue: queue}.Hash(x.lineageID)
		return isAfter(x.find(h.hint(), hash), before)
	}
	for _, length := range prefixLengths {
		if int(length) > len(name) {
			break
		}
		if hidesUpTo(int(length), true) {
			return true
		}
	}
	return hidesUpTo(len(name), false)
}

func (x *cutoffIndex) hasHint(hint uint32) bool {
	shard := x.shards[hint/hintsPerShard]
	return shard != nil && shard.hints[hint%hintsPerShard/64]>>(hint%64)&1 == 1
}

// find returns the cutoff of a single name, or nil.
func (x *cutoffIndex) find(hint uint32, hash wire.NameHash) *wire.Cutoff {
	if !x.hasHint(hint) {
		return nil
	}
	all := x.shards[hint/hintsPerShard].cutoffs
	i, _ := slices.BinarySearchFunc(all, hint, func(c wire.Cutoff, hint uint32) int { return cmp.Compare(c.Hint, hint) })
	for ; i < len(all) && all[i].Hint == hint; i++ {
		if all[i].Hash == hash {
			return &all[i]
		}
	}
	return nil
}

// changed returns an index without some cutoffs, and with new ones, which replace those of the same names.
func (x *cutoffIndex) changed(removed, added []wire.Cutoff, allKeys wire.Cutoff) *cutoffIndex {
	next := *x
	next.allKeys = allKeys
	next.noteNewest(allKeys)
	isDropped := map[wire.NameHash]bool{}
	var isChanged [len(x.shards)]bool
	var addedTo [len(x.shards)][]wire.Cutoff
	for _, cutoff := range slices.Concat(removed, added) {
		isDropped[cutoff.Hash] = true
		isChanged[cutoff.Hint/hintsPerShard] = true
	}
	for _, cutoff := range added {
		addedTo[cutoff.Hint/hintsPerShard] = append(addedTo[cutoff.Hint/hintsPerShard], cutoff)
		next.noteNewest(cutoff)
		next.noteKind(cutoff)
	}
	for i, shard := range x.shards {
		if !isChanged[i] {
			continue
		}
		var kept []wire.Cutoff
		if shard != nil {
			kept = slices.DeleteFunc(slices.Clone(shard.cutoffs), func(c wire.Cutoff) bool { return isDropped[c.Hash] })
		}
		next.shards[i] = newCutoffShard(append(kept, addedTo[i]...))
	}
	return &next
}

func (x *cutoffIndex) noteNewest(cutoff wire.Cutoff) {
	if cutoff.Sequence > x.newest.Sequence {
		x.newest = cutoff
	}
}

// noteKind makes lookups try the kind and the length of a cutoff.
func (x *cutoffIndex) noteKind(cutoff wire.Cutoff) {
	lengths := &x.keyPrefixLengths
	if cutoff.IsOfJobs {
		lengths, x.hasJobs = &x.jobPrefixLengths, true
	}
	if at, found := slices.BinarySearch(*lengths, cutoff.Length); cutoff.IsPrefix && !found {
		*lengths = slices.Insert(slices.Clip(*lengths), at, cutoff.Length) // a copy, because an older index shares them
	}
}

func newCutoffShard(cutoffs []wire.Cutoff) *cutoffShard {
	slices.SortFunc(cutoffs, func(a, b wire.Cutoff) int { return cmp.Compare(a.Hint, b.Hint) })
	shard := &cutoffShard{cutoffs: cutoffs}
	for i := range cutoffs {
		hint := cutoffs[i].Hint
		shard.hints[hint%hintsPerShard/64] |= 1 << (hint % 64)
	}
	return shard
}
