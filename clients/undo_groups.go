package clients

import (
	"fmt"
	"slices"
)

// Selected parts that share a key form a group, unless all of them only add to that key. If one part of a group stays,
// all stay. Otherwise, an undo could stop between two selected changes of a key, and restore a value that is wrong:
//
//	k: good ── garbage ── garbage,off ── healed     The first and the third write are selected.
//	                                                The second stays, and so the first. So the third must stay, too.
//
// A pass learns from the older parts which groups stay, so we repeat it until it has found no further one.

// undoCause is why a part stays. The zero value means that it need not.
type undoCause struct {
	reason  string
	key     string // the key that the reason is about, if there is one
	request string // the request that it is about
}

// reasonFor explains why the change of a key by a request stays.
func (c *undoCause) reasonFor(key, request string) string {
	switch {
	case c.key != "" && c.key != key:
		return fmt.Sprintf("blocked by %q: %s", c.key, c.reason)
	case c.key == "" && c.reason != "" && c.request != request:
		return fmt.Sprintf("blocked by request %s: %s", c.request, c.reason)
	default:
		return c.reason
	}
}

// undoGroups is a union-find structure of the keys that link parts, see undoKeys.linksParts. Other keys take no memory.
type undoGroups struct {
	keys         *undoKeys
	parentByKey  map[uint32]uint32     // a key without a parent is the root of its group
	causeByRoot  map[uint32]*undoCause // of the groups that stay: the first cause that was found, which is the newest
	hasNewCauses bool                  // whether earlier decisions of this pass may be outdated
}

func newUndoGroups(keys *undoKeys) *undoGroups {
	return &undoGroups{keys: keys, parentByKey: map[uint32]uint32{}, causeByRoot: map[uint32]*undoCause{}}
}

func (g *undoGroups) rootOf(key uint32) uint32 {
	root := key
	for parent, has := g.parentByKey[root]; has; parent, has = g.parentByKey[root] {
		root = parent
	}
	for key != root {
		next := g.parentByKey[key]
		g.parentByKey[key] = root
		key = next
	}
	return root
}

// join adds a part to its group. own is why this part stays by itself, or zero. It returns why the group stays, or own
// if there is no other cause.
func (g *undoGroups) join(part *undoPart, own undoCause) undoCause {
	links := func(c undoChange) bool { return g.keys.linksParts(c.KeyNumber) }
	first := slices.IndexFunc(part.Changes, links)
	if first < 0 {
		return own
	}
	root := g.rootOf(part.Changes[first].KeyNumber)
	for _, c := range part.Changes[first+1:] {
		if links(c) {
			g.merge(root, g.rootOf(c.KeyNumber))
		}
	}
	if cause := g.causeByRoot[root]; cause != nil {
		return *cause
	}
	if own.reason != "" {
		g.causeByRoot[root], g.hasNewCauses = new(own), true
	}
	return own
}

// merge adds the group with the root other to that with the given root.
func (g *undoGroups) merge(root, other uint32) {
	if root == other {
		return
	}
	g.parentByKey[other] = root
	ours, theirs := g.causeByRoot[root], g.causeByRoot[other]
	delete(g.causeByRoot, other)
	if (ours == nil) != (theirs == nil) {
		g.hasNewCauses = true
	}
	if ours == nil && theirs != nil {
		g.causeByRoot[root] = theirs
	}
}

// settleGroups finds the groups that stay, unless they are known for the history that has been read.
func (u *Undo) settleGroups() error {
	if u.groups != nil {
		return nil
	}
	groups := newUndoGroups(&u.history.keys)
	for again := groups.keys.hasLinks(); again; again = groups.hasNewCauses {
		groups.hasNewCauses = false
		for _, err := range u.pass(groups) {
			if err != nil {
				return err
			}
		}
	}
	u.groups = groups
	return nil
}
