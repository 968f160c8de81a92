package wire

import "github.com/epaxos/epaxos/epaxos"

const (
	recordFields   = 8
	recordMinBytes = 1 + instanceIDMinBytes + recordFields - 1
)

// AppendRecord appends the durable state of one instance. It is an element of a Group.
func AppendRecord(dst []byte, r *epaxos.Record) []byte {
	e := newEncoder(dst)
	e.record(r)
	return e.finish()
}

func (e *encoder) record(r *epaxos.Record) {
	e.array(recordFields)
	e.instance(r.ID)
	e.uint(uint64(r.Phase))
	e.ballot(r.Promised)
	e.ballot(r.Accepted)
	e.bool(r.NoOp)
	e.command(r.Command)
	e.dependencies(r.Initial)
	e.dependencies(r.Deps)
}

func (d *decoder) record() epaxos.Record {
	extra := d.minFields("record", recordFields)
	r := epaxos.Record{
		ID:       d.instance("record id"),
		Phase:    d.phase("phase"),
		Promised: d.ballot("promised"),
		Accepted: d.ballot("accepted"),
		NoOp:     d.bool("no-op"),
		Command:  d.commandOrNone("command"),
		Initial:  d.dependencies("initial"),
		Deps:     d.dependencies("deps"),
	}
	d.skip(extra)
	return r
}
