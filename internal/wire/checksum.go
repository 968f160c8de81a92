package wire

import (
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

func (e *encoder) checksum(m *epaxos.Checksum) {
	e.message(TypeChecksum, 2)
	e.instance(m.Snapshot)
	e.uint(m.Sum)
}

func (d *decoder) checksum() epaxos.Message {
	return epaxos.Checksum{Snapshot: d.instance("snapshot"), Sum: d.uint("sum", 0, math.MaxUint64)}
}
