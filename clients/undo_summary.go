package clients

import (
	"iter"
	"slices"
	"strconv"
)

// The plan of an undo for each key, which is what a person needs to check it, or to repair a conflict.

// UndoKey is the plan for the selected changes of one key. A counter can have two: one for the additions that the undo
// takes back, and one for those that stay.
type UndoKey struct {
	Key         string
	Action      UndoAction
	Reason      string // for UndoSkip, UndoKeep and UndoConflict
	BlockingKey string // for UndoConflict: the key that Reason is about, if there is one; it may be this one

	// Changes is how many changes have this action, and Request is that of the first. Changes is 0 for a conflict about
	// changes that the undo cannot see or assign, and Key is then the beginning of the span or a prefix.
	Changes int
	Request string

	// Earlier is the value that the undo restores, or nil if it deletes the key. For changes that stay, it is the value
	// before the first of them. If OnlyAdds is set, Delta replaces it: adding Delta takes the changes back.
	Earlier  *HistoryValue
	OnlyAdds bool
	Delta    int64

	IsWritten bool // for UndoDone: whether Apply has written the key
	// IsHalfUndone is set for a conflict if an undo has taken back later selected changes of the key, before a write of
	// somebody else blocked the rest. The key may then have a value that a selected request has written.
	IsHalfUndone bool
}

// Keys is like All, but sums up the changes of each key. A key is only UndoDone if all of its changes are.
func (u *Undo) Keys() iter.Seq2[UndoKey, error] {
	return func(yield func(UndoKey, error) bool) {
		for _, notice := range u.notices() {
			if !yield(UndoKey{Key: notice.Key, Action: notice.Action, Reason: notice.Reason}, nil) {
				return
			}
		}
		lastParts, err := u.findLastParts()
		if err != nil {
			yield(UndoKey{}, err)
			return
		}
		s := undoSummarizer{Undo: u, lastParts: lastParts, sums: map[uint32]*keySums{}}
		for d, err := range u.decisions() {
			if err != nil {
				yield(UndoKey{}, err)
				return
			}
			for _, key := range s.add(d) {
				if !yield(key, nil) {
					return
				}
			}
		}
	}
}

// findLastParts returns the part with which the summary of a key is complete, for the keys with several selected
// changes. That is the oldest part that is not done, or else the oldest of all. Knowing it in advance, we need not keep
// any values.
func (u *Undo) findLastParts() (map[uint32]int, error) {
	lastParts, isOpen := map[uint32]int{}, map[uint32]bool{}
	keys := &u.history.keys
	if len(keys.isSelectedAgain) == 0 {
		return lastParts, nil
	}
	for d, err := range u.decisions() {
		if err != nil {
			return nil, err
		}
		for i := range d.part.Changes {
			key, isDone := d.part.Changes[i].KeyNumber, d.actions[i] == UndoDone
			if keys.isSelectedAgain[key] && (!isDone || !isOpen[key]) {
				lastParts[key], isOpen[key] = d.part.Number, !isDone
			}
		}
	}
	return lastParts, nil
}

// undoSummarizer turns the decisions of one pass into the plans of keys.
type undoSummarizer struct {
	*Undo
	lastParts map[uint32]int
	sums      map[uint32]*keySums // of the keys whose last part is still to come
}

// keySums sums up the changes of a key that the pass has seen.
type keySums struct {
	toWrite, staying, done UndoKey
	hasUndoneChange        bool
}

// add adds the changes of a part, and returns the keys that are complete with it.
func (s *undoSummarizer) add(d *undoDecision) (complete []UndoKey) {
	writes := d.writes
	for i := range slices.Backward(d.part.Changes) {
		c := &d.part.Changes[i]
		var write *undoWrite
		if len(writes) > 0 && writes[0].change == c {
			write, writes = &writes[0], writes[1:]
		}
		if d.part.Number >= s.lastParts[c.KeyNumber] {
			s.addChange(d, i, write)
		}
	}
	for i := range slices.Backward(d.part.Changes) {
		key := d.part.Changes[i].KeyNumber
		sums := s.sums[key]
		switch last, has := s.lastParts[key]; {
		case sums == nil:
		case has && last < d.part.Number:
			sums.toWrite.Earlier, sums.staying.Earlier = nil, nil // an older change replaces them
		default:
			complete = sums.appendTo(complete)
			delete(s.sums, key)
		}
	}
	return complete
}

// addChange adds a change that is older than those before. write takes it back, and may be nil.
func (s *undoSummarizer) addChange(d *undoDecision, i int, write *undoWrite) {
	c, step := &d.part.Changes[i], s.step(d, i)
	sums := s.sums[c.KeyNumber]
	if sums == nil {
		sums = &keySums{}
		s.sums[c.KeyNumber] = sums
	}
	onlyAdds := s.history.keys.hasOnlySelectedAdds[c.KeyNumber]
	var k *UndoKey
	switch step.Action {
	case UndoDone:
		k = &sums.done
		k.Action = UndoDone
		k.IsWritten = k.IsWritten || s.isPartUndone[d.part.Number]
		sums.hasUndoneChange = sums.hasUndoneChange || d.wasTakenBack || k.IsWritten
	case UndoRestore, UndoDelete:
		k = &sums.toWrite
		k.Action, k.Earlier = step.Action, write.valueAfter()
	default:
		k = &sums.staying
		if k.Changes == 0 || step.Action == UndoConflict && k.Action != UndoConflict { // the newest has the first cause
			k.Action, k.Reason = step.Action, step.Reason
			k.BlockingKey = d.causeFor(c.Key).key
		}
		k.Earlier = c.Old
		k.IsHalfUndone = k.Action == UndoConflict && sums.hasUndoneChange && !onlyAdds
	}
	k.Key, k.Request = c.Key, d.part.Request
	k.OnlyAdds = onlyAdds
	k.Changes++
	if onlyAdds {
		k.Earlier, k.Delta = nil, k.Delta-c.Delta
	}
}

// valueAfter returns the value that a write gives its key, or nil if it deletes it.
func (w *undoWrite) valueAfter() *HistoryValue {
	switch {
	case actionOf(w.op) == UndoDelete:
		return nil
	case w.isOppositeAdd():
		return &HistoryValue{Value: strconv.AppendInt(nil, w.counterAfter, 10)}
	default:
		return w.change.Old
	}
}

func (s *keySums) appendTo(keys []UndoKey) []UndoKey {
	if s.toWrite.Changes+s.staying.Changes == 0 {
		return append(keys, s.done)
	}
	for _, k := range [...]UndoKey{s.staying, s.toWrite} {
		if k.Changes > 0 {
			keys = append(keys, k)
		}
	}
	return keys
}
