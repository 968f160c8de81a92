package journal

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Collects the changes of executed commands, and hands them to the save that marks these commands as executed. So after
// a crash, each command is either in the files, or is executed again and added then.

// Options configures a Writer.
type Options struct {
	Exclude    []string // prefixes of the keys that get no entries (rule H14)
	BlockBytes int      // replaces blockBytes unless it is 0
}

// Writer collects executed instances until the state is saved. It is not safe for concurrent use.
type Writer struct {
	Options

	lineage      epaxos.LineageID
	savedEnd     wire.JournalMark // the end of the last save; it is replaced, and never modified
	takenEnd     wire.JournalMark // the same for the last call of Take
	latestMillis uint64           // the latest time of any request; it can be ahead of this replica's clock
	pending      []instance
	pendingBytes int
	buffers      buffers // belong to the save that is running
}

// buffers contains the memory that one save leaves to the next. Without this, it would be a tenth of all garbage.
type buffers struct{ blocks, keys, body []byte }

// instance is an executed instance of the epoch of Writer.takenEnd.
type instance struct {
	id        epaxos.InstanceID
	changes   []execution.Change
	origins   []state.Origin
	endsBlock bool
}

// Restart continues after the instances of a saved state. If the files end elsewhere, that leaves a gap.
func (w *Writer) Restart(lineage epaxos.LineageID, at wire.JournalMark) {
	*w = Writer{Options: w.Options, lineage: lineage, savedEnd: at, takenEnd: at}
}

// Add adds an instance. It keeps the slices.
func (w *Writer) Add(id epaxos.InstanceID, changes []execution.Change, origins []state.Origin) {
	for i := range origins {
		o := &origins[i]
		if o.OldSize >= storage.LargeValueBytesMin && !o.IsOldUnsaved { // the store can refer to it (rule H11)
			o.Old = slices.Clone(o.Old[:storage.HeadBytes])
		}
		w.latestMillis = max(w.latestMillis, o.Request.UnixMillis)
		w.pendingBytes += entryOverheadBytes + changes[i].Size() + len(o.Old)
	}
	w.pending = append(w.pending, instance{id: id, changes: changes[:len(origins)], origins: origins})
}

// EndBlock makes the next instance begin a new block. Readers can then tell the changes before a purge from those after
// it.
func (w *Writer) EndBlock() {
	if n := len(w.pending); n > 0 {
		w.pending[n-1].endsBlock = true
	}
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
		head: wire.JournalHead{LineageID: w.lineage, Before: w.takenEnd},
		end:  wire.JournalMark{Executed: w.takenEnd.Executed.Clone(), UnixMillis: max(nowMillis, w.latestMillis)},
	}
	for i := range w.pending {
		b.end.Executed.Add(w.pending[i].id.Replica, w.pending[i].id.Slot)
	}
	b.end.Executed.Merge(&wire.InstanceSet{Epoch: nextEpoch})
	w.takenEnd = b.end
	w.pending = make([]instance, 0, len(w.pending))
	w.pendingBytes = 0
	return b.encode
}

// NoteSaved records that the batch of the last Take is saved.
func (w *Writer) NoteSaved() { w.savedEnd = w.takenEnd }

// Saved returns the instances whose changes are in the files, or never will be. The caller must not modify them.
func (w *Writer) Saved() wire.JournalMark { return w.savedEnd }
