package wire

import (
	"bytes"
	"hash/fnv"
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

// WatchRequest requests the changes of the keys in [From, End) that a token does not cover. The response is sent as
// soon as there are any (section H of docs/internals/protocol.md). If End is empty, there is no upper bound.
type WatchRequest struct {
	From, End  []byte
	Token      []byte // an encoded WatchToken; empty for a new watch
	WithState  bool   // whether a new watch first returns the current values
	BytesMax   uint64 // approximate size of the events in the response; 0 is WatchBytesMax
	WaitMillis uint64 // milliseconds until an empty response is sent
}

// WatchResult is the response to a WatchRequest.
type WatchResult struct {
	Events        []WatchEvent
	Token         []byte // the encoded token for the next request
	Resync        bool   // whether changes were lost, so that the next results contain the current values
	StateComplete bool   // whether these events complete the current values of all keys
	More          bool   // whether more events are available
}

// WatchEventKind is the kind of a WatchEvent.
type WatchEventKind uint8

const (
	WatchPut    WatchEventKind = iota + 1 // the key was set to Value, at Version
	WatchDelete                           // the key was deleted, at Version
	WatchAdd                              // Delta was added to the number in the key; the version is unknown
	WatchState                            // the key has Value, at Version

	watchKindLast = WatchState
)

// WatchEvent is a change of a key, or its current value.
type WatchEvent struct {
	Kind     WatchEventKind
	Instance epaxos.InstanceID // the instance that changed the key; zero for WatchState
	Index    uint32            // position of the change within the instance
	Key      []byte
	Value    []byte
	Version  uint64
	Delta    int64
}

// WatchToken contains the changes of a range of keys that a client has received: those of the instances in Delivered.
// It can be used with any replica.
type WatchToken struct {
	HistoryID epaxos.HistoryID // history of the cluster
	RangeHash uint64           // the range, see RangeHash; the token is only valid for this range
	Delivered InstanceSet
	// Partial is set if the client has received only some of the changes of an instance.
	Partial *PartialInstance
	// Cursor is set while the client is still receiving the current values. It is the first key whose value is missing.
	// Delivered only applies to the keys before it.
	Cursor []byte
}

// PartialInstance is an instance of which a client has received the changes before NextChange.
type PartialInstance struct {
	Replica    epaxos.ReplicaID
	Slot       epaxos.Slot
	NextChange uint32
}

// Advance adds an event of a response to the token. following contains the remaining events of this response, and after
// is the token of the complete response.
func (t *WatchToken) Advance(e *WatchEvent, following []WatchEvent, after *WatchToken) {
	if e.Kind == WatchState { // changes precede current values in a response, so the client has all of them
		t.Delivered, t.Partial = after.Delivered.Clone(), nil
		t.Cursor = append(bytes.Clone(e.Key), 0)
		return
	}
	id := e.Instance
	if p := t.Partial; p != nil && (epaxos.InstanceID{Epoch: t.Delivered.Epoch, Replica: p.Replica, Slot: p.Slot}) != id {
		t.Delivered.Add(p.Replica, p.Slot) // a response finishes a partial instance first, so this one is complete
		t.Partial = nil
	}
	if id.Epoch > t.Delivered.Epoch {
		t.Delivered = InstanceSet{Epoch: id.Epoch} // the client has received everything from the earlier epochs
	}
	if len(following) > 0 && following[0].Instance == id {
		t.Partial = &PartialInstance{Replica: id.Replica, Slot: id.Slot, NextChange: e.Index + 1}
		return
	}
	t.Delivered.Add(id.Replica, id.Slot)
	t.Partial = nil
}

// RangeHash returns a hash of a range, so that a token isn't used for a different range by mistake.
func RangeHash(from, end []byte) uint64 {
	e := newEncoder(nil)
	e.array(2)
	e.blob(string(from))
	e.blob(string(end))
	hash := fnv.New64a()
	_, _ = hash.Write(e.finish()) // a hash never returns an error
	return hash.Sum64()
}

const (
	watchRequestFields = 6
	watchResultFields  = 5
	watchEventFields   = 7
	watchEventMinBytes = 1 + watchEventFields
)

// AppendWatchRequest appends [from, end, token, state, bytes, wait].
func AppendWatchRequest(dst []byte, r *WatchRequest) []byte {
	e := newEncoder(dst)
	e.array(watchRequestFields)
	e.bytes(r.From)
	e.bytes(r.End)
	e.bytes(r.Token)
	e.bool(r.WithState)
	e.uint(r.BytesMax)
	e.uint(r.WaitMillis)
	return e.finish()
}

// DecodeWatchRequest decodes the output of AppendWatchRequest, except for the token.
func DecodeWatchRequest(body []byte) (WatchRequest, error) {
	return decode("WatchRequest", body, func(d *decoder) WatchRequest {
		extra := d.minFields("array", watchRequestFields)
		r := WatchRequest{
			From: d.bytes("from", KeyMax), End: d.bytes("end", KeyMax+1), Token: d.bytes("token", WatchTokenMax),
			WithState: d.bool("state"), BytesMax: d.uint64("bytes"), WaitMillis: d.uint64("wait"),
		}
		d.skipClientFields(extra)
		return r
	})
}

// AppendWatchResult appends [[events...], token, resync, state complete, more].
func AppendWatchResult(dst []byte, r *WatchResult) []byte {
	e := newEncoder(dst)
	e.array(watchResultFields)
	e.array(len(r.Events))
	for i := range r.Events {
		e.encodeWatchEvent(&r.Events[i])
	}
	e.bytes(r.Token)
	e.bool(r.Resync)
	e.bool(r.StateComplete)
	e.bool(r.More)
	return e.finish()
}

func (e *encoder) encodeWatchEvent(event *WatchEvent) {
	e.array(watchEventFields)
	e.uint(uint64(event.Kind))
	e.encodeInstance(event.Instance)
	e.uint(uint64(event.Index))
	e.bytes(event.Key)
	e.bytes(event.Value)
	e.uint(event.Version)
	e.int(event.Delta)
}

// DecodeWatchResult decodes the output of AppendWatchResult.
func DecodeWatchResult(body []byte) (WatchResult, error) {
	return decode("WatchResult", body, func(d *decoder) WatchResult {
		extra := d.minFields("array", watchResultFields)
		var r WatchResult
		if n := d.array("events", watchEventMinBytes, WatchEventsMax); n > 0 {
			r.Events = make([]WatchEvent, 0, n)
			for i := 0; i < n && d.ok(); i++ {
				r.Events = append(r.Events, d.decodeWatchEvent())
			}
		}
		r.Token, r.Resync = d.bytes("token", WatchTokenMax), d.bool("resync")
		r.StateComplete, r.More = d.bool("current"), d.bool("more")
		d.skip(extra)
		return r
	})
}

func (d *decoder) decodeWatchEvent() WatchEvent {
	extra := d.minFields("event", watchEventFields)
	event := WatchEvent{
		Kind:     WatchEventKind(d.uint("kind", uint64(WatchPut), uint64(watchKindLast))),
		Instance: d.decodeInstanceOrNone("instance"),
		Index:    uint32(d.uint("index", 0, math.MaxUint32)),
		Key:      d.bytes("key", KeyMax),
		Value:    d.bytes("value", ValueMax),
		Version:  d.uint64("version"),
		Delta:    d.int64("delta"),
	}
	d.skip(extra)
	return event
}

// AppendWatchToken appends [history, range hash, epoch, columns, part or nil, cursor or nil]; see InstanceSet for the
// columns.
func AppendWatchToken(dst []byte, t *WatchToken) []byte {
	e := newEncoder(dst)
	e.array(6)
	e.encodeHistory(t.HistoryID)
	e.uint(t.RangeHash)
	e.uint(uint64(t.Delivered.Epoch))
	e.encodeInstanceColumns(t.Delivered.Columns)
	if t.Partial == nil {
		e.nil()
	} else {
		e.array(3)
		e.uint(uint64(t.Partial.Replica))
		e.uint(uint64(t.Partial.Slot))
		e.uint(uint64(t.Partial.NextChange))
	}
	e.bytes(t.Cursor)
	return e.finish()
}

// DecodeWatchToken decodes the output of AppendWatchToken. Clients may keep tokens for a long time. Unknown fields must
// be rejected, because they could change the meaning of a token.
func DecodeWatchToken(body []byte) (WatchToken, error) {
	return decode("WatchToken", body, func(d *decoder) WatchToken {
		d.exactFields("array", 6)
		t := WatchToken{HistoryID: d.decodeHistory(), RangeHash: d.uint64("span")}
		t.Delivered.Epoch = d.decodeEpochOrNone("epoch")
		t.Delivered.Columns = d.decodeInstanceColumns()
		if !d.skipNil("part") {
			d.exactFields("part", 3)
			t.Partial = &PartialInstance{
				Replica: d.decodeReplica("part replica"), Slot: d.decodeBoundedSlot("part slot", 1),
				NextChange: uint32(d.uint("part index", 0, math.MaxUint32)),
			}
		}
		t.Cursor = d.bytes("cursor", KeyMax+1)
		return t
	})
}
