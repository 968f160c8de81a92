package wire

import (
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

// These values are used in many messages: IDs, ballots and dependency vectors. IDs and ballots must have a fixed
// number of fields, because a decoder would get the wrong ID if it ignored one of them.

// These are the minimum encoded sizes. They are used to check the length of an array before it is allocated.
const (
	instanceIDMinBytes = 4 // the array and three numbers
	slotMinBytes       = 1
)

// instance appends [epoch, replica, slot], or nil for the zero ID.
func (e *encoder) instance(id epaxos.InstanceID) {
	if id.IsZero() {
		e.nil()
		return
	}
	e.array(3)
	e.uint(uint64(id.Epoch))
	e.uint(uint64(id.Replica))
	e.uint(uint64(id.Slot))
}

func (d *decoder) instance(field string) epaxos.InstanceID {
	d.exactFields(field, 3)
	return epaxos.InstanceID{
		Epoch:   d.epoch(field),
		Replica: d.replica(field),
		Slot:    epaxos.Slot(d.uint(field, 1, math.MaxUint64)),
	}
}

func (d *decoder) instanceOrNone(field string) epaxos.InstanceID {
	if d.nil(field) {
		return epaxos.InstanceID{}
	}
	return d.instance(field)
}

func (e *encoder) sessionID(id *epaxos.SessionID) {
	if id.IsZero() {
		e.nil()
		return
	}
	e.bytes(id[:])
}

func (d *decoder) sessionIDOrNone(field string) epaxos.SessionID {
	if d.nil(field) {
		return epaxos.SessionID{}
	}
	return d.sessionID(field)
}

func (d *decoder) sessionID(field string) (id epaxos.SessionID) {
	if b := d.bytesNoCopy(field, len(id)); copy(id[:], b) < len(id) || id.IsZero() {
		d.fail(field, "%x is not a session ID", b)
	}
	return id
}

func (e *encoder) history(h epaxos.History) { e.uint(uint64(h)) }

func (d *decoder) history() epaxos.History { return epaxos.History(d.uint64("history")) }

func (d *decoder) replica(field string) epaxos.ReplicaID {
	return epaxos.ReplicaID(d.uint(field, 1, math.MaxUint32))
}

func (d *decoder) epoch(field string) epaxos.Epoch {
	return epaxos.Epoch(d.uint(field, 1, math.MaxUint32))
}

func (d *decoder) epochOrNone(field string) epaxos.Epoch {
	return epaxos.Epoch(d.uint(field, 0, math.MaxUint32))
}

func (e *encoder) instances(ids []epaxos.InstanceID) {
	e.array(len(ids))
	for _, id := range ids {
		e.instance(id)
	}
}

func (d *decoder) instances(field string) []epaxos.InstanceID {
	n := d.array(field, instanceIDMinBytes, math.MaxInt)
	if n == 0 {
		return nil
	}
	ids := make([]epaxos.InstanceID, 0, n)
	for i := 0; i < n && d.ok(); i++ {
		ids = append(ids, d.instance(field))
	}
	return ids
}

// ballot encodes [number, replica]. The initial ballot of a command leader is encoded as nil, because it is the most
// frequent one.
func (e *encoder) ballot(b epaxos.Ballot) {
	if b.IsZero() {
		e.nil()
		return
	}
	e.array(2)
	e.uint(b.Number)
	e.uint(uint64(b.Replica))
}

func (d *decoder) ballot(field string) epaxos.Ballot {
	if d.nil(field) {
		return epaxos.Ballot{}
	}
	d.exactFields(field, 2)
	return epaxos.Ballot{Number: d.uint(field, 1, math.MaxUint64), Replica: d.replica(field)}
}

func (e *encoder) dependencies(deps epaxos.Dependencies) {
	if deps == nil {
		e.nil()
		return
	}
	e.array(len(deps))
	for _, s := range deps {
		e.uint(uint64(s))
	}
}

// vectorChunk is the number of slots to be allocated at once, because a frame contains many small vectors with
// similar lifetimes.
const vectorChunk = 128

// allocVector allocates a vector from the current chunk. The rest will be used for the next message.
func (d *decoder) allocVector(n int) epaxos.Dependencies {
	if n == 0 {
		return epaxos.Dependencies{} // nil would mean unknown
	}
	if cap(d.chunk)-len(d.chunk) < n {
		d.chunk = make(epaxos.Dependencies, 0, max(n, vectorChunk))
	}
	from := len(d.chunk)
	d.chunk = d.chunk[:from+n]
	return d.chunk[from : from+n : from+n]
}

func (d *decoder) dependencies(field string) epaxos.Dependencies {
	if d.nil(field) {
		return nil
	}
	n := d.array(field, slotMinBytes, epaxos.VotersMax)
	if !d.ok() {
		return nil
	}
	deps := d.allocVector(n)
	for i := range deps {
		deps[i] = epaxos.Slot(d.uint64(field))
	}
	return deps
}
