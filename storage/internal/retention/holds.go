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
// can still be read. A compaction might already have deleted values that were replaced before the floor. Thus, the
// floor never decreases, and only states above it can be held or pinned.
type Tracker struct {
	mu       sync.Mutex
	last     uint64 // the newest group
	checksum uint64 // of its state
	held     uint64 // the group whose state is held durably, or 0
	bytes    uint64 // saved since then
	adopted  uint64 // the group that has replaced the whole state; earlier states are no longer available
	// generation is the current generation of the state keys. Goroutines that do not save also use it.
	generation byte
	floor      uint64
	pins       []pinCount // ascending by group
}

type pinCount struct {
	group uint64
	count int
}

// Restore initializes holds after a start. States before the held one might be gone.
func (h *Tracker) Restore(last, held uint64, generation byte) {
	h.last, h.held, h.generation = last, held, generation
	h.raiseFloor()
}

// RestoreChecksum sets the checksum of the newest state. Like Restore, it must precede all concurrent calls.
func (h *Tracker) RestoreChecksum(checksum uint64) { h.checksum = checksum }

// Held returns the group whose state is held durably, or 0.
func (h *Tracker) Held() (group uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.held
}

// Floor returns the oldest group whose state can be read.
func (h *Tracker) Floor() (group uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.floor
}

// WhileAvailable calls f with the generation of the state at group at, or returns storage.ErrGone if the changes
// between the two groups are not available. The floor does not rise during the call. f must not use the tracker.
func (h *Tracker) WhileAvailable(since, at uint64, f func(generation byte) error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.check(since, at); err != nil {
		return err
	}
	return f(h.generation)
}

// Publish makes a group the newest one, and returns the new floor. The group must already be durable.
func (h *Tracker) Publish(number uint64, batch storage.Batch, generation byte, checksum uint64) (floor uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.last, h.generation, h.checksum = number, generation, checksum
	h.held = batch.Hold.HeldAfter(h.held, number, batch.Adopt)
	h.bytes += uint64(batch.Bytes())
	if h.held == 0 || h.held == number {
		h.bytes = 0
	}
	if batch.Adopt {
		h.adopted = number
	}
	return h.raiseFloor()
}

// raiseFloor raises the floor to the oldest state that is held or pinned.
func (h *Tracker) raiseFloor() uint64 {
	to := h.last
	if h.held > 0 {
		to = min(to, h.held)
	}
	for _, p := range h.pins {
		if p.group >= h.adopted {
			to = min(to, p.group)
			break
		}
	}
	h.floor = max(h.floor, to)
	return h.floor
}

// FloorReached reports whether states before a group can no longer be read.
func (h *Tracker) FloorReached(group uint64) bool {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.floor >= group
}

// Pin pins the newest state, and returns its group.
func (h *Tracker) Pin() (group uint64) {
	group, _ = h.PinWithChecksum()
	return group
}

// PinWithChecksum is like Pin, but also returns the checksum of the state.
func (h *Tracker) PinWithChecksum() (group, checksum uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if n := len(h.pins); n == 0 || h.pins[n-1].group != h.last {
		h.pins = append(h.pins, pinCount{group: h.last})
	}
	h.pins[len(h.pins)-1].count++
	return h.last, h.checksum
}

// PinAt pins the state of an earlier group, provided that it can still be read.
func (h *Tracker) PinAt(group uint64) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.check(0, group); err != nil {
		return err
	}
	at, found := h.find(group)
	if !found {
		h.pins = slices.Insert(h.pins, at, pinCount{group: group})
	}
	h.pins[at].count++
	return nil
}

// find returns the index of the pin of a group, or where to insert it.
func (h *Tracker) find(group uint64) (at int, found bool) {
	return slices.BinarySearchFunc(h.pins, group, func(p pinCount, group uint64) int { return cmp.Compare(p.group, group) })
}

// CheckAvailable returns an error if a pinned state is no longer available, because another state has been adopted. It should
// be called after reading. If it returns nil, the result was correct.
func (h *Tracker) CheckAvailable(group uint64) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.check(0, group)
}

// Unpin removes one pin of a group, and returns the new floor.
func (h *Tracker) Unpin(group uint64) (floor uint64) {
	h.mu.Lock()
	defer h.mu.Unlock()
	at, found := h.find(group)
	if !found {
		panic(fmt.Sprintf("storage: unpin of group %d, which is not pinned", group))
	}
	if h.pins[at].count--; h.pins[at].count == 0 {
		h.pins = slices.Delete(h.pins, at, at+1)
	}
	return h.raiseFloor()
}

// check returns an error if the changes between two groups are not available. mu must be held.
func (h *Tracker) check(since, at uint64) error {
	switch {
	case at > h.last:
		return fmt.Errorf("%w: group %d does not exist yet, the newest is %d", storage.ErrGone, at, h.last)
	case at < h.floor || at < h.adopted:
		return fmt.Errorf("%w: group %d is no longer available, the oldest is %d", storage.ErrGone, at, h.floor)
	case since > at:
		return fmt.Errorf("%w: changes since group %d as of group %d", storage.ErrGone, since, at)
	case since > 0 && since < h.floor:
		return fmt.Errorf("%w: the changes since group %d are no longer available, the oldest group is %d",
			storage.ErrGone, since, h.floor)
	}
	return nil
}

// FillUsage returns u with the fields about the held state.
func (h *Tracker) FillUsage(u storage.Usage) storage.Usage {
	h.mu.Lock()
	defer h.mu.Unlock()
	u.Held, u.HeldBytes = h.held, h.bytes
	return u
}
