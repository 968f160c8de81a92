package journal

import (
	"cmp"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Turns the changes of one save into blocks. With each change, it records who has made it and when, and the value
// before it, because history shows these and an undo needs them. This runs beside the event loop, while the store syncs
// its log.

// batch is the work of one save.
type batch struct {
	Options
	instances []instance
	buffers   *buffers
	nowMillis uint64
	head      wire.JournalHead // of the next block
	end       wire.JournalMark

	// encode sets these.
	body       []byte // of the next block
	referrer   storage.Referrer
	session    epaxos.SessionID // of the last request, which the next one mostly shares
	senderHash uint64           // its hash
}

// encode returns the blocks, which are valid until the next save. It changes a copy of the batch, because a full disk
// repeats the save.
func (b batch) encode(values storage.Referrer) []byte {
	h, blocks := &b.head, b.buffers.blocks[:0]
	b.body, b.referrer = b.buffers.body[:0], values
	h.RecordIndex = b.buffers.keys[:0]
	h.After = wire.JournalMark{Executed: h.Before.Executed.Clone(), UnixMillis: b.end.UnixMillis}
	for i := range b.instances {
		isFull := len(b.body)+len(h.RecordIndex) >= cmp.Or(b.BlockBytes, blockBytes)
		if isFull || i > 0 && b.instances[i-1].endsBlock {
			blocks = appendBlock(blocks, h, b.body)
			h.Before, h.After.Executed = h.After, h.After.Executed.Clone()
			h.Excluded = nil
			h.RecordIndex, b.body = h.RecordIndex[:0], b.body[:0]
		}
		in := &b.instances[i]
		b.addInstance(in)
		h.After.Executed.Add(in.id.Replica, in.id.Slot)
	}
	h.After = b.end
	blocks = appendBlock(blocks, h, b.body)
	if len(blocks) <= bufferBytesMax {
		*b.buffers = buffers{blocks, h.RecordIndex, b.body}
	}
	return blocks
}

// addInstance adds the changes of an instance, one part after the other. A part consists of the changes of a request
// that an undo must take back together (rule H16).
func (b *batch) addInstance(in *instance) {
	var listed *state.Origin // the origin whose request was last added to the block
	for begin, end := 0, 0; begin < len(in.changes); begin = end {
		first := &in.origins[begin]
		isFinal := first.IsFinal
		for end < len(in.changes) && in.origins[end].Index == first.Index && in.origins[end].Part == first.Part {
			isFinal = isFinal || in.origins[end].Final
			end++
		}
		for i := begin; i < end; i++ {
			if b.excludes(in.changes[i].Key) {
				continue
			}
			if listed == nil || listed.Index != first.Index {
				listed = first
				b.addRequest(in.id, first)
			}
			b.addEntry(in, i, wire.Part{
				Size: uint32(end - begin), Offset: uint32(i - begin), IsFinal: isFinal,
				Undoes: wire.ChangeID(in.origins[i].Undoes),
			})
		}
	}
}

// excludes reports whether a key gets no entry. The head then names its prefix (rule H14).
func (b *batch) excludes(key string) bool {
	i := slices.IndexFunc(b.Exclude, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
	if i >= 0 && !slices.Contains(b.head.Excluded, b.Exclude[i]) {
		b.head.Excluded = append(b.head.Excluded, b.Exclude[i])
	}
	return i >= 0
}

// addRequest adds the record of a request.
func (b *batch) addRequest(id epaxos.InstanceID, o *state.Origin) {
	r := o.Request
	record := wire.JournalRequest{Replica: id.Replica, Slot: id.Slot, Source: wire.Source{
		RequestIndex: o.Index,
		UnixMicros:   cmp.Or(r.UnixMicros, 1000*r.UnixMillis, 1000*b.nowMillis),
		IsUndated:    r.UnixMillis == 0,
		User:         r.User,
		Cause:        o.Cause,
		Build:        o.Build,
		IsBuildKnown: o.IsBuildKnown,
	}}
	if !o.IsUnlabeled {
		command := cmp.Or(wire.CommandName(o.CommandID), o.Command)
		record.Command = command[:min(len(command), wire.NameBytesMax)]
	}
	if !o.IsUnlabeled && o.Cause == wire.CauseRequest {
		if r.Session != b.session {
			b.session, b.senderHash = r.Session, wire.SenderOf(r.Session)
		}
		record.Sender, record.Number = b.senderHash, r.Number
	}
	begin := len(b.body)
	b.body = wire.AppendJournalRequest(b.body, &record)
	b.head.RecordIndex = appendRequestItem(b.head.RecordIndex, len(b.body)-begin)
}

// addEntry adds the record of a change.
func (b *batch) addEntry(in *instance, index int, part wire.Part) {
	c, o := &in.changes[index], &in.origins[index]
	e := wire.JournalEntry{
		Index: uint32(index), Kind: uint8(c.Kind), Value: wire.JournalValue{Data: c.Value}, Merged: o.Merged, Part: part,
		HasOld: o.HasOld, Old: wire.JournalValue{Data: o.Old, IsHead: len(o.Old) < o.OldSize},
	}
	if o.IsUnlabeled {
		e.Part = wire.Part{}
	}
	if e.Old.IsHead {
		e.Old.Reference = b.referrer.Before(storeKey(c.Key))
	}
	if len(c.Value) >= storage.LargeValueBytesMin {
		if reference := b.referrer.After(storeKey(c.Key), c.Value); reference != nil {
			e.Value = wire.JournalValue{Data: c.Value[:storage.HeadBytes], IsHead: true, Reference: reference}
		}
	}
	begin := len(b.body)
	b.body = wire.AppendJournalEntry(b.body, &e)
	b.head.RecordIndex = appendEntryItem(b.head.RecordIndex, c.Key, len(b.body)-begin)
}

// storeKey returns the key of the store for a key of the state machine.
func storeKey(key string) []byte { return append([]byte{byte(epaxos.SpaceState)}, key...) }
