// Package retention tracks which earlier states of a store must remain readable.
package retention

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/epaxos/epaxos/storage"
)

// Tracker keeps track of the earlier states that must remain readable. The floor is the oldest group with a state that
// can still be read. A compaction may already have deleted values that were replaced before the floor. Thus, the floor
// never decreases, and only states above it can be held or pinned.
type Tracker struct {
	mu           sync.Mutex
	lastGroup    uint64 // the newest group
	checksum     uint64 // checksum of the newest state
	heldGroup    uint64 // the group whose state is held durably, or 0
	heldChecksum uint64
	keptGroup    uint64 // all states from this group on are kept durably; 0 if there is none
	adoptedGroup uint64 // the group that has replaced the whole state; earlier states are no longer available
	// generation is the current generation of the state keys. Goroutines that do not save also use it.
	generation byte
	floor      uint64
	pins       []pinCount // ascending by group
}

type pinCount struct {
	group uint64
	count int
}

// Restore initializes the tracker after a start. States before the held and the kept ones may be gone.
func (t *Tracker) Restore(last, held, kept uint64, generation byte) {
	t.lastGroup = last
	t.heldGroup = held
	t.keptGroup = kept
	t.generation = generation
	t.raiseFloor()
}

// RestoreChecksums sets the checksums of the newest and the held state. Like Restore, it must precede all concurrent
// calls.
func (t *Tracker) RestoreChecksums(newest, held uint64) { t.checksum, t.heldChecksum = newest, held }

// Held returns the group whose state is held durably, or 0.
func (t *Tracker) Held() (group uint64) {
	group, _ = t.HeldWithChecksum()
	return group
}

// HeldWithChecksum is like Held, but also returns the checksum of the state.
func (t *Tracker) HeldWithChecksum() (group, checksum uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.heldGroup, t.heldChecksum
}

// Kept returns the oldest group from which all states are kept durably, or 0.
func (t *Tracker) Kept() (group uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.keptGroup
}

// CheckKeepFrom returns storage.ErrGone unless the batch with this number can keep the states that it names.
func (t *Tracker) CheckKeepFrom(number uint64, batch *storage.Batch) error {
	switch {
	case batch.KeepFrom == 0 || batch.KeepFrom == number:
		return nil
	case batch.Adopt:
		return fmt.Errorf("%w: group %d precedes the adopted state", storage.ErrGone, batch.KeepFrom)
	default:
		return t.CheckAvailable(batch.KeepFrom)
	}
}

// Floor returns the oldest group whose state can be read.
func (t *Tracker) Floor() (group uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.floor
}

// WhileAvailable calls f with the generation of the state at group at, or returns storage.ErrGone if the changes
// between the two groups are not available. The floor does not rise during the call. f must not use the tracker.
func (t *Tracker) WhileAvailable(since, at uint64, f func(generation byte) error) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.checkChangesAvailable(since, at); err != nil {
		return err
	}
	return f(t.generation)
}

// Publish makes a group the newest one, and returns the new floor. The group must already be durable.
func (t *Tracker) Publish(number uint64, batch storage.Batch, generation byte, checksum uint64) (floor uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.lastGroup = number
	t.generation = generation
	t.checksum = checksum
	t.heldGroup = batch.Hold.HeldGroupAfter(t.heldGroup, number, batch.Adopt)
	if t.heldGroup == number {
		t.heldChecksum = checksum
	}
	t.keptGroup = batch.KeptGroupAfter(t.keptGroup)
	if batch.Adopt {
		t.adoptedGroup = number
	}
	return t.raiseFloor()
}

// raiseFloor raises the floor to the oldest state that is held, kept or pinned.
func (t *Tracker) raiseFloor() uint64 {
	to := t.lastGroup
	for _, group := range [...]uint64{t.heldGroup, t.keptGroup} {
		if group > 0 {
			to = min(to, group)
		}
	}
	for _, p := range t.pins {
		if p.group >= t.adoptedGroup {
			to = min(to, p.group)
			break
		}
	}
	t.floor = max(t.floor, to)
	return t.floor
}

// IsFloorAtLeast reports whether states before a group can no longer be read.
func (t *Tracker) IsFloorAtLeast(group uint64) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.floor >= group
}

// Pin pins the newest state, and returns its group.
func (t *Tracker) Pin() (group uint64) {
	group, _ = t.PinWithChecksum()
	return group
}

// PinWithChecksum is like Pin, but also returns the checksum of the state.
func (t *Tracker) PinWithChecksum() (group, checksum uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if n := len(t.pins); n == 0 || t.pins[n-1].group != t.lastGroup {
		t.pins = append(t.pins, pinCount{group: t.lastGroup})
	}
	t.pins[len(t.pins)-1].count++
	return t.lastGroup, t.checksum
}

// PinAt pins the state of an earlier group, provided that it can still be read.
func (t *Tracker) PinAt(group uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	if err := t.checkChangesAvailable(0, group); err != nil {
		return err
	}
	at, found := t.findPin(group)
	if !found {
		t.pins = slices.Insert(t.pins, at, pinCount{group: group})
	}
	t.pins[at].count++
	return nil
}

// findPin returns the index of the pin of a group, or where to insert it.
func (t *Tracker) findPin(group uint64) (at int, found bool) {
	return slices.BinarySearchFunc(t.pins, group, func(p pinCount, group uint64) int {
		return cmp.Compare(p.group, group)
	})
}

// CheckAvailable returns an error if a pinned state is no longer available, because another state has been adopted. A
// reader must call it after reading. If it returns nil, the result was correct.
func (t *Tracker) CheckAvailable(group uint64) error {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.checkChangesAvailable(0, group)
}

// Unpin removes one pin of a group, and returns the new floor.
func (t *Tracker) Unpin(group uint64) (floor uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	at, found := t.findPin(group)
	if !found {
		panic(fmt.Sprintf("storage: unpin of group %d, which is not pinned", group))
	}
	t.pins[at].count--
	if t.pins[at].count == 0 {
		t.pins = slices.Delete(t.pins, at, at+1)
	}
	return t.raiseFloor()
}

// checkChangesAvailable returns an error if the changes between two groups are not available. mu must be held.
func (t *Tracker) checkChangesAvailable(since, at uint64) error {
	switch {
	case at > t.lastGroup:
		return fmt.Errorf("%w: group %d does not exist yet, the newest is %d", storage.ErrGone, at, t.lastGroup)
	case at < t.floor || at < t.adoptedGroup:
		return fmt.Errorf("%w: group %d is no longer available, the oldest is %d", storage.ErrGone, at, t.floor)
	case since > at:
		return fmt.Errorf("%w: changes since group %d as of group %d", storage.ErrGone, since, at)
	case since > 0 && since < t.floor:
		return fmt.Errorf("%w: the changes since group %d are no longer available, the oldest group is %d",
			storage.ErrGone, since, t.floor)
	}
	return nil
}
