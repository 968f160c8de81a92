package wire

import (
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

func (e *encoder) encodeClockQuery(m *epaxos.ClockQuery) {
	e.encodeMessageHeader(TypeClockQuery, 2)
	e.uint(m.Process)
	e.uint(uint64(m.SentAt))
}

func (e *encoder) encodeClockReply(m *epaxos.ClockReply) {
	e.encodeMessageHeader(TypeClockReply, 5)
	e.uint(m.Query.Process)
	e.uint(uint64(m.Query.SentAt))
	e.uint(uint64(m.Time))
	e.uint(uint64(m.Epoch))
	e.encodeDependencies(m.HighestSlots)
}

func (d *decoder) decodeClockQuery() epaxos.Message { return d.decodeClockQueryFields() }

func (d *decoder) decodeClockQueryFields() epaxos.ClockQuery {
	return epaxos.ClockQuery{Process: d.uint64("process"), SentAt: time.Duration(d.uint("sent", 0, math.MaxInt64))}
}

func (d *decoder) decodeClockReply() epaxos.Message {
	return epaxos.ClockReply{
		Query: d.decodeClockQueryFields(), Time: time.Duration(d.uint("time", 0, uint64(epaxos.ClockTimeMax))),
		Epoch: d.decodeEpoch("epoch"), HighestSlots: d.decodeDependencies("slots"),
	}
}
