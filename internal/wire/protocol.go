package wire

import (
	"math"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

func (e *encoder) preAccept(m *epaxos.PreAccept) {
	e.messageHeader(TypePreAccept, 4)
	e.instance(m.ID)
	e.command(m.Command)
	e.dependencies(m.Initial)
	e.requestSenders(m.Senders)
}

func (d *decoder) preAccept() epaxos.Message {
	return epaxos.PreAccept{
		ID:      d.instance("id"),
		Command: d.command("command"),
		Initial: d.dependencies("initial"),
		Senders: d.requestSenders("senders"),
	}
}

func (e *encoder) preAcceptReply(m *epaxos.PreAcceptReply) {
	e.messageHeader(TypePreAcceptReply, 2)
	e.instance(m.ID)
	e.dependencies(m.Deps)
}

func (d *decoder) preAcceptReply() epaxos.Message {
	return epaxos.PreAcceptReply{ID: d.instance("id"), Deps: d.dependencies("deps")}
}

func (e *encoder) accept(m *epaxos.Accept) {
	e.messageHeader(TypeAccept, 4)
	e.instance(m.ID)
	e.ballot(m.Ballot)
	e.value(m.Value)
	e.dependencies(m.Deps)
}

func (d *decoder) accept() epaxos.Message {
	return epaxos.Accept{
		ID:     d.instance("id"),
		Ballot: d.ballot("ballot"),
		Value:  d.value("value", epaxos.Known),
		Deps:   d.dependencies("deps"),
	}
}

func (e *encoder) acceptReply(m *epaxos.AcceptReply) {
	e.messageHeader(TypeAcceptReply, 2)
	e.instance(m.ID)
	e.ballot(m.Ballot)
}

func (d *decoder) acceptReply() epaxos.Message {
	return epaxos.AcceptReply{ID: d.instance("id"), Ballot: d.ballot("ballot")}
}

func (e *encoder) commit(m *epaxos.Commit) {
	e.messageHeader(TypeCommit, 4)
	e.instance(m.ID)
	e.ballot(m.Ballot)
	e.value(m.Value)
	e.dependencies(m.Deps)
}

func (d *decoder) commit() epaxos.Message {
	return epaxos.Commit{
		ID:     d.instance("id"),
		Ballot: d.ballot("ballot"),
		Value:  d.value("value", epaxos.Known),
		Deps:   d.dependencies("deps"),
	}
}

func (e *encoder) recover(m *epaxos.Recover) {
	e.messageHeader(TypeRecover, 2)
	e.instance(m.ID)
	e.ballot(m.Ballot)
}

func (d *decoder) recover() epaxos.Message {
	return epaxos.Recover{ID: d.instance("id"), Ballot: d.ballot("ballot")}
}

func (e *encoder) recoverReply(m *epaxos.RecoverReply) {
	e.messageHeader(TypeRecoverReply, 7)
	e.instance(m.ID)
	e.ballot(m.Ballot)
	e.uint(uint64(m.Phase))
	e.ballot(m.Accepted)
	e.value(m.Value)
	e.dependencies(m.Deps)
	e.dependencies(m.Initial)
}

func (d *decoder) recoverReply() epaxos.Message {
	return epaxos.RecoverReply{
		ID:       d.instance("id"),
		Ballot:   d.ballot("ballot"),
		Phase:    d.phase("phase"),
		Accepted: d.ballot("accepted"),
		Value:    d.valueOrNone("value", epaxos.Full),
		Deps:     d.dependencies("deps"),
		Initial:  d.dependencies("initial"),
	}
}

func (d *decoder) phase(field string) epaxos.Phase {
	return epaxos.Phase(d.uint(field, uint64(epaxos.Initial), uint64(epaxos.Committed)))
}

func (e *encoder) tryRecover(m *epaxos.TryRecover) {
	e.messageHeader(TypeTryRecover, 1)
	e.instances(m.IDs)
}

func (d *decoder) tryRecover() epaxos.Message {
	return epaxos.TryRecover{IDs: d.instances("ids")}
}

func (e *encoder) refusal(m *epaxos.Refusal) {
	e.messageHeader(TypeRefusal, 2)
	e.instance(m.ID)
	e.ballot(m.Promised)
}

func (d *decoder) refusal() epaxos.Message {
	return epaxos.Refusal{ID: d.instance("id"), Promised: d.ballot("promised")}
}

const conflictMinBytes = 2 + instanceIDMinBytes

func (e *encoder) validate(m *epaxos.Validate) {
	e.messageHeader(TypeValidate, 4)
	e.instance(m.ID)
	e.ballot(m.Ballot)
	e.command(m.Command)
	e.dependencies(m.Initial)
}

func (d *decoder) validate() epaxos.Message {
	return epaxos.Validate{
		ID:      d.instance("id"),
		Ballot:  d.ballot("ballot"),
		Command: d.command("command"),
		Initial: d.dependencies("initial"),
	}
}

func (e *encoder) validateReply(m *epaxos.ValidateReply) {
	e.messageHeader(TypeValidateReply, 3)
	e.instance(m.ID)
	e.ballot(m.Ballot)
	e.array(len(m.Conflicts))
	for _, c := range m.Conflicts {
		e.array(2)
		e.instance(c.ID)
		e.bool(c.Committed)
	}
}

func (d *decoder) validateReply() epaxos.Message {
	m := epaxos.ValidateReply{ID: d.instance("id"), Ballot: d.ballot("ballot")}
	n := d.array("conflicts", conflictMinBytes, math.MaxInt)
	if n == 0 {
		return m
	}
	m.Conflicts = make([]epaxos.Conflict, 0, n)
	for i := 0; i < n && d.ok(); i++ {
		d.exactFields("conflict", 2)
		m.Conflicts = append(m.Conflicts, epaxos.Conflict{
			ID: d.instance("conflict"), Committed: d.bool("committed"),
		})
	}
	return m
}

func (e *encoder) waiting(m *epaxos.Waiting) {
	e.messageHeader(TypeWaiting, 2)
	e.instance(m.ID)
	e.uint(uint64(m.InitialVotes))
}

func (d *decoder) waiting() epaxos.Message {
	return epaxos.Waiting{ID: d.instance("id"), InitialVotes: int(d.uint("count", 0, epaxos.VotersMax))}
}

func (e *encoder) fetch(m *epaxos.Fetch) {
	e.messageHeader(TypeFetch, 2)
	e.instances(m.IDs)
	e.bool(m.OmitCommands)
}

func (d *decoder) fetch() epaxos.Message {
	return epaxos.Fetch{IDs: d.instances("ids"), OmitCommands: d.bool("omit commands")}
}

func (e *encoder) pending(m *epaxos.Pending) {
	e.messageHeader(TypePending, 1)
	e.instances(m.IDs)
}

func (d *decoder) pending() epaxos.Message {
	return epaxos.Pending{IDs: d.instances("ids")}
}

func (e *encoder) gossip(m *epaxos.Gossip) {
	e.messageHeader(TypeGossip, 6)
	e.uint(uint64(m.Epoch))
	e.dependencies(m.Executed)
	e.dependencies(m.HighestSlots)
	e.dependencies(m.Stable)
	e.roundTrips(m.RoundTrips)
	e.duration(m.Stall)
}

func (d *decoder) gossip() epaxos.Message {
	return epaxos.Gossip{
		Epoch:        d.epoch("epoch"),
		Executed:     d.dependencies("executed"),
		HighestSlots: d.dependencies("tops"),
		Stable:       d.dependencies("stable"),
		RoundTrips:   d.roundTrips("trips"),
		Stall:        d.duration("stall"),
	}
}

func (e *encoder) truncated(m *epaxos.Truncated) {
	e.messageHeader(TypeTruncated, 1)
	e.instance(m.ID)
}

func (d *decoder) truncated() epaxos.Message {
	return epaxos.Truncated{ID: d.instance("id")}
}

func (e *encoder) forward(m *epaxos.Forward) {
	e.messageHeader(TypeForward, 2)
	e.uint(uint64(m.Epoch))
	e.command(m.Command)
}

func (d *decoder) forward() epaxos.Message {
	return epaxos.Forward{Epoch: d.epoch("epoch"), Command: d.command("command")}
}

// requestSenders encodes PreAccept.Senders: for each request, the replica that received it from its client. An empty
// list is encoded as nil.
func (e *encoder) requestSenders(ids []epaxos.ReplicaID) {
	if len(ids) == 0 {
		e.nil()
		return
	}
	e.array(len(ids))
	for _, id := range ids {
		e.uint(uint64(id))
	}
}

func (d *decoder) requestSenders(field string) []epaxos.ReplicaID {
	if d.skipNil(field) {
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
	if d.skipNil(field) {
		return nil
	}
	var trips []time.Duration
	for range d.array(field, 1, epaxos.VotersMax) {
		trips = append(trips, d.duration(field))
	}
	return trips
}

func (e *encoder) probe(m *epaxos.Probe) {
	e.messageHeader(TypeProbe, 4)
	e.uint(uint64(m.Epoch))
	e.uint(uint64(m.SentAt))
	e.bool(m.IsReply)
	e.bool(m.Ordered)
}

func (d *decoder) probe() epaxos.Message {
	return epaxos.Probe{
		Epoch: d.epoch("epoch"), SentAt: time.Duration(d.uint("sent", 0, math.MaxInt64)), IsReply: d.bool("reply"),
		Ordered: d.bool("ordered"),
	}
}

// duration encodes a duration of up to an hour in microseconds.
func (e *encoder) duration(d time.Duration) { e.uint(uint64(d.Microseconds())) }

func (d *decoder) duration(field string) time.Duration {
	return time.Duration(d.uint(field, 0, uint64(time.Hour/time.Microsecond))) * time.Microsecond
}

func (e *encoder) readQuery(m *epaxos.ReadQuery) {
	e.messageHeader(TypeReadQuery, 3)
	e.uint(uint64(m.Epoch))
	e.uint(m.Number)
	e.array(len(m.Footprint))
	for i := range m.Footprint {
		e.access(&m.Footprint[i])
	}
}

func (d *decoder) readQuery() epaxos.Message {
	m := epaxos.ReadQuery{Epoch: d.epoch("epoch"), Number: d.uint("number", 1, math.MaxUint64)}
	if n := d.array("footprint", accessMinBytes, FootprintMax); n > 0 {
		m.Footprint = make(epaxos.Footprint, 0, n)
		for i := 0; i < n && d.ok(); i++ {
			m.Footprint = append(m.Footprint, d.access("footprint"))
		}
	}
	return m
}

func (e *encoder) readReply(m *epaxos.ReadReply) {
	e.messageHeader(TypeReadReply, 3)
	e.uint(uint64(m.Epoch))
	e.uint(m.Number)
	e.dependencies(m.Deps)
}

func (d *decoder) readReply() epaxos.Message {
	return epaxos.ReadReply{
		Epoch: d.epoch("epoch"), Number: d.uint("number", 1, math.MaxUint64), Deps: d.dependencies("deps"),
	}
}
