package wire

import (
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

func (e *encoder) probe(m *epaxos.Probe) {
	e.message(TypeProbe, 3)
	e.uint(uint64(m.Epoch))
	e.uint(uint64(m.Sent))
	e.bool(m.Reply)
}

func (d *decoder) probe() epaxos.Message {
	return epaxos.Probe{
		Epoch: d.epoch("epoch"), Sent: time.Duration(d.uint("sent", 0, math.MaxInt64)), Reply: d.bool("reply"),
	}
}

// duration encodes a duration of up to an hour in microseconds.
func (e *encoder) duration(d time.Duration) { e.uint(uint64(d.Microseconds())) }

func (d *decoder) duration(field string) time.Duration {
	return time.Duration(d.uint(field, 0, uint64(time.Hour/time.Microsecond))) * time.Microsecond
}
