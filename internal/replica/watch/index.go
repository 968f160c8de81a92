package watch

import (
	"bytes"
	"iter"
	"slices"
	"strings"
)

// Thousands of polls can wait for a change, and each write must wake those that watch its key. Comparing it with all of
// them would slow down every write. So the polls are in a tree of prefixes: a write of "users/7" does not visit a watch
// of "orders/".

// pollIndex finds the waiting polls whose ranges may contain a key. It is a radix tree of the common prefixes of their
// ranges. The zero value is empty.
type pollIndex struct {
	prefix string
	// polls are those with exactly this prefix. Except at the root, there is a poll or there are two children.
	polls           []*poll
	childFirstBytes []byte       // for each child, the byte after prefix
	children        []*pollIndex // in no particular order
}

// prefixBytesMax limits the prefixes in the index, and thus its memory and depth.
const prefixBytesMax = 512

// commonPrefix returns a prefix of all keys in [from, end).
func commonPrefix(from, end string) string {
	n := commonPrefixLength(from, end)
	if n < len(from) && n == len(end)-1 && from[n]+1 == end[n] { // end is the first key after a prefix
		n++
	}
	return from[:min(n, prefixBytesMax)]
}

// commonPrefixLength returns the length of the longest common prefix of two strings.
func commonPrefixLength(a, b string) (n int) {
	for n < len(a) && n < len(b) && a[n] == b[n] {
		n++
	}
	return n
}

// branchOf returns the index of the only child that can have a prefix of s, or -1. s must begin with x.prefix.
func (x *pollIndex) branchOf(s string) int {
	if len(s) == len(x.prefix) {
		return -1
	}
	return bytes.IndexByte(x.childFirstBytes, s[len(x.prefix)])
}

func (x *pollIndex) addChild(child *pollIndex) {
	x.childFirstBytes, x.children = append(x.childFirstBytes, child.prefix[len(x.prefix)]), append(x.children, child)
}

func (x *pollIndex) add(p *poll) {
	s := commonPrefix(p.From, p.End)
	for len(x.prefix) < len(s) {
		i := x.branchOf(s)
		if i < 0 {
			i = len(x.children)
			x.addChild(&pollIndex{prefix: strings.Clone(s)})
		}
		if child := x.children[i]; !strings.HasPrefix(s, child.prefix) {
			x.children[i] = &pollIndex{prefix: child.prefix[:commonPrefixLength(s, child.prefix)]}
			x.children[i].addChild(child)
		}
		x = x.children[i]
	}
	p.listIndex, x.polls = len(x.polls), append(x.polls, p)
}

func (x *pollIndex) remove(p *poll) { x.removeAt(commonPrefix(p.From, p.End), p) }

func (x *pollIndex) removeAt(s string, p *poll) {
	i := x.branchOf(s)
	if i < 0 {
		last := len(x.polls) - 1
		x.polls[p.listIndex] = x.polls[last]
		x.polls[p.listIndex].listIndex = p.listIndex
		x.polls = deleteAt(x.polls, last)
		return
	}
	child := x.children[i]
	child.removeAt(s, p)
	switch {
	case len(child.polls) > 0:
	case len(child.children) == 0:
		x.childFirstBytes, x.children = deleteAt(x.childFirstBytes, i), deleteAt(x.children, i)
	case len(child.children) == 1:
		x.children[i] = child.children[0]
	}
}

// deleteAt removes an element, and releases the spare capacity if it has become most of the slice. No user's limit
// counts that memory.
func deleteAt[T any](s []T, i int) []T {
	s = slices.Delete(s, i, i+1)
	if len(s) < cap(s)/4 {
		return append([]T(nil), s...)
	}
	return s
}

// candidates returns the polls whose common prefix is a prefix of the key. The caller may remove the current poll.
func (x *pollIndex) candidates(key string) iter.Seq[*poll] {
	return func(yield func(*poll) bool) {
		for node := x; node != nil; {
			polls := node.polls
			node = node.childFor(key) // before a removal changes the tree
			for _, p := range slices.Backward(polls) {
				if !yield(p) {
					return
				}
			}
		}
	}
}

// childFor returns the child whose prefix is a prefix of the key, or nil. The key must begin with x.prefix.
func (x *pollIndex) childFor(key string) *pollIndex {
	n := len(x.prefix)
	if i := x.branchOf(key); i >= 0 && strings.HasPrefix(key[n:], x.children[i].prefix[n:]) {
		return x.children[i]
	}
	return nil
}
