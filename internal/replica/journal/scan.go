package journal

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sort"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/watch"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The search that watches and history share. A token says which instances a client has received. The scan finds the
// first block with others, visits their changes, and adds them to the token. It may only use a block if the token has
// all that came before it. Otherwise, changes are missing, and it reports a gap instead of skipping them.

// Reader reads the files up to a mark. It is immutable, so any goroutine may use it.
type Reader struct {
	Files      storage.Journal // nil if the replica keeps none
	Machine    *state.Machine
	LineageID  epaxos.LineageID
	End        wire.JournalMark  // how far the files were written when the read began
	Visibility *state.Visibility // of the user who reads
	IsRestored bool              // whether the lineage has begun with a backup
	OnDamage   func(error)       // is told why a read has found a gap, if a file is the reason; may be nil
}

// CanContinue reports whether the files can continue a token. That is only false if the token ends in the middle of an
// instance that is not in the files yet.
func (r *Reader) CanContinue(token *wire.WatchToken) bool {
	return token.Partial == nil || r.End.Executed.Has(partialID(token))
}

func partialID(t *wire.WatchToken) epaxos.InstanceID {
	return epaxos.InstanceID{Epoch: t.Delivered.Epoch, Replica: t.Partial.Replica, Slot: t.Partial.Slot}
}

// A visitor returns these to end a scan before a change.
var (
	errPageFull = errors.New("the page is full")
	errNotKept  = errors.New("the change is not kept")
)

// scan advances a token through the files (rule H10).
type scan struct {
	*Reader
	token           wire.WatchToken
	from, end       string
	allKeys         bool // whether it also visits the keys outside [from, end)
	targetInstances *wire.InstanceSet
	visit           func(e *entry) error
	onHidden        func(e *entry) error // instead of visit, for a change in [from, end) that the user must not see
	onExcluded      func(prefix string) error

	hasTokenAdvanced bool // whether token has changed
	bytes            int
	markAfterGap     *wire.JournalMark // the first mark behind the changes that are missing, if there are any
	damage           error
}

// run scans until the token covers the goal, the page is full, or the next change is missing. In the last case, it sets
// markAfterGap, unless the token has moved.
func (s *scan) run() {
	before := s.token
	s.token.Delivered = before.Delivered.Clone()
	if s.token.Partial != nil { // the rest of that instance comes first (rule H3)
		s.scanFiles()
	}
	if s.token.Partial == nil {
		s.scanFiles()
	}
	switch {
	case s.token.Delivered.EncodedBytes() > watch.TokenBytesMax:
		s.token = before
		s.hasTokenAdvanced = false
		s.markAfterGap = &s.End
	case s.hasTokenAdvanced:
		s.markAfterGap = nil
	case s.markAfterGap != nil && s.damage != nil && s.OnDamage != nil:
		s.OnDamage(s.damage)
	}
}

func (s *scan) isComplete() bool {
	return s.token.Partial == nil && s.token.Delivered.Covers(s.targetInstances)
}

// needsNothingBefore reports whether the scan needs nothing from before a mark.
func (s *scan) needsNothingBefore(m *wire.JournalMark, partial *epaxos.InstanceID) bool {
	if partial != nil {
		return !m.Executed.Has(*partial)
	}
	return s.token.Delivered.Covers(&m.Executed)
}

// filesFrom returns the last file whose first block meets a condition, and all later ones. If none does, it returns
// all.
func (r *Reader) filesFrom(meets func(*block) bool) []uint64 {
	if r.Files == nil {
		return nil
	}
	files := r.Files.Files()
	n := sort.Search(len(files), func(i int) bool {
		for _, file := range files[i:] { // the next readable file stands in for a damaged one
			for b, err := range blocksOf(r.Files, file) {
				if err == nil {
					return b.LineageID == r.LineageID && !meets(b)
				}
			}
		}
		return true
	})
	return files[max(n-1, 0):]
}

// scanFiles scans for the rest of the partial instance if the token has one, and otherwise for all instances.
func (s *scan) scanFiles() {
	var partial *epaxos.InstanceID
	if s.token.Partial != nil {
		partial = new(partialID(&s.token))
	}
	if s.isComplete() {
		return
	}
	for _, file := range s.filesFrom(func(b *block) bool { return s.needsNothingBefore(&b.Before, partial) }) {
		if !s.scanFile(file, partial) {
			return
		}
	}
	s.markAfterGap = cmp.Or(s.markAfterGap, &s.End)
}

