package wire

import "github.com/epaxos/epaxos/epaxos"

// ControlKind is the kind of a Control request.
type ControlKind uint8

const (
	// ControlReconfigure begins the next epoch with new members.
	ControlReconfigure ControlKind = iota + 1
	// ControlSnapshot makes each replica keep the state at this point in the execution order, so that clients can read
	// it. The instance identifies the snapshot.
	ControlSnapshot
	// ControlRaiseFloor raises the floor of the versions of deleted keys. Like ControlCollectTombstones, only replicas should propose
	// it.
	ControlRaiseFloor
	// ControlCollectTombstones deletes the versions of deleted keys in a range that are not above the floor.
	ControlCollectTombstones
	// ControlUser changes the rights of a user, and returns all users.
	ControlUser
	// ControlExpire stores the remaining time of keys, and deletes those that have none left. Only replicas should
	// propose it.
	ControlExpire
)

// SnapshotTTLMax is the longest time to keep a snapshot, in milliseconds: one hour.
const SnapshotTTLMax = 60 * 60 * 1000

// Control is a request to the cluster itself, not to the state machine.
type Control struct {
	Kind    ControlKind
	Members *Members // for ControlReconfigure
	TTL     uint64   // for ControlSnapshot: how long to keep the state, in milliseconds, from 1 to SnapshotTTLMax
	Floor   []byte   // for ControlRaiseFloor and ControlCollectTombstones
	From    []byte   // for ControlCollectTombstones
	End     []byte   // for ControlCollectTombstones; no upper bound if empty
	User    *User    // for ControlUser; nil changes nothing
	Timers  []Timer  // for ControlExpire
}

// FloorMax is the maximum length of a floor.
const FloorMax = 1 << 10

// Footprint returns the footprint of the request. It interferes with all commands, to ensure that the request has the
// same place in the execution order everywhere. There are two exceptions. ControlCollectTombstones just interferes with
// other collections, because it has no visible effect. ControlExpire writes its keys.
func (c *Control) Footprint() epaxos.Footprint {
	space := epaxos.SpaceControl
	switch c.Kind {
	case ControlReconfigure:
		space = epaxos.SpaceEpoch
	case ControlCollectTombstones:
		return epaxos.Footprint{{
			Mode: epaxos.Write, Space: epaxos.SpaceTombstones, Range: true, Key: string(c.From), End: string(c.End),
		}}
	case ControlExpire:
		footprint := epaxos.Footprint{{Mode: epaxos.Read, Space: epaxos.SpaceTimers}}
		for i := range c.Timers {
			footprint = append(footprint, epaxos.Access{Mode: epaxos.Write, Key: c.Timers[i].Key})
		}
		return footprint
	default:
	}
	return epaxos.Footprint{{Mode: epaxos.Everything, Space: space}}
}

// AppendControl appends [kind, members or nil], or for a snapshot [kind, ttl], for a raise [kind, floor], for a
// collection [kind, [floor, from, end]], for a user [kind, user or nil], and for an expiry [kind, [timer...]].
func AppendControl(dst []byte, c *Control) []byte {
	e := newEncoder(dst)
	e.array(2)
	e.uint(uint64(c.Kind))
	switch {
	case c.Kind == ControlRaiseFloor:
		e.bytes(c.Floor)
	case c.Kind == ControlCollectTombstones:
		e.array(3)
		e.bytes(c.Floor)
		e.bytes(c.From)
		e.bytes(c.End)
	case c.Kind == ControlSnapshot:
		e.uint(c.TTL)
	case c.Kind == ControlExpire:
		e.array(len(c.Timers))
		for i := range c.Timers {
			e.timer(&c.Timers[i])
		}
	case c.User != nil:
		e.user(c.User)
	case c.Members == nil:
		e.nil()
	default:
		e.members(c.Members)
	}
	return e.finish()
}

// DecodeControl decodes the output of AppendControl. The members are not validated.
func DecodeControl(body []byte) (Control, error) { return decode("Control", body, (*decoder).control) }

func (d *decoder) control() Control {
	d.exactFields("array", 2)
	c := Control{Kind: ControlKind(d.uint("kind", uint64(ControlReconfigure), uint64(ControlExpire)))}
	switch c.Kind {
	case ControlSnapshot:
		c.TTL = d.uint("ttl", 1, SnapshotTTLMax)
		return c
	case ControlRaiseFloor:
		c.Floor = d.bytes("floor", FloorMax)
		return c
	case ControlCollectTombstones:
		d.exactFields("collection", 3)
		c.Floor, c.From, c.End = d.bytes("floor", FloorMax), d.bytes("from", KeyMax+1), d.bytes("end", KeyMax+1)
		return c
	case ControlExpire:
		c.Timers = d.timers()
		return c
	case ControlUser:
		if !d.nil("user") {
			u := d.user()
			c.User = &u
		}
		return c
	default:
	}
	if d.nil("members") {
		if c.Kind == ControlReconfigure {
			d.fail("members", "a Reconfigure without any")
		}
		return c
	}
	if c.Kind != ControlReconfigure {
		d.fail("members", "a command of kind %d has them", c.Kind)
	}
	m := d.members()
	c.Members = &m
	return c
}

// ControlResult is the result of a control request. The result of ControlSnapshot is a SnapshotID, and that of
// ControlUser a UsersResult.
type ControlResult struct {
	Refused string  // why the request had no effect; empty if it succeeded
	Members Members // after the request
}

// AppendControlResult appends [refused, members].
func AppendControlResult(dst []byte, r *ControlResult) []byte {
	e := newEncoder(dst)
	e.array(2)
	e.text(r.Refused)
	e.members(&r.Members)
	return e.finish()
}

// DecodeControlResult decodes the output of AppendControlResult.
func DecodeControlResult(body []byte) (ControlResult, error) {
	return decode("ControlResult", body, func(d *decoder) ControlResult {
		d.exactFields("array", 2)
		return ControlResult{Refused: d.text("refused", DetailMax), Members: d.members()}
	})
}
