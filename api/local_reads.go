package api

import (
	"cmp"
	"slices"
)

// LocalPrefix names the local readers of a prefix: the voters that serve linearizable reads of its keys without asking
// other replicas. In return, each write of these keys waits until all of them know it. See docs/local-reads.md.
type LocalPrefix struct {
	Prefix  string      `json:"prefix"` // valid UTF-8; the empty prefix contains all keys
	Readers []ReplicaID `json:"readers"`
}

func (l LocalPrefix) equal(other LocalPrefix) bool {
	return l.Prefix == other.Prefix && slices.Equal(l.Readers, other.Readers)
}

// SetLocalReaders replaces the local readers of a prefix. Without readers, it removes the prefix.
func (m *Members) SetLocalReaders(prefix string, readers []ReplicaID) {
	all := slices.DeleteFunc(slices.Clone(m.LocalReads), func(l LocalPrefix) bool { return l.Prefix == prefix })
	if len(readers) > 0 {
		all = append(all, LocalPrefix{Prefix: prefix, Readers: readers})
	}
	m.LocalReads = sortedLocalReads(all)
}

// IsLocalReader reports whether a replica is a local reader of any prefix.
func (m *Members) IsLocalReader(id ReplicaID) bool {
	return slices.ContainsFunc(m.LocalReads, func(l LocalPrefix) bool { return slices.Contains(l.Readers, id) })
}

// sortedLocalReads returns a deep copy in the order of the cluster, without repeated readers.
func sortedLocalReads(all []LocalPrefix) (sorted []LocalPrefix) {
	for _, l := range all {
		l.Readers = slices.Compact(slices.Sorted(slices.Values(l.Readers)))
		sorted = append(sorted, l)
	}
	slices.SortFunc(sorted, func(a, b LocalPrefix) int { return cmp.Compare(a.Prefix, b.Prefix) })
	return sorted
}
