package epaxos

import "slices"

// Which voters lose packets (docs/internals/protocol, rule L12). The shortest round trip hides loss, although each lost
// packet delays all that follows it by a round trip or more. So each voter shares in gossip how many of its packets to
// each peer are lost, and all voters come to the same result. This only affects speed.

const (
	// A voter is lossy if it loses at least lossyPercentMin of its packets, and lossyFactor times as many as a quorum of
	// other voters. Further lanes make up for the usual loss between regions, which is up to 1 %.
	lossyPercentMin = 5
	lossyFactor     = 2
)

// ReportLoss records which percentage of the packets to a voter has lately been lost. The caller must leave out short
// outages.
func (r *Replica) ReportLoss(to ReplicaID, percent uint8) {
	if column, votes := r.members.Column(to); votes {
		r.distances.lossPercents[r.column][column] = percent
	}
}

// LossPercent returns how many of its packets a lossy voter loses. It is 0 for all others, and thus also if all voters
// lose about equally many.
func (r *Replica) LossPercent(id ReplicaID) uint8 {
	if column, votes := r.members.Column(id); votes && r.lossyVoters.has(column) {
		return r.typicalLoss(column, r.connectedVoters())
	}
	return 0
}

// updateLossyVoters compares the voters that are connected (rule N10). A voter that is suspected for a moment stays
// among them, because loss causes such moments.
func (r *Replica) updateLossyVoters() {
	r.lossyVoters = 0
	if !r.distances.hasLossyLink() {
		return
	}
	connected := r.connectedVoters()
	var losses [VotersMax]uint8
	for column := range r.peers {
		losses[column] = r.typicalLoss(column, connected)
	}
	for column := range r.peers {
		better := 0
		for other := range (connected & r.unsuspectedVoters()).columns() {
			if losses[other] <= losses[column]/lossyFactor {
				better++
			}
		}
		if losses[column] >= lossyPercentMin && better >= r.members.SlowQuorum() {
			r.lossyVoters = r.lossyVoters.with(column)
		}
	}
}

// typicalLoss returns the lower median of the links between a voter and some peers. A bad link has two ends, and only
// the end whose other links are bad, too, is to blame. Each link counts with its worse direction.
func (r *Replica) typicalLoss(column int, peers columnSet) uint8 {
	links, measured := make([]uint8, 0, VotersMax), r.distances.lossPercents
	for peer := range (peers &^ columnSetOf(column)).columns() {
		links = append(links, max(measured[column][peer], measured[peer][column]))
	}
	if len(links) == 0 {
		return 0
	}
	slices.Sort(links)
	return links[(len(links)-1)/2]
}

func (d *distances) hasLossyLink() bool {
	return slices.ContainsFunc(d.lossPercents, func(row []uint8) bool { return slices.Max(row) >= lossyPercentMin })
}

// lossReport returns the value of Gossip.LossPercents.
func (r *Replica) lossReport() []uint8 {
	if own := r.distances.lossPercents[r.column]; slices.Max(own) > 0 {
		return slices.Clone(own)
	}
	return nil
}
