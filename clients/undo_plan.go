package clients

import (
	"cmp"
	"fmt"
	"hash/maphash"
	"iter"
	"maps"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// The second stage of an undo: one pass over the history, from the newest part to the oldest. A part is a request, or a
// piece of one that can be taken back alone. It "stays" if the undo does not take it back. Such a part blocks the
// earlier ones on its keys, which then stay, too.
//
//	a: 100 ── 70 ──────── 69     The transfer is selected, and the withdrawal from a stays.
//	b: 100 ── 130                So the transfer stays, also for b.
//
// The later selected parts on these keys stay as well, see undo_groups.go.

// undoDecision is what happens to a selected part.
type undoDecision struct {
	part         *undoPart
	actions      []UndoAction // for each change
	writes       []undoWrite  // the newest change first; none unless the part is to be taken back now
	wasTakenBack bool         // whether the history has an undo of it
	ownCause     undoCause    // why the part would stay even without its group
	groupCause   undoCause    // why its group stays
}

// causeFor returns the cause that best explains why the change of a key stays.
func (d *undoDecision) causeFor(key string) *undoCause {
	if d.ownCause.reason != "" && (d.ownCause.key == key || d.ownCause.key == "") {
		return &d.ownCause
	}
	return &d.groupCause
}

// undoWrite takes back one change.
type undoWrite struct {
	change       *undoChange
	op           Op
	counterAfter int64 // the sum that an opposite add produces
}

func (w *undoWrite) isOppositeAdd() bool { return w.op.op.Kind == wire.OpAdd }

// undoPass is one walk backwards through the history. It remembers, for each key, what has happened after the part that
// it has reached.
type undoPass struct {
	*Undo
	groups         *undoGroups
	laterChanges   []laterKeyChanges // by the number of a key
	counterValues  map[uint32]int64  // the value of each counter after the writes that are planned so far
	undoneAdds     map[undoneAddID]bool
	blockerTexts   []string // texts such as "ann changed it again at ...", see blockerOf
	blockerNumbers map[string]uint32
}

// laterKeyChanges sums up the changes of a key that follow the position of the pass.
type laterKeyChanges struct {
	// undoneUntilHash is set while the pass walks through changes that an earlier undo has taken back. It is the hash of
	// the oldest of them, whose old value that undo has restored.
	undoneUntilHash uint64
	keptAddCount    uint32 // how many adds stay
	blockerNumber   uint32 // the index in undoPass.blockerTexts for the first change that stays
	isOverwritten   bool   // whether a put or a delete stays
	hasExpired      bool   // whether the value at this position is gone by itself: it has expired, or would have
	isWritten       bool   // whether the undo writes the key
}

// undoneAddID names an add whose opposite an undo has written. It includes the key, so that a user who may write one
// key cannot speak for another.
type undoneAddID struct {
	key uint32
	id  wire.ChangeID
}

// decisions iterates over the selected parts, the newest first.
func (u *Undo) decisions() iter.Seq2[*undoDecision, error] {
	if err := u.settleGroups(); err != nil {
		return func(yield func(*undoDecision, error) bool) { yield(nil, err) }
	}
	return u.pass(u.groups)
}

// pass is decisions with what is known about the groups so far. It adds what it finds out about them.
func (u *Undo) pass(groups *undoGroups) iter.Seq2[*undoDecision, error] {
	return func(yield func(*undoDecision, error) bool) {
		p := &undoPass{
			Undo:           u,
			groups:         groups,
			laterChanges:   make([]laterKeyChanges, len(u.history.keys.byNumber)),
			counterValues:  maps.Clone(u.history.keys.counterValues),
			undoneAdds:     map[undoneAddID]bool{},
			blockerNumbers: map[string]uint32{},
		}
		for part, err := range u.history.spool.backward() {
			switch {
			case err != nil:
				yield(nil, err)
				return
			case !part.IsSelected:
				p.noteKeptPart(part)
			case !yield(p.decide(part), nil):
				return
			}
		}
	}
}

// decide decides whether a selected part is taken back, and records the effect on its keys for the older parts.
func (p *undoPass) decide(part *undoPart) *undoDecision {
	stays := func(action UndoAction, own, group undoCause) *undoDecision {
		p.noteKeptPart(part)
		actions := slices.Repeat([]UndoAction{action}, len(part.Changes))
		return &undoDecision{part: part, actions: actions, ownCause: own, groupCause: group}
	}
	if part.IsKept {
		return stays(UndoKeep, part.cause("it belongs to a job", ""), undoCause{})
	}
	if part.IsFinal {
		own := part.cause("it is final: a step of a lock or a job, or a request that has said so", "")
		return stays(UndoSkip, own, p.groups.join(part, own))
	}
	d, after := p.planPartUndo(part)
	var group undoCause
	if !d.wasTakenBack {
		group = p.groups.join(part, d.ownCause)
	}
	switch {
	case d.ownCause.reason == "" && (group.reason == "" || len(d.writes) == 0):
		p.noteUndonePart(part, after)
		return d
	case p.isRestoredByHand(part):
		return stays(UndoDone, undoCause{}, undoCause{})
	default:
		return stays(UndoConflict, d.ownCause, group)
	}
}

// cause returns a reason why this part stays. key is the key that the reason is about, or "".
func (part *undoPart) cause(reason, key string) undoCause {
	return undoCause{reason: reason, key: key, request: part.Request}
}

// plannedKey is a copy of the state of a key, on which planPartUndo tries out whether a part can be taken back.
type plannedKey struct {
	laterKeyChanges
	counterValue int64
}

// planPartUndo returns the writes that take back a part, and its keys after them. If the decision has a cause, the
// part cannot be taken back. It changes nothing.
func (p *undoPass) planPartUndo(part *undoPart) (d *undoDecision, after map[uint32]plannedKey) {
	d = &undoDecision{part: part, actions: make([]UndoAction, len(part.Changes))}
	after = make(map[uint32]plannedKey, len(part.Changes))
	isPartlyUndone := false
	for i := range slices.Backward(part.Changes) {
		c := &part.Changes[i]
		k, isPlanned := after[c.KeyNumber]
		if !isPlanned {
			k = plannedKey{p.laterChanges[c.KeyNumber], p.counterValues[c.KeyNumber]}
		}
		d.actions[i] = UndoDone
		switch {
		case p.skipIfUndone(c, &k):
			isPartlyUndone = true
		case part.Obstacle != "":
			return &undoDecision{ownCause: part.cause(part.Obstacle, "")}, nil
		case p.needsNoWrite(c, &k):
			k.hasExpired = true
		default:
			op, reason := p.planChangeUndo(c, &k)
			if reason != "" {
				return &undoDecision{ownCause: part.cause(reason, c.Key)}, nil
			}
			k.isWritten = true
			d.writes = append(d.writes, undoWrite{c, op, k.counterValue})
			d.actions[i] = actionOf(op)
		}
		after[c.KeyNumber] = k
	}
	if len(d.writes) > 0 {
		d.ownCause = part.cause(p.whyNotWritten(part, isPartlyUndone), "")
	}
	d.wasTakenBack = isPartlyUndone && len(d.writes) == 0
	return d, after
}

// needsNoWrite reports whether the values before and after a change would both be gone by now. A later change that
// stays then blocks nothing, unless the undo would restore the value of that change, and so stop between two selected
// changes.
func (p *undoPass) needsNoWrite(c *undoChange, k *plannedKey) bool {
	isGone := !p.existsUnexpired(c.Old) && (k.hasExpired || c.Type == EventDelete)
	isBlocked := k.isOverwritten || k.keptAddCount > 0
	return isGone && !(isBlocked && k.isWritten && p.history.keys.linksParts(c.KeyNumber))
}

func actionOf(op Op) UndoAction {
	if op.op.Kind == wire.OpDelete {
		return UndoDelete
	}
	return UndoRestore
}

// whyNotWritten returns why a part stays although no later change blocks it, or "".
func (p *undoPass) whyNotWritten(part *undoPart, isPartlyUndone bool) string {
	switch {
	case isPartlyUndone:
		return "only a part of its request has been taken back"
	case p.refusalByPart[part.Number] != "":
		return p.refusalByPart[part.Number]
	case p.hasGivenUp:
		return "the keys of its request keep changing: pause their writers, and repeat the undo"
	default:
		return ""
	}
}

// planChangeUndo returns the operation that takes back a change, and sets k to the state before that change. If it
// cannot be taken back, it returns the reason.
func (p *undoPass) planChangeUndo(c *undoChange, k *plannedKey) (op Op, reason string) {
	switch {
	case p.history.isExcluded(c.Key):
		return op, "some voters keep no history of it"
	case k.isOverwritten:
		return op, p.blockerTexts[k.blockerNumber]
	case c.Type == EventAdd && needsOppositeAdd(c, k):
		k.counterValue -= c.Delta
		return OpAdd(c.Key, -c.Delta), ""
	case k.keptAddCount > 0:
		return op, p.blockerTexts[k.blockerNumber]
	case c.Type == EventAdd && !k.hasExpired && !isLastAdd(c, k):
		return op, "it has set the TTL of a counter, at the same time as other additions"
	}
	k.counterValue, k.hasExpired = numberIn(c.Old), !p.existsUnexpired(c.Old)
	switch old := c.Old; {
	case k.hasExpired:
		return OpDelete(c.Key), ""
	case old.Expires.IsZero():
		return OpPut(c.Key, old.Value), ""
	case old.Lock:
		return OpPut(c.Key, old.Value, AsLock(WithExpiry(old.Expires))), ""
	default:
		return OpPut(c.Key, old.Value, WithExpiry(old.Expires)), ""
	}
}

// needsOppositeAdd reports whether an add of n is taken back by adding -n, instead of restoring the old value. Adding
// -n is not enough if the add has set a TTL, or has created a key that no other add needs.
func needsOppositeAdd(c *undoChange, k *plannedKey) bool {
	switch {
	case k.hasExpired:
		return false
	case c.New == nil: // the history does not tell
		return true
	case c.Old != nil:
		return c.Old.Expires.Equal(c.New.Expires)
	default:
		return c.New.Expires.IsZero() && (k.keptAddCount > 0 || !isLastAdd(c, k))
	}
}

// isLastAdd reports whether the counter still has the sum that this add has produced. It does not if another add comes
// earlier in the history, but was executed later at the replica that has recorded this one.
func isLastAdd(c *undoChange, k *plannedKey) bool { return k.counterValue == numberIn(c.New) }

func (p *undoPass) existsUnexpired(v *HistoryValue) bool {
	return v != nil && (v.Expires.IsZero() || v.Expires.After(p.plannedAt))
}

// skipIfUndone reports whether an earlier undo has already taken a change back. If so, it updates k so that the change
// and its undo cancel out.
func (p *undoPass) skipIfUndone(c *undoChange, k *plannedKey) bool {
	switch {
	case k.undoneUntilHash == p.hashOf(c.ID):
		k.undoneUntilHash = 0
	case k.undoneUntilHash != 0:
	case p.undoneAdds[undoneAddID{c.KeyNumber, c.ID}]:
		k.keptAddCount--
	default:
		return false
	}
	return true
}

// hashOf returns a hash of a change. It is never 0, which undoneUntilHash uses for none.
func (p *undoPass) hashOf(id wire.ChangeID) uint64 {
	return maphash.Comparable(p.history.keys.seed, id) | 1
}

// noteUndonePart records the state that the keys of a part have once it is taken back.
func (p *undoPass) noteUndonePart(part *undoPart, after map[uint32]plannedKey) {
	for i := range part.Changes {
		c := &part.Changes[i]
		p.storeKeyState(c, after[c.KeyNumber])
	}
}

// noteKeptPart records that a part is not taken back, so that it blocks the older parts on its keys.
func (p *undoPass) noteKeptPart(part *undoPart) {
	for i := range slices.Backward(part.Changes) {
		c := &part.Changes[i]
		k := plannedKey{p.laterChanges[c.KeyNumber], p.counterValues[c.KeyNumber]}
		switch isUndo := !c.Undoes.IsZero(); {
		case p.skipIfUndone(c, &k):
		case part.Cause == wire.CauseTTL: // it blocks nothing, because it only follows from the change that has set the TTL
			k.hasExpired = true
		case isUndo && c.Type != EventAdd:
			k.undoneUntilHash = p.hashOf(c.Undoes)
			k.hasExpired = k.hasExpired || c.Type == EventDelete
		case c.Type == EventAdd:
			if isUndo {
				p.undoneAdds[undoneAddID{c.KeyNumber, c.Undoes}] = true
			}
			if !isUndo || k.keptAddCount == 0 && !k.isOverwritten {
				k.blockerNumber = p.blockerOf(part, c)
			}
			k.keptAddCount++
		default:
			k.isOverwritten, k.hasExpired = true, false
			k.blockerNumber = p.blockerOf(part, c)
		}
		p.storeKeyState(c, k)
	}
}

// storeKeyState records the state of a key before a change.
func (p *undoPass) storeKeyState(c *undoChange, k plannedKey) {
	p.laterChanges[c.KeyNumber] = k.laterKeyChanges
	if _, isCounter := p.counterValues[c.KeyNumber]; isCounter {
		p.counterValues[c.KeyNumber] = k.counterValue
		delete(p.undoneAdds, undoneAddID{c.KeyNumber, c.ID})
	}
}

// blockerOf returns the index in blockerTexts of a text that says who has made a change, and when. Times have whole
// seconds, so many changes share a text.
func (p *undoPass) blockerOf(part *undoPart, c *undoChange) uint32 {
	at := time.Unix(part.UnixTime, 0).UTC().Format(time.RFC3339)
	text := fmt.Sprintf("%s changed it again at %s", cmp.Or(part.User, "a replica"), at)
	switch _, isJob := wire.ParseJobKey(c.Key); {
	case isJob && part.IsFinal && c.Type == EventDelete:
		text = fmt.Sprintf("it is a job, which %s has taken at %s", cmp.Or(part.User, "a worker"), at)
	case part.Cause == wire.CauseLease:
		text = "its lease ended at " + at
	case part.Command != "":
		text += ", with " + part.Command
	}
	number, isKnown := p.blockerNumbers[text]
	if !isKnown {
		number = uint32(len(p.blockerTexts))
		p.blockerNumbers[text] = number
		p.blockerTexts = append(p.blockerTexts, text)
	}
	return number
}

// isRestoredByHand reports whether somebody has given each key of a part its earlier value by hand.
func (p *undoPass) isRestoredByHand(part *undoPart) bool {
	isWrong := func(c undoChange) bool { return !p.history.keys.byNumber[c.KeyNumber].isRestoredByHand }
	return part.Obstacle == "" && !slices.ContainsFunc(part.Changes, isWrong)
}
