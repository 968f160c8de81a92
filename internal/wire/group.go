package wire

import (
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

const (
	groupFields          = 8
	groupFieldsMin       = 5 // early versions have a single epoch and no state transfer
	originFields         = 4
	peerPositionFields   = 2 + positionFields
	peerPositionMinBytes = 1 + peerPositionFields
)

// AppendGroup appends the log group of a turn: [[record...], [instance...], [heard...], truncated or nil, prefix or
// nil, epoch, origin or nil, [instance of the rest...]]. An origin is [replica, incarnation, group, on probation].
func AppendGroup(dst []byte, g *Group) []byte {
	e := newEncoder(dst)
	e.array(groupFields)
	e.array(len(g.Records))
	for i := range g.Records {
		e.record(&g.Records[i])
	}
	e.groupMetadata(g)
	return e.finish()
}

// AppendGroupRecords is like AppendGroup, but takes records that have already been encoded. The other fields are in
// rest.
func AppendGroupRecords(dst, records []byte, count int, rest *Group) []byte {
	e := newEncoder(dst)
	e.array(groupFields)
	e.array(count)
	e.out.buf = append(e.out.buf, records...)
	e.groupMetadata(rest)
	return e.finish()
}

// groupMetadata encodes all fields of a group except the records.
func (e *encoder) groupMetadata(g *Group) {
	e.instances(g.Executed)
	e.array(len(g.PeerPositions))
	for _, h := range g.PeerPositions {
		e.array(peerPositionFields)
		e.uint(uint64(h.Replica))
		e.uint(h.Incarnation)
		e.position(h.Position)
	}
	e.dependencies(g.Truncated)
	e.dependencies(g.Prefix)
	e.uint(uint64(g.Epoch))
	if g.Origin == nil {
		e.nil()
	} else {
		e.origin(g.Origin)
	}
	e.instances(g.ComponentRest)
}

func (e *encoder) origin(o *Origin) {
	e.array(originFields)
	e.uint(uint64(o.Replica))
	e.uint(o.Incarnation)
	e.uint(o.Group)
	e.bool(o.Probation)
}

// DecodeGroup decodes the output of AppendGroup.
func DecodeGroup(body []byte) (Group, error) { return decode("Group", body, (*decoder).group) }

func (d *decoder) group() Group {
	extra := d.minFields("array", groupFieldsMin)
	var g Group
	if n := d.array("records", recordMinBytes, math.MaxInt); n > 0 {
		g.Records = make([]epaxos.Record, 0, n)
		for i := 0; i < n && d.ok(); i++ {
			g.Records = append(g.Records, d.record())
		}
	}
	g.Executed = d.instances("executed")
	if n := d.array("heard", peerPositionMinBytes, math.MaxInt); n > 0 {
		g.PeerPositions = make([]PeerPosition, 0, n)
		for i := 0; i < n && d.ok(); i++ {
			g.PeerPositions = append(g.PeerPositions, d.peerPosition())
		}
	}
	g.Truncated, g.Prefix, g.Epoch = d.dependencies("truncated"), d.dependencies("prefix"), 1
	if extra > 0 {
		g.Epoch = d.epochOrNone("epoch")
		extra--
	}
	if extra > 0 {
		if !d.nil("origin") {
			o := d.origin()
			g.Origin = &o
		}
		extra--
	}
	if extra > 0 {
		g.ComponentRest = d.instances("rest")
		extra--
	}
	d.skip(extra)
	return g
}

func (d *decoder) origin() Origin {
	d.exactFields("origin", originFields)
	return Origin{
		Replica: d.replica("origin replica"), Incarnation: d.uint64("origin incarnation"), Group: d.uint64("origin group"),
		Probation: d.bool("on probation"),
	}
}

func (d *decoder) peerPosition() PeerPosition {
	extra := d.minFields("heard", peerPositionFields)
	h := PeerPosition{
		Replica: d.replica("heard replica"), Incarnation: d.uint64("heard incarnation"),
		Position: d.position(),
	}
	d.skip(extra)
	return h
}
