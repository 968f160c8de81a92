package storage

import (
	"bytes"
	"fmt"
	"slices"
)

// Bytes returns the size to be compared with BatchBytesMax or SaveBytesMax. It includes some overhead, so that a batch
// within these limits does not exceed those of Badger.
func (b Batch) Bytes() int {
	size := BatchBytesOverhead + len(b.Group)
	for i := range b.Writes {
		size += b.Writes[i].Bytes()
	}
	return size
}

// Bytes returns the size that is added to a batch by the write.
func (w Write) Bytes() int {
	return WriteBytesOverhead + len(w.Key) + len(w.Value)
}

// Validate returns an error unless a store with this many groups and this limit can save the batch.
func (b Batch) Validate(bytesMax int, groups uint64) error {
	if b.DropGroups < 0 || uint64(b.DropGroups) > groups {
		return fmt.Errorf("%w: it drops %d groups, but there are only %d", ErrBatchTooLarge, b.DropGroups, groups)
	}
	if b.Hold > HoldNone {
		return fmt.Errorf("%w: the value %d of Hold is invalid", ErrBatchTooLarge, b.Hold)
	}
	usesStaged := b.Merge || b.Adopt
	usesStagedTwice := b.Merge && b.Adopt
	if usesStagedTwice || usesStaged && len(b.Writes) > 0 {
		return fmt.Errorf("%w: a batch that uses the staged writes must not change the state otherwise", ErrBatchTooLarge)
	}
	if size := b.Bytes(); size > bytesMax {
		return fmt.Errorf("%w: %d of %d bytes", ErrBatchTooLarge, size, bytesMax)
	}
	return ValidateWrites(b.Writes)
}

// ValidateWrites returns an error if a key or a value is too large.
func ValidateWrites(writes []Write) error {
	for i := range writes {
		w := &writes[i]
		if len(w.Key) > KeyBytesMax {
			return fmt.Errorf("%w: a key has %d of %d bytes", ErrBatchTooLarge, len(w.Key), KeyBytesMax)
		}
		if len(w.Value) > ValueBytesMax {
			return fmt.Errorf("%w: a value has %d of %d bytes", ErrBatchTooLarge, len(w.Value), ValueBytesMax)
		}
	}
	return nil
}

// ChangesState reports whether the batch contains more than its group of log records. If it does not, the batch is
// saved as soon as that group is synced. Bytes for the journal count as more, because the group must not survive a
// crash without them (rule H9).
func (b *Batch) ChangesState() bool {
	changesKeys := len(b.Writes) > 0 || b.Adopt || b.Merge
	changesEarlierStates := b.Hold != HoldKeep || b.KeepFrom > 0
	changesFiles := b.DropGroups > 0 || b.CollectEagerly || b.Journal != nil
	return changesKeys || changesEarlierStates || changesFiles
}

// Clone returns a deep copy of the batch, which stays valid if the caller reuses its slices.
func (b Batch) Clone() Batch {
	c := b
	c.Group, c.Writes = bytes.Clone(b.Group), slices.Clone(b.Writes)
	for i := range c.Writes {
		c.Writes[i].Key = bytes.Clone(c.Writes[i].Key)
		c.Writes[i].Value = append([]byte{}, c.Writes[i].Value...)
	}
	return c
}

// HeldGroupAfter returns the group whose state is held after a batch with this action, or 0. held is the group that was
// held before, number is the group of the batch, and adopt is Batch.Adopt.
func (a HoldAction) HeldGroupAfter(held, number uint64, adopt bool) uint64 {
	switch {
	case a == HoldThis:
		return number
	case a == HoldNone || adopt:
		return 0
	}
	return held
}

// KeptGroupAfter returns the oldest group whose state is kept after this batch, given the one before.
func (b *Batch) KeptGroupAfter(kept uint64) uint64 {
	if b.KeepFrom > 0 || b.Adopt {
		return b.KeepFrom
	}
	return kept
}
