package wire

import "github.com/epaxos/epaxos/epaxos"

// Commands and everything in them have a fixed number of fields: see Compatibility in the package comment.

const (
	requestMinBytes = 5 // the array, no session, a number, no payload, no user
	accessMinBytes  = 6 // the array, mode, space, an empty key in two bytes, no end
)

// command encodes [[request...], [access...]], or nil if the command is unknown.
func (e *encoder) command(c *epaxos.Command) {
	if c == nil {
		e.nil()
		return
	}
	e.array(2)
	e.array(len(c.Requests))
	for i := range c.Requests {
		e.request(&c.Requests[i])
	}
	e.array(len(c.Footprint))
	for i := range c.Footprint {
		e.access(&c.Footprint[i])
	}
}

// singleKeyCommand contains a command with one request and one key in a single allocation, since this is the usual case.
type singleKeyCommand struct {
	command   epaxos.Command
	requests  [1]epaxos.Request
	footprint [1]epaxos.Access
}

func (d *decoder) command(field string) *epaxos.Command {
	s := &singleKeyCommand{}
	c := &s.command
	d.exactFields(field, 2)
	switch n := d.array(field, requestMinBytes, RequestsMax); n {
	case 0:
	case 1:
		c.Requests = s.requests[:]
	default:
		c.Requests = make([]epaxos.Request, n)
	}
	d.requests(field, c.Requests)
	switch n := d.array(field, accessMinBytes, FootprintMax); n {
	case 0:
	case 1:
		c.Footprint = s.footprint[:]
	default:
		c.Footprint = make(epaxos.Footprint, n)
	}
	for i := 0; i < len(c.Footprint) && d.ok(); i++ {
		c.Footprint[i] = d.access(field)
	}
	return c
}

func (d *decoder) commandOrNone(field string) *epaxos.Command {
	if d.nil(field) {
		return nil
	}
	return d.command(field)
}

// request encodes [session, number, payload, user]. Issued and Budget follow unless they are 0.
func (e *encoder) request(r *epaxos.Request) {
	e.array(4 + trailingCount(r.Issued, r.Budget))
	e.sessionID(&r.Session)
	e.uint(r.Number)
	e.bytes(r.Payload)
	e.text(r.User)
	e.trailing(r.Issued, r.Budget)
}

// requests decodes the requests of a command. Their payloads can share one allocation, because they have the same
// lifetime. This isn't true for keys, because the conflict index keeps some of them for a long time.
func (d *decoder) requests(field string, requests []epaxos.Request) {
	size := 0
	for i := 0; i < len(requests) && d.ok(); i++ {
		extra := d.minFields(field, 4)
		requests[i] = epaxos.Request{
			Session: d.sessionIDOrNone(field),
			Number:  d.uint64(field),
			Payload: d.bytesNoCopy(field, PeerFrameMax),
			User:    d.userName(field),
		}
		d.trailing(field, extra, &requests[i].Issued, &requests[i].Budget)
		size += len(requests[i].Payload)
	}
	if !d.ok() {
		clear(requests)
		return
	}
	memory := make([]byte, 0, size)
	for i := range requests {
		if payload := requests[i].Payload; payload != nil {
			from := len(memory)
			memory = append(memory, payload...)
			requests[i].Payload = memory[from:len(memory):len(memory)]
		}
	}
}

// access encodes [mode, space, key, end]. For a single key, end is nil.
func (e *encoder) access(a *epaxos.Access) {
	e.array(4)
	e.uint(uint64(a.Mode))
	e.uint(uint64(a.Space))
	e.blob(a.Key)
	if a.Range {
		e.blob(a.End)
	} else {
		e.nil()
	}
}

func (d *decoder) access(field string) epaxos.Access {
	d.exactFields(field, 4)
	a := epaxos.Access{
		Mode:  epaxos.Mode(d.uint(field, uint64(epaxos.Read), uint64(epaxos.Everything))),
		Space: epaxos.Space(d.uint(field, uint64(epaxos.SpaceState), uint64(epaxos.SpaceTimers))),
		Key:   d.text(field, PeerFrameMax),
	}
	if !d.nil(field) {
		a.Range, a.End = true, d.text(field, PeerFrameMax)
	}
	return a
}

// value encodes [kind, command] for Full, [kind] for the other kinds, or nil if there is no value.
func (e *encoder) value(v epaxos.Value) {
	switch v.Kind {
	case 0:
		e.nil()
	case epaxos.Full:
		e.array(2)
		e.uint(uint64(v.Kind))
		e.command(v.Command)
	default:
		e.array(1)
		e.uint(uint64(v.Kind))
	}
}

// value decodes a value. Kinds above most are rejected, because only NoOp and Full are allowed in some messages.
func (d *decoder) value(field string, limit epaxos.ValueKind) epaxos.Value {
	fields := d.array(field, 1, 2)
	v := epaxos.Value{Kind: epaxos.ValueKind(d.uint(field, uint64(epaxos.NoOp), uint64(limit)))}
	switch {
	case !d.ok():
	case v.Kind == epaxos.Full && fields == 2:
		v.Command = d.command(field)
	case v.Kind == epaxos.Full || fields != 1:
		d.fail(field, "a value of kind %d has %d fields", v.Kind, fields)
	}
	return v
}

func (d *decoder) valueOrNone(field string, limit epaxos.ValueKind) epaxos.Value {
	if d.nil(field) {
		return epaxos.Value{}
	}
	return d.value(field, limit)
}
