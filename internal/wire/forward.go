package wire

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

func (e *encoder) forward(m *epaxos.Forward) {
	e.message(TypeForward, 2)
	e.uint(uint64(m.Epoch))
	e.command(m.Command)
}

func (d *decoder) forward() epaxos.Message {
	return epaxos.Forward{Epoch: d.epoch("epoch"), Command: d.command("command")}
}

// senders encodes one replica for each request, or nil if none of them was forwarded.
func (e *encoder) senders(ids []epaxos.ReplicaID) {
	if len(ids) == 0 {
		e.nil()
		return
	}
	e.array(len(ids))
	for _, id := range ids {
		e.uint(uint64(id))
	}
}

func (d *decoder) senders(field string) []epaxos.ReplicaID {
	if d.nil(field) {
		return nil
	}
	var ids []epaxos.ReplicaID
	for range d.array(field, 1, RequestsMax) {
		ids = append(ids, d.replica(field))
	}
	return ids
}

// roundTrips encodes round-trip times in microseconds, or nil if they are unknown.
func (e *encoder) roundTrips(trips []time.Duration) {
	if len(trips) == 0 {
		e.nil()
		return
	}
	e.array(len(trips))
	for _, t := range trips {
		e.duration(t)
	}
}

func (d *decoder) roundTrips(field string) []time.Duration {
	if d.nil(field) {
		return nil
	}
	var trips []time.Duration
	for range d.array(field, 1, epaxos.VotersMax) {
		trips = append(trips, d.duration(field))
	}
	return trips
}
