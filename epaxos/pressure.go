package epaxos

// SetPressure sets the value of Gossip.Pressure. The caller must repeat it before each Tick.
func (r *Replica) SetPressure(pressure uint8) {
	self := &r.peers[r.column]
	self.pressure, self.pressureUntil = pressure, r.reportExpiry(true)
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
