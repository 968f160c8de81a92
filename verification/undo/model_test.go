package undo

import (
	"slices"
	"strconv"
	"strings"
	"time"
)

// part is what an undo must take back as a whole: a request, or one key of a batch.
type part struct {
	*request
	writes     []write
	keptWrites []write // of jobs, if undos keep these
	isFinal    bool
	isUndone   bool
}

// request is what the parts of a request share.
type request struct {
	user, command string
	build         string // as the function of its command has reported it
	began, ended  time.Time
	isKeyed       bool // whether it has an idempotency key
	isOfAgent     bool // whether it has the session of the agent, instead of that of its user
	hasOwnID      bool // whether it is certainly a single request in the history
}

type write struct {
	key   string
	kind  writeKind
	value value
	delta int64
}

type writeKind uint8

const (
	put writeKind = iota
	del
	add
	addWithTTL // it creates its key
)

// value is a key as the model sees it.
type value struct {
	text   string
	hasTTL bool
}

// shortLived is the text of the values whose TTL ends before each undo.
const shortLived = "short"

func putOf(key, text string) write { return write{key: key, value: value{text: text}} }

func (w write) isAdd() bool { return w.kind == add || w.kind == addWithTTL }

func (p *part) allWrites() []write { return slices.Concat(p.writes, p.keptWrites) }

func (p *part) hasPrefix(prefix string) bool {
	return slices.ContainsFunc(p.allWrites(), func(w write) bool { return strings.HasPrefix(w.key, prefix) })
}

func (p *part) onlyDeletes() bool {
	return !slices.ContainsFunc(p.allWrites(), func(w write) bool { return w.kind != del })
}

// undoInModel takes back the selected parts that nothing blocks. It returns those that it takes back, and those that are
// conflicts.
func undoInModel(parts []*part, isSelected func(*part) bool) (undone, conflicts []*part) {
	selected := slices.DeleteFunc(slices.Clone(parts), func(p *part) bool { return !isSelected(p) })
	isWritten := map[string]bool{}
	for _, p := range selected {
		for _, w := range p.writes {
			isWritten[w.key] = isWritten[w.key] || !w.isAdd()
		}
	}
	selected = slices.DeleteFunc(selected, func(p *part) bool { return p.isUndone })
	stays := map[*part]bool{}
	for _, p := range parts {
		stays[p] = !p.isUndone && (p.isFinal || !isSelected(p))
	}
	for hasGrown := true; hasGrown; {
		hasGrown = false
		isHeld := map[string]bool{} // the keys with a selected change that stays
		for _, p := range selected {
			for _, w := range p.writes {
				isHeld[w.key] = isHeld[w.key] || stays[p] && isWritten[w.key]
			}
		}
		isOverwritten, isAddedTo := map[string]bool{}, map[string]bool{}
		isBlocked := func(w write) bool { return isHeld[w.key] || isOverwritten[w.key] || isAddedTo[w.key] && w.kind != add }
		for _, p := range slices.Backward(parts) {
			if !p.isUndone && !stays[p] && slices.ContainsFunc(p.writes, isBlocked) {
				stays[p], hasGrown = true, true
				conflicts = append(conflicts, p)
			}
			for _, w := range p.writes {
				isAddedTo[w.key] = isAddedTo[w.key] || stays[p] && w.isAdd()
				isOverwritten[w.key] = isOverwritten[w.key] || stays[p] && !w.isAdd()
			}
		}
	}
	isRestored := map[string]bool{}
	for _, p := range selected {
		if !stays[p] && leavesTrace(parts, p, isRestored) {
			undone = append(undone, p)
		}
	}
	for _, p := range undone {
		p.isUndone = true
	}
	return undone, conflicts
}

// leavesTrace reports whether an undo that takes back a part writes anything for it. It does not if the part has only
// replaced what would be gone by now with what is gone. A later undo then finds that part like any other. isRestored has
// the keys of the older parts that the undo writes, and gets those of this one.
func leavesTrace(parts []*part, p *part, isRestored map[string]bool) bool {
	if len(p.writes) == 1 {
		w := p.writes[0]
		if (w.kind == del || w.value.text == shortLived) && !isRestored[w.key] {
			_, isRestored[w.key] = replay(parts[:slices.Index(parts, p)])[w.key]
			return isRestored[w.key]
		}
	}
	for _, w := range p.writes {
		isRestored[w.key] = true
	}
	return len(p.writes) > 0
}

// replay returns the keys after the writes of the parts that stay.
func replay(parts []*part) map[string]value {
	keys := map[string]value{}
	for _, p := range parts {
		writes := p.keptWrites
		if !p.isUndone {
			writes = p.allWrites()
		}
		for _, w := range writes {
			switch v := keys[w.key]; {
			case w.kind == del || w.value.text == shortLived:
				delete(keys, w.key)
			case w.kind == put:
				keys[w.key] = w.value
			default:
				sum, _ := strconv.ParseInt(v.text, 10, 64)
				keys[w.key] = value{strconv.FormatInt(sum+w.delta, 10), v.hasTTL || w.kind == addWithTTL}
			}
		}
	}
	return keys
}
