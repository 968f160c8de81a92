package state

import (
	"cmp"
	"slices"
	"sort"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// History and watches ask for each change whether a purge hides it. The state only has hashes of the purged names, so
// we look up the key, and its beginning for each length that a purged prefix has.
//
// A secure hash of each would take longer than the rest of the work for a change. So each cutoff also has a hint, a
// short hash that one pass over a key yields for all its beginnings. A Bloom filter of the hints rules out more than 99
// of 100 names, even with the most cutoffs.

const (
	cutoffShardCount = 256
	// filterWordsPerShard gives each cutoff at least 32 bits.
	filterWordsPerShard = 128
)

// shardOf returns the shard of a hint, by its first 8 bits.
func shardOf(hint uint32) uint32 { return hint >> 24 }

// filterBitsOf returns three bits in one word of the filter of a shard, by the other bits of a hint.
func filterBitsOf(hint uint32) (word uint32, bits uint64) {
	return hint >> 17 % filterWordsPerShard, 1<<(hint%64) | 1<<(hint>>6%64) | 1<<(hint>>11%64)
}

// cutoffIndex finds the cutoffs of a key. It is immutable, so any goroutine may use it. A purge copies the shards that
// it changes, and shares the others.
type cutoffIndex struct {
	lineageID epaxos.LineageID
	allKeys   wire.Cutoff // zero if there is none
	newest    wire.Cutoff // of all, likewise
	// These have the lengths of the purged prefixes in ascending order, and perhaps some that were folded since.
	keyPrefixLengths, jobPrefixLengths []uint32
	hasJobs                            bool
	shards                             [cutoffShardCount]*cutoffShard
}

type cutoffShard struct {
	filter  [filterWordsPerShard]uint64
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

// hint mixes the bits, because the last byte hardly affects some of them in FNV.
func (h hinter) hint() uint32 {
	mixed := uint32(h) * 0x9e3779b1
	return mixed ^ mixed>>16
}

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
	h, hashed := newHinter(queue), uint32(0)
	for _, length := range prefixLengths {
		if int(length) > len(name) {
			break
		}
		h, hashed = h.add(name[hashed:length]), length
		if !x.mayHave(h.hint()) {
			continue
		}
		if x.isPurgedAfter(h, wire.PurgedName{Name: name[:length], IsPrefix: true, Queue: queue}, before) {
			return true
		}
	}
	h = h.add(name[hashed:])
	return x.mayHave(h.hint()) && x.isPurgedAfter(h, wire.PurgedName{Name: name, Queue: queue}, before)
}

// isPurgedAfter only computes the secure hash of a name if a cutoff has its whole hint.
func (x *cutoffIndex) isPurgedAfter(h hinter, name wire.PurgedName, before *wire.InstanceSet) bool {
	return len(x.withHint(h.hint())) > 0 && isAfter(x.find(h.hint(), name.Hash(x.lineageID)), before)
}

func (x *cutoffIndex) mayHave(hint uint32) bool {
	shard := x.shards[shardOf(hint)]
	word, bits := filterBitsOf(hint)
	return shard != nil && shard.filter[word]&bits == bits
}

// withHint returns the cutoffs that have a hint.
func (x *cutoffIndex) withHint(hint uint32) []wire.Cutoff {
	shard := x.shards[shardOf(hint)]
	if shard == nil {
		return nil
	}
	all := shard.cutoffs
	first := sort.Search(len(all), func(i int) bool { return all[i].Hint >= hint })
	end := first
	for end < len(all) && all[end].Hint == hint {
		end++
	}
	return all[first:end]
}

// find returns the cutoff of a single name, or nil.
func (x *cutoffIndex) find(hint uint32, hash wire.NameHash) *wire.Cutoff {
	candidates := x.withHint(hint)
	if i := slices.IndexFunc(candidates, func(c wire.Cutoff) bool { return c.Hash == hash }); i >= 0 {
		return &candidates[i]
	}
	return nil
}

// changed returns an index without some cutoffs, and with new ones, which replace those of the same names.
func (x *cutoffIndex) changed(removed, added []wire.Cutoff, allKeys wire.Cutoff) *cutoffIndex {
	next := *x
	next.allKeys = allKeys
	next.noteNewest(allKeys)
	isDropped := map[wire.NameHash]bool{}
	var isChanged [cutoffShardCount]bool
	var addedTo [cutoffShardCount][]wire.Cutoff
	for _, cutoff := range slices.Concat(removed, added) {
		isDropped[cutoff.Hash] = true
		isChanged[shardOf(cutoff.Hint)] = true
	}
	for _, cutoff := range added {
		addedTo[shardOf(cutoff.Hint)] = append(addedTo[shardOf(cutoff.Hint)], cutoff)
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
		word, bits := filterBitsOf(cutoffs[i].Hint)
		shard.filter[word] |= bits
	}
	return shard
}
