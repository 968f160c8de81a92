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

// The second stage of an undo: one pass from the newest part to the oldest. A part that stays blocks the earlier ones
// on its keys, which then stay, too.
//
//	a: 100 ── 70 ──────── 69     The transfer is selected, and the withdrawal from a stays.
//	b: 100 ── 130                So the transfer stays, also for b.

// undoDecision is what happens to a selected part.
type undoDecision struct {
	part        *undoPart
	actions     []UndoAction // for each change
	writes      []undoWrite  // the newest change first; none unless the part is to be taken back now
	keepReason  string       // why the part stays
	blockingKey string       // the key that is the reason, if there is one
}

// undoWrite takes back one change.
type undoWrite struct {
	change *undoChange
	op     Op
}

// undoPass is the state of a pass.
type undoPass struct {
	*Undo
	now            time.Time
	laterChanges   []laterKeyChanges // by the number of a key
	counterValues  map[uint32]int64  // like undoKeys.counterValues, after the writes that are planned so far
	undoneAdds     map[keyChange]bool
	blockerTexts   []string // tells who has changed a key
	blockerNumbers map[string]uint32
}

// laterKeyChanges sums up the changes of a key that follow the position of the pass.
type laterKeyChanges struct {
	// undoneUntilHash is the hash of a change whose earlier value an undo has restored, until the pass reaches it. That
	// undo has also taken back all changes in between.
	undoneUntilHash uint64
	keptAddCount    uint32 // how many adds stay
	blockerNumber   uint32 // the first change that stays, in undoPass.blockerTexts
	isOverwritten   bool   // whether a put or a delete stays
	hasExpired      bool   // whether the value at this position is gone by itself: it has expired, or would have
}

// keyChange names an add whose opposite an undo has written. It includes the key, so that a user who may write one key
// cannot speak for another.
type keyChange struct {
	key uint32
	id  wire.ChangeID
}

// decisions iterates over the selected parts, the newest first.
func (u *Undo) decisions() iter.Seq2[*undoDecision, error] {
	return func(yield func(*undoDecision, error) bool) {
		p := &undoPass{
			Undo:           u,
			now:            time.Now(),
			laterChanges:   make([]laterKeyChanges, len(u.record.keys.byNumber)),
			counterValues:  maps.Clone(u.record.keys.counterValues),
			undoneAdds:     map[keyChange]bool{},
			blockerNumbers: map[string]uint32{},
		}
		for part, err := range u.record.spool.backward() {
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

// decide decides about a selected part, and passes it.
func (p *undoPass) decide(part *undoPart) *undoDecision {
	stays := func(action UndoAction, reason, cause string) *undoDecision {
		p.noteKeptPart(part)
		actions := slices.Repeat([]UndoAction{action}, len(part.Changes))
		return &undoDecision{part: part, actions: actions, keepReason: reason, blockingKey: cause}
	}
	if part.IsFinal {
		return stays(UndoSkip, "it is final: a step of a lock or a job, or a request that has said so", "")
	}
	d, after := p.planPartUndo(part)
	switch {
	case d.keepReason == "":
		p.noteUndonePart(part, after)
		return d
	case p.isRestoredByHand(part):
		return stays(UndoDone, "", "")
	default:
		return stays(UndoConflict, d.keepReason, d.blockingKey)
	}
}

// plannedKey is a key while a part is taken back on trial.
type plannedKey struct {
	laterKeyChanges
	counterValue int64
}

// planPartUndo returns the writes that take back a part, and its keys after them. If the decision has a reason, the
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
			return &undoDecision{keepReason: part.Obstacle}, nil
		case !p.isAlive(c.Old) && (k.hasExpired || c.Type == EventDelete): // with or without it, there is no value by now
			k.hasExpired = true
		default:
			op, reason := p.planChangeUndo(c, &k)
			if reason != "" {
				return &undoDecision{keepReason: reason, blockingKey: c.Key}, nil
			}
			d.writes = append(d.writes, undoWrite{c, op})
			d.actions[i] = actionOf(op)
		}
		after[c.KeyNumber] = k
	}
	if len(d.writes) > 0 {
		d.keepReason = p.whyNotWritten(part, isPartlyUndone)
	}
	return d, after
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

// planChangeUndo returns the operation that takes back a change, and passes that change. Otherwise, it returns why
// there is none.
func (p *undoPass) planChangeUndo(c *undoChange, k *plannedKey) (op Op, reason string) {
	switch {
	case p.record.isExcluded(c.Key):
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
	k.counterValue, k.hasExpired = numberIn(c.Old), !p.isAlive(c.Old)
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

// needsOppositeAdd reports whether an add is taken back by its opposite. That would not remove a TTL that it has set,
// nor a key that it has created and that no other add needs.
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

// isLastAdd reports whether a key has the sum that an add has left. That is not so if another one precedes it in the
// history, but has followed it at its replica.
func isLastAdd(c *undoChange, k *plannedKey) bool { return k.counterValue == numberIn(c.New) }

func (p *undoPass) isAlive(v *HistoryValue) bool {
	return v != nil && (v.Expires.IsZero() || v.Expires.After(p.now))
}

// skipIfUndone passes a change if an earlier undo has taken it back. From here on, the two cancel out.
func (p *undoPass) skipIfUndone(c *undoChange, k *plannedKey) bool {
	switch {
	case k.undoneUntilHash == p.hashOf(c.ID):
		k.undoneUntilHash = 0
	case k.undoneUntilHash != 0:
	case p.undoneAdds[keyChange{c.KeyNumber, c.ID}]:
		k.keptAddCount--
	default:
		return false
	}
	return true
}

// hashOf is never 0.
func (p *undoPass) hashOf(id wire.ChangeID) uint64 {
	return maphash.Comparable(p.record.keys.seed, id) | 1
}

// noteUndonePart passes a part that is taken back.
func (p *undoPass) noteUndonePart(part *undoPart, after map[uint32]plannedKey) {
	for i := range part.Changes {
		c := &part.Changes[i]
		p.storeKeyState(c, after[c.KeyNumber])
	}
}

// noteKeptPart passes a part that stays.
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
				p.undoneAdds[keyChange{c.KeyNumber, c.Undoes}] = true
			}
			if !isUndo || k.keptAddCount == 0 && !k.isOverwritten {
				k.blockerNumber = p.blockerOf(part)
			}
			k.keptAddCount++
		default:
			k.isOverwritten, k.hasExpired = true, false
			k.blockerNumber = p.blockerOf(part)
		}
		p.storeKeyState(c, k)
	}
}

// storeKeyState records the state of a key before a change.
func (p *undoPass) storeKeyState(c *undoChange, k plannedKey) {
	p.laterChanges[c.KeyNumber] = k.laterKeyChanges
	if _, isCounter := p.counterValues[c.KeyNumber]; isCounter {
		p.counterValues[c.KeyNumber] = k.counterValue
		delete(p.undoneAdds, keyChange{c.KeyNumber, c.ID})
	}
}

// blockerOf returns the number of a text that describes a part. Times have whole seconds, so there are few texts.
func (p *undoPass) blockerOf(part *undoPart) uint32 {
	at := time.Unix(part.UnixTime, 0).UTC().Format(time.RFC3339)
	text := fmt.Sprintf("%s changed it again at %s", cmp.Or(part.User, "a replica"), at)
	switch {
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
	isWrong := func(c undoChange) bool { return !p.record.keys.byNumber[c.KeyNumber].isRestoredByHand }
	return part.Obstacle == "" && !slices.ContainsFunc(part.Changes, isWrong)
}
