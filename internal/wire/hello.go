package wire

import "math"

const (
	helloFields    = 12
	positionFields = 2
)

// AppendHello appends the hello of a replica.
func AppendHello(dst []byte, h Hello) []byte {
	e := newEncoder(dst)
	e.message(TypeHello, helloFields)
	e.bytes(h.Cluster[:])
	e.history(h.History)
	e.uint(uint64(h.Replica))
	e.uint(h.Incarnation)
	e.uint(uint64(h.FormatMin))
	e.uint(uint64(h.FormatMax))
	e.position(h.Position)
	e.uint(h.PeerIncarnation)
	e.position(h.PeerPosition)
	if h.Members == nil {
		e.nil()
	} else {
		e.members(h.Members)
	}
	return e.finish()
}

// DecodeHello decodes the output of AppendHello. It checks that the minimum format is not above the maximum.
func DecodeHello(body []byte) (Hello, error) { return decode("Hello", body, (*decoder).hello) }

func (d *decoder) hello() Hello {
	extra := d.message(TypeHello, helloFields)
	h := Hello{
		Cluster:         d.cluster(),
		History:         d.history(),
		Replica:         d.replica("replica"),
		Incarnation:     d.uint64("incarnation"),
		FormatMin:       uint32(d.uint("format min", 1, math.MaxUint32)),
		FormatMax:       uint32(d.uint("format max", 1, math.MaxUint32)),
		Position:        d.position(),
		PeerIncarnation: d.uint64("peer incarnation"),
		PeerPosition:    d.position(),
	}
	if !d.nil("members") {
		m := d.members()
		h.Members = &m
	}
	d.checkFormatRange(h.FormatMin, h.FormatMax)
	d.skip(extra)
	return h
}

// message reads the header of an array with a message type and at least n fields. It returns the number of additional
// fields.
func (d *decoder) message(t MessageType, n int) (extra int) {
	extra = d.minFields("array", 1+n)
	d.uint("type", uint64(t), uint64(t))
	return extra
}

func (d *decoder) cluster() (id [16]byte) {
	if b := d.bytesNoCopy("cluster", len(id)); copy(id[:], b) < len(id) {
		d.fail("cluster", "%d bytes instead of %d", len(b), len(id))
	}
	return id
}

// position encodes the two fields of a position, without an array.
func (e *encoder) position(p Position) {
	e.uint(p.Group)
	e.uint(p.Seal)
}

func (d *decoder) position() Position {
	return Position{Group: d.uint64("group"), Seal: d.uint64("seal")}
}

func (d *decoder) checkFormatRange(minimum, limit uint32) {
	if minimum > limit {
		d.fail("formats", "%d to %d is not a valid range", minimum, limit)
	}
}