// scanFile reports whether the scan continues with the next file. It does so even after a gap, because that file may
// repeat the blocks of a save that a crash has interrupted (rule H9).
func (s *scan) scanFile(file uint64, partial *epaxos.InstanceID) (more bool) {
	for b, err := range blocksOf(s.Files, file) {
		switch {
		case errors.Is(err, storage.ErrGone): // it has just been deleted to make room
			return true
		case err != nil:
			s.damage = fmt.Errorf("file %d: %w", file, err)
			return true
		case b.LineageID != s.LineageID:
			return true
		case s.needsNothingBefore(&b.After, partial):
			continue
		case !s.needsNothingBefore(&b.Before, partial):
			s.markAfterGap = cmp.Or(s.markAfterGap, new(b.Before))
			return b.head.offset > headerBytes // stop at a file's first block: later files begin no earlier
		}
		if err := s.scanBlock(b, partial); err != nil {
			s.markAfterGap = cmp.Or(s.markAfterGap, new(b.After))
			if !errors.Is(err, errPageFull) && !errors.Is(err, errNotKept) {
				s.damage = fmt.Errorf("file %d: %w", file, err)
			}
			return !s.hasTokenAdvanced
		}
		s.markAfterGap = nil
		if partial != nil || s.isComplete() || s.bytes >= scanBytesMax {
			return false
		}
	}
	return true
}

// scanBlock visits the changes of a block that the token lacks, and adds them to it.
func (s *scan) scanBlock(b *block, partial *epaxos.InstanceID) error {
	for _, prefix := range b.Excluded {
		if s.overlaps(prefix) {
			if err := s.onExcluded(prefix); err != nil {
				return err
			}
		}
	}
	entries, err := b.entries(func(key []byte) bool { return s.allKeys || s.inRange(key) })
	if err != nil {
		return err
	}
	s.bytes += blockCostBytes + int(b.head.length)
	if len(entries) > 0 {
		s.bytes += int(b.body.length)
	}
	t := &s.token
	entries = slices.DeleteFunc(entries, func(e entry) bool {
		isOutsideRest := partial != nil && (e.instance != *partial || e.Index < t.Partial.NextChange)
		return isOutsideRest || t.Delivered.Has(e.instance)
	})
	for i := range entries {
		e := &entries[i]
		if err := s.visitIfVisible(e, b); err != nil {
			return err
		}
		s.hasTokenAdvanced, t.Partial = true, nil
		if i+1 < len(entries) && entries[i+1].instance == e.instance {
			t.Partial = &wire.PartialInstance{Replica: e.instance.Replica, Slot: e.instance.Slot, NextChange: e.Index + 1}
		} else {
			t.Delivered.Add(e.instance.Replica, e.instance.Slot)
		}
	}
	s.hasTokenAdvanced, t.Partial = true, nil
	if partial != nil {
		t.Delivered.Add(partial.Replica, partial.Slot)
	} else {
		t.Delivered.Merge(&b.After.Executed)
	}
	return nil
}

// overlaps reports whether a key with this prefix can be in [from, end).
func (s *scan) overlaps(prefix string) bool {
	prefixEnd := wire.PrefixEnd(prefix)
	endsAfterFrom := prefixEnd == "" || s.from < prefixEnd
	beginsBeforeEnd := s.end == "" || prefix < s.end
	return endsAfterFrom && beginsBeforeEnd
}

func (s *scan) inRange(key []byte) bool {
	return string(key) >= s.from && (s.end == "" || string(key) < s.end)
}

// visitIfVisible visits a change of a block, unless the user must not see it (rule H17).
func (s *scan) visitIfVisible(e *entry, b *block) error {
	switch {
	case !s.Visibility.Hides(string(e.key), &b.Before.Executed):
		return s.visit(e)
	case s.inRange(e.key):
		return s.onHidden(e)
	default:
		return nil
	}
}

// load returns a value, and whether it is all of it.
func (r *Reader) load(key []byte, v *wire.JournalValue) (value []byte, isWhole bool) {
	if !v.IsHead {
		return v.Data, true
	}
	value, err := r.Files.Value(storeKey(string(key)), v.Reference)
	if err != nil {
		return v.Data, false
	}
	return value, true
}
