package ttl

import (
	"math"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// We need to know both "which timer ends next?" and "has a key in this range expired?". A heap only answers the first.
// So the timers form a balanced tree by key, in which each node also knows the earliest end below it.

// never is later than the end of any TTL.
const never = time.Duration(math.MaxInt64)

// timer measures the TTL of one key. It is also a node of the AVL tree. The nil timer is the empty tree.
type timer struct {
	wire.Timer
	expiresAt time.Duration
	batched   bool // whether it belongs to an expiryBatch
	height    int8 // of its subtree

	left, right  *timer
	earliestEnds [timerFilterCount]time.Duration // the first end among the selected timers of this subtree
}

// timerFilter specifies the timers that a search considers.
type timerFilter int

const (
	allTimers timerFilter = iota
	unbatchedTimers
	timerFilterCount
)

// end returns when the timer expires, or never if it is not selected.
func (t *timer) end(s timerFilter) time.Duration {
	if t.batched && s == unbatchedTimers {
		return never
	}
	return t.expiresAt
}

// earliestEnd returns when the first selected timer of the tree expires, or never.
func (t *timer) earliestEnd(s timerFilter) time.Duration {
	if t == nil {
		return never
	}
	return t.earliestEnds[s]
}

// find returns the timer of a key, or nil.
func (t *timer) find(key string) *timer {
	for t != nil && t.Key != key {
		if key < t.Key {
			t = t.left
		} else {
			t = t.right
		}
	}
	return t
}

// findEarliest returns the selected timer that expires first. There must be one.
func (t *timer) findEarliest(s timerFilter) *timer {
	for t.end(s) != t.earliestEnds[s] {
		if t.left.earliestEnd(s) == t.earliestEnds[s] {
			t = t.left
		} else {
			t = t.right
		}
	}
	return t
}

// findDue returns a selected timer that expires by the given time and has a key in [from, end), or nil. An empty end
// means that there is no upper bound.
func (t *timer) findDue(s timerFilter, from, end string, by time.Duration) *timer {
	switch {
	case t == nil || t.earliestEnds[s] > by:
		return nil
	case t.Key < from:
		return t.right.findDue(s, from, end, by)
	case end != "" && t.Key >= end:
		return t.left.findDue(s, from, end, by)
	case t.end(s) <= by:
		return t
	}
	if due := t.left.findDue(s, from, end, by); due != nil {
		return due
	}
	return t.right.findDue(s, from, end, by)
}

// put adds a timer, or replaces the one with its key, and returns the new root. A timer of the tree must be put again
// after it has changed.
func (t *timer) put(added *timer) *timer {
	switch {
	case t == nil:
		t = added
	case added.Key < t.Key:
		t.left = t.left.put(added)
	case added.Key > t.Key:
		t.right = t.right.put(added)
	default:
		added.left = t.left
		added.right = t.right
		t = added
	}
	return t.balance()
}

// remove removes the timer of a key, which must exist, and returns the new root.
func (t *timer) remove(key string) *timer {
	switch {
	case key < t.Key:
		t.left = t.left.remove(key)
	case key > t.Key:
		t.right = t.right.remove(key)
	case t.right == nil:
		return t.left
	default:
		next := t.right
		for next.left != nil {
			next = next.left
		}
		right := t.right.remove(next.Key)
		next.left = t.left
		next.right = right
		t = next
	}
	return t.balance()
}

// balance restores the invariants after a subtree has changed, and returns the new root.
func (t *timer) balance() *timer {
	switch tilt := t.balanceFactor(); {
	case tilt > 1:
		if t.right.balanceFactor() < 0 {
			t.right = t.right.rotateRight()
		}
		return t.rotateLeft()
	case tilt < -1:
		if t.left.balanceFactor() > 0 {
			t.left = t.left.rotateLeft()
		}
		return t.rotateRight()
	default:
		return t.updateFromSubtrees()
	}
}

// balanceFactor returns by how much the right subtree is higher than the left one.
func (t *timer) balanceFactor() int8 { return t.right.treeHeight() - t.left.treeHeight() }

func (t *timer) treeHeight() int8 {
	if t == nil {
		return 0
	}
	return t.height
}

func (t *timer) rotateLeft() *timer {
	root := t.right
	t.right = root.left
	root.left = t.updateFromSubtrees()
	return root.updateFromSubtrees()
}

func (t *timer) rotateRight() *timer {
	root := t.left
	t.left = root.right
	root.right = t.updateFromSubtrees()
	return root.updateFromSubtrees()
}

// updateFromSubtrees computes height and earliestEnds from the subtrees, and returns t.
func (t *timer) updateFromSubtrees() *timer {
	t.height = 1 + max(t.left.treeHeight(), t.right.treeHeight())
	for s := range timerFilterCount {
		t.earliestEnds[s] = min(t.end(s), t.left.earliestEnd(s), t.right.earliestEnd(s))
	}
	return t
}
