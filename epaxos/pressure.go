package epaxos

import "time"

// SetPressure sets the value of Gossip.Pressure. The caller must repeat it before each Tick.
func (r *Replica) SetPressure(pressure uint8) {
	self := &r.peers[r.column]
	self.pressure, self.pressureUntil = pressure, r.reportExpiry()
}

// Pressure returns what a voter, which may be this replica, has recently reported.
func (r *Replica) Pressure(id ReplicaID) uint8 {
	if column, votes := r.members.Column(id); votes {
		return r.pressureOf(&r.peers[column])
	}
	return 0
}

func (r *Replica) pressureOf(p *peer) uint8 {
	if r.now < p.pressureUntil {
		return p.pressure
	}
	return 0
}

// reportExpiry returns until when the pressure counts that a voter reports now. Reports expire, because a voter that
// fails or has a full disk sends no more.
func (r *Replica) reportExpiry() time.Duration {
	const gossipIntervals = 4
	return r.now + gossipIntervals*r.timing.Gossip
}
