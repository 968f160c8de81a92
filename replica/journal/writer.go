package journal

import (
	"cmp"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Options configures a Writer.
type Options struct {
	Exclude    []string // prefixes of the keys that get no entries (rule H14)
	BlockBytes int      // replaces blockBytes unless it is 0
}

// Writer collects executed instances until the state is saved. It is not safe for concurrent use.
type Writer struct {
	Options

	history      epaxos.HistoryID
	saved        wire.JournalMark // the end of the last save; it is replaced, and never modified
	taken        wire.JournalMark // the same for the last call of Take
	latestMillis uint64           // of all requests so far, which may be ahead of this replica's time
	pending      []instance
	pendingBytes int
	buffers      buffers // belong to the save that is running
}

// buffers are reused, or they would be a tenth of all garbage.
type buffers struct{ blocks, keys, body []byte }

// instance is an executed instance of the epoch of Writer.taken.
type instance struct {
	id      epaxos.InstanceID
	changes []execution.Change
	origins []state.Origin
}

// Restart continues after the instances of a saved state. If the files end elsewhere, that leaves a gap.
func (w *Writer) Restart(history epaxos.HistoryID, at wire.JournalMark) {
	*w = Writer{Options: w.Options, history: history, saved: at, taken: at}
}

// Add adds an instance. It keeps the slices.
func (w *Writer) Add(id epaxos.InstanceID, changes []execution.Change, origins []state.Origin) {
	for i := range origins {
		o := &origins[i]
		if o.OldSize >= storage.LargeValueBytesMin && !o.IsOldUnsaved { // the store can refer to it (rule H11)
			o.Old = slices.Clone(o.Old[:storage.HeadBytes])
		}
		w.latestMillis = max(w.latestMillis, o.UnixMillis)
		w.pendingBytes += entryOverheadBytes + changes[i].Size() + len(o.Old)
	}
	w.pending = append(w.pending, instance{id, changes[:len(origins)], origins})
}

// PendingBytes returns the memory of the changes that Take would take now.
func (w *Writer) PendingBytes() int { return w.pendingBytes }

// Take returns a storage.Batch.Journal for the instances since the last call, or nil if there are none. The batch must
// be the one with their writes. If nextEpoch is not 0, they end their epoch.
func (w *Writer) Take(nowMillis uint64, nextEpoch epaxos.Epoch) func(storage.Referrer) []byte {
	if len(w.pending) == 0 {
		return nil
	}
	b := batch{
		Options: w.Options, instances: w.pending, buffers: &w.buffers, nowMillis: nowMillis,
		head: wire.JournalHead{HistoryID: w.history, Before: w.taken},
		end:  wire.JournalMark{Executed: w.taken.Executed.Clone(), UnixMillis: max(nowMillis, w.latestMillis)},
	}
	for i := range w.pending {
		b.end.Executed.Add(w.pending[i].id.Replica, w.pending[i].id.Slot)
	}
	b.end.Executed.Merge(&wire.InstanceSet{Epoch: nextEpoch})
	w.taken, w.pending, w.pendingBytes = b.end, make([]instance, 0, len(w.pending)), 0
	return b.encode
}

// NoteSaved records that the batch of the last Take is saved.
func (w *Writer) NoteSaved() { w.saved = w.taken }

// Saved returns the instances whose changes are in the files, or never will be. The caller must not modify them.
func (w *Writer) Saved() wire.JournalMark { return w.saved }

// batch is the work of one save.
type batch struct {
	Options
	instances []instance
	buffers   *buffers
	nowMillis uint64
	head      wire.JournalHead // of the next block
	end       wire.JournalMark
}

// encode returns the blocks, which are valid until the next save. It changes a copy of the batch, because a full disk
// repeats the save.
func (b batch) encode(values storage.Referrer) []byte {
	h, blocks, body := &b.head, b.buffers.blocks[:0], b.buffers.body[:0]
	h.Keys = b.buffers.keys[:0]
	h.After = wire.JournalMark{Executed: h.Before.Executed.Clone(), UnixMillis: b.end.UnixMillis}
	for i := range b.instances {
		if len(body)+len(h.Keys) >= cmp.Or(b.BlockBytes, blockBytes) {
			blocks = appendBlock(blocks, h, body)
			h.Before, h.After.Executed = h.After, h.After.Executed.Clone()
			h.Excluded, h.Keys, body = nil, h.Keys[:0], body[:0]
		}
		in := &b.instances[i]
		for k := range in.changes {
			body = b.appendEntry(body, in, k, values)
		}
		h.After.Executed.Add(in.id.Replica, in.id.Slot)
	}
	h.After = b.end
	blocks = appendBlock(blocks, h, body)
	if len(blocks) <= bufferBytesMax {
		*b.buffers = buffers{blocks, h.Keys, body}
	}
	return blocks
}

// appendEntry adds a change of an instance to the head, and appends its entry to the body.
func (b *batch) appendEntry(body []byte, in *instance, index int, values storage.Referrer) []byte {
	c, o, h := &in.changes[index], &in.origins[index], &b.head
	if i := slices.IndexFunc(b.Exclude, func(prefix string) bool { return strings.HasPrefix(c.Key, prefix) }); i >= 0 {
		if !slices.Contains(h.Excluded, b.Exclude[i]) {
			h.Excluded = append(h.Excluded, b.Exclude[i])
		}
		return body
	}
	e := wire.JournalEntry{
		Replica: in.id.Replica, Slot: in.id.Slot, Index: uint32(index), Request: o.Index, Kind: uint8(c.Kind),
		UnixMillis: cmp.Or(o.UnixMillis, b.nowMillis), User: o.User, Value: wire.JournalValue{Data: c.Value},
		HasOld: o.HasOld, Old: wire.JournalValue{Data: o.Old, IsHead: len(o.Old) < o.OldSize},
	}
	if e.Old.IsHead {
		e.Old.Reference = values.Before(storeKey(c.Key))
	}
	if len(c.Value) >= storage.LargeValueBytesMin {
		if reference := values.After(storeKey(c.Key), c.Value); reference != nil {
			e.Value = wire.JournalValue{Data: c.Value[:storage.HeadBytes], IsHead: true, Reference: reference}
		}
	}
	start := len(body)
	body = wire.AppendJournalEntry(body, &e)
	h.Keys = appendKey(h.Keys, c.Key, len(body)-start)
	return body
}

// storeKey returns the key of the store for a key of the state machine.
func storeKey(key string) []byte { return append([]byte{byte(epaxos.SpaceState)}, key...) }
