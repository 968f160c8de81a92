package wire

import "github.com/epaxos/epaxos/epaxos"

func (e *encoder) fetch(m *epaxos.Fetch) {
	e.message(TypeFetch, 1)
	e.instances(m.IDs)
}

func (d *decoder) fetch() epaxos.Message {
	return epaxos.Fetch{IDs: d.instances("ids")}
}

func (e *encoder) gossip(m *epaxos.Gossip) {
	e.message(TypeGossip, 6)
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
	e.message(TypeTruncated, 1)
	e.instance(m.ID)
}

func (d *decoder) truncated() epaxos.Message {
	return epaxos.Truncated{ID: d.instance("id")}
}
