package server

import (
	"cmp"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/transport"
)

// Measures the lasting loss and delay of the link to each peer. The voters avoid a region that loses packets (rule L12
// of docs/internals/protocol), and an operator learns of both. Heartbeats provide the packets in an idle cluster.

const (
	// A link is judged by the lower median of its last linkPeriods periods. So it takes ten seconds until a problem
	// counts, and an outage of a few seconds does not count at all.
	linkPeriod  = 2 * time.Second
	linkPeriods = 8
	// A link is delayed if its round trip is more than twice its shortest one, plus linkDelayMin. The queue of a full
	// link adds less than that.
	linkDelayMin = 100 * time.Millisecond
)

const (
	lossWarning = "the replica loses many more packets to and from the other voters than they do among themselves, so " +
		"it leads no busy keys: check the network of its region. \"epaxos status\" shows the loss of each link"
	delayWarning = "the round trips from this replica to most others have more than doubled since it connected to them: " +
		"check the network of its region. \"epaxos status\" shows them. If they will stay so long, restart the replica " +
		"to end this warning"
)

// linkMeter has the recent quality of the links to all peers.
type linkMeter struct {
	periodEndsAt time.Duration
	links        map[epaxos.ReplicaID]linkQuality
	isDelayed    bool // whether most links are, which means that this replica's end is to blame
}

type linkQuality struct {
	sent, lost uint64 // the counters at the end of the last period

	// These have one element for each period. The newest comes last.
	lossPercents [linkPeriods]uint8
	excessDelays [linkPeriods]time.Duration // above 0 if the link was delayed
}

// next returns the state after a period, at whose end the peer has this status.
func (q linkQuality) next(p *transport.PeerStatus) linkQuality {
	percent := uint64(0)
	if p.PacketsSent > q.sent && p.PacketsLost > q.lost {
		percent = min(100, 100*(p.PacketsLost-q.lost)/(p.PacketsSent-q.sent))
	}
	q.sent, q.lost = p.PacketsSent, p.PacketsLost
	q.lossPercents = withNewest(q.lossPercents, uint8(percent))
	q.excessDelays = withNewest(q.excessDelays, p.RTT-2*p.RTTMin-linkDelayMin)
	return q
}

func withNewest[T any](periods [linkPeriods]T, newest T) [linkPeriods]T {
	copy(periods[:], periods[1:])
	periods[linkPeriods-1] = newest
	return periods
}

func lowerMedian[T cmp.Ordered](periods [linkPeriods]T) T {
	slices.Sort(periods[:])
	return periods[(linkPeriods-1)/2]
}

// measureLinksIfDue ends a period, and tells the node the loss of each link.
func (l *loop) measureLinksIfDue(now time.Duration) {
	meter := &l.linkMeter
	if now < meter.periodEndsAt || l.outbox.host == nil {
		return
	}
	links := map[epaxos.ReplicaID]linkQuality{}
	var up, delayed int
	for _, p := range l.outbox.host.Peers() {
		link := meter.links[p.Replica].next(&p)
		links[p.Replica] = link
		l.node.NoteLoss(p.Replica, lowerMedian(link.lossPercents))
		if p.Up {
			up++
		}
		if p.Up && lowerMedian(link.excessDelays) > 0 {
			delayed++
		}
	}
	// With a single link, either end may be to blame.
	*meter = linkMeter{periodEndsAt: now + linkPeriod, links: links, isDelayed: delayed > 1 && 2*delayed > up}
}
