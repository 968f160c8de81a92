package epaxos

import (
	"slices"
	"time"
)

// Probes measure round trips, and detect a crash much sooner than heartbeats do (rule L11). The core itself replies to
// them, so they also detect a replica whose process is running but whose disk hangs.

// samples contains the last few measurements of a duration.
type samples struct {
	last  [4]time.Duration
	count int
}

func (s *samples) add(d time.Duration) {
	s.last[s.count%len(s.last)] = d
	s.count++
}

// shortest and longest return 0 if there is no measurement.
func (s *samples) shortest() time.Duration {
	return slices.Min(s.last[:min(max(s.count, 1), len(s.last))])
}
func (s *samples) longest() time.Duration { return slices.Max(s.last[:]) }

// probing is the state of the probes to one peer.
type probing struct {
	trips  samples
	due    time.Duration // when we should measure the round trip again
	waited time.Duration // how long we have needed the peer since its last message
	silent bool
}

// probePeers sends the probes that are due, and suspects peers that we have been waiting for in vain.
func (r *Replica) probePeers() {
	// If this replica was paused itself, the messages of its peers might still be in the socket.
	elapsed := min(r.now-r.tickedAt, r.timing.Silence/5)
	r.tickedAt = r.now
	doubt, needed := r.timing.Silence/3, r.neededPeers()
	idle := needed == 0 && r.probedTops.Equal(r.tops)
	copy(r.probedTops, r.tops)
	for column := range r.peers {
		p := &r.peers[column].probing
		if column == r.column || idle {
			p.waited = 0
			continue
		}
		before := p.waited
		if p.waited += elapsed; !needed.has(column) {
			p.waited = 0
		}
		if r.now >= p.due || before < doubt && p.waited >= doubt {
			p.due = r.now + r.timing.Resend
			r.send(column, Probe{Epoch: r.members.Epoch, Sent: r.now})
		}
		// A late reply increases the longest round trip, so we do not keep interrupting a peer that is only slow.
		if p.trips.count > 0 && p.waited >= r.timing.Silence+p.trips.longest() {
			p.silent = true
			r.updateSuspicion(column)
		}
	}
}

// neededPeers returns the columns that this replica is waiting for: the leaders of undecided instances, the homes of
// forwarded requests, and all columns if it needs a quorum itself.
func (r *Replica) neededPeers() columns {
	quorum := r.tops[r.column] > r.decided[r.column] || len(r.reads.open) > 0
	var needed columns
	for column := range r.peers {
		if quorum || r.tops[column] > r.decided[column] {
			needed = needed.with(column)
		}
	}
	for _, f := range r.forwards.sent {
		needed = needed.with(f.home)
	}
	return needed
}

// heardFrom ends the silence of a peer.
func (r *Replica) heardFrom(column int) {
	p := &r.peers[column].probing
	p.waited, p.silent = 0, false
	r.updateSuspicion(column)
}

func (r *Replica) onProbe(from int, m Probe) bool {
	p := &r.peers[from].probing
	switch {
	case m.Epoch != r.members.Epoch:
		return false
	case !m.Reply:
		m.Reply = true
		r.send(from, m)
	case m.Sent <= r.now: // otherwise we sent it before a restart
		r.peers[from].arrived(m.Sent)
		p.trips.add(min(max(r.now-m.Sent, time.Microsecond), r.timing.Recover))
		r.homes.trips[r.column][from] = p.trips.shortest()
	}
	return true
}
