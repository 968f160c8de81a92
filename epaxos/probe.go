package epaxos

import (
	"slices"
	"time"
)

// Probes measure round trips, and detect a crash much sooner than heartbeats do (rule L11). The core itself replies to
// them, so they also detect a replica whose process is running but whose disk hangs.
//
// Ordered probes wait behind all earlier messages, in both directions. They tell a lost message from one that is still
// in a queue, however long that queue is (rule L14).

// durationSamples contains the last few measurements of a duration.
type durationSamples struct {
	recent [4]time.Duration
	count  int
}

func (s *durationSamples) add(d time.Duration) {
	s.recent[s.count%len(s.recent)] = d
	s.count++
}

// shortest and longest return 0 if there is no measurement.
func (s *durationSamples) shortest() time.Duration {
	return slices.Min(s.recent[:min(max(s.count, 1), len(s.recent))])
}
func (s *durationSamples) longest() time.Duration { return slices.Max(s.recent[:]) }

// probeState is the state of the probes to one peer.
type probeState struct {
	roundTrips  durationSamples
	nextProbeAt time.Duration // when to measure the round trip again
	silenceTime time.Duration // how long we have needed the peer since its last message
	hasTimedOut bool          // whether the peer is suspected because silenceTime has exceeded the timeout
	repliedAt   time.Duration // when the last reply to an unordered probe arrived

	nextOrderedProbeAt  time.Duration // when to send the next ordered probe
	arrivedOrLostBefore time.Duration // requests from before this time, and their replies, have arrived or are lost
}

// hasArrivedOrIsLost reports whether nothing from sentAt or earlier is still in transit to a peer. It also covers the
// other direction: everything that the peer had sent by the time our messages reached it has arrived here, or is lost.
func (r *Replica) hasArrivedOrIsLost(column int, sentAt time.Duration) bool {
	return r.peers[column].probes.arrivedOrLostBefore > sentAt
}

// isResponsive reports whether a peer has recently returned a probe. Unlike the absence of a suspicion, this shows that
// messages pass in both directions.
func (r *Replica) isResponsive(column int) bool {
	p := &r.peers[column]
	hasEverReplied := p.probes.roundTrips.count > 0
	return !p.suspected && hasEverReplied && r.now-p.probes.repliedAt < 2*r.timing.Resend+p.probes.roundTrips.longest()
}

// isInTransit reports whether a peer works, but messages from this time may still be in a queue to or from it.
func (r *Replica) isInTransit(column int, sentAt time.Duration) bool {
	return r.isResponsive(column) && !r.hasArrivedOrIsLost(column, sentAt)
}

// probePeers sends the probes that are due, and suspects peers that we have been waiting for in vain.
func (r *Replica) probePeers() {
	// Count only a small part of a long pause between two ticks. If this replica was paused itself, the messages of its
	// peers may still be in the socket, so the peers were not silent.
	elapsed := min(r.now-r.tickedAt, r.timing.Silence/5)
	r.tickedAt = r.now
	probeAfter, needed := r.timing.Silence/3, r.neededPeers()
	idle := needed == 0 && r.slotsAtLastTick.Equal(r.highestSlots) && r.allDecided()
	if idle && r.awaitsPreferredAnchor() { // the choice of its deputies needs all round trips
		idle = r.distances.isComplete(r.workingVoters())
	}
	copy(r.slotsAtLastTick, r.highestSlots)
	for column := range r.peers {
		p := &r.peers[column].probes
		if column == r.column || idle {
			p.silenceTime = 0
			continue
		}
		before := p.silenceTime
		p.silenceTime += elapsed
		if !needed.has(column) {
			p.silenceTime = 0
		}
		if r.now >= p.nextProbeAt || before < probeAfter && p.silenceTime >= probeAfter {
			p.nextProbeAt = r.now + r.timing.Resend
			r.send(column, Probe{Epoch: r.members.Epoch, SentAt: r.now})
		}
		if r.now >= p.nextOrderedProbeAt {
			p.nextOrderedProbeAt = r.now + r.timing.Resend/2
			r.send(column, Probe{Epoch: r.members.Epoch, SentAt: r.now, Ordered: true})
		}
		// A late reply increases the longest round trip, and thus this timeout. So a peer that is only slow is not suspected
		// again and again.
		if p.roundTrips.count > 0 && p.silenceTime >= r.timing.Silence+p.roundTrips.longest() {
			p.hasTimedOut = true
			r.updateSuspicion(column)
		}
	}
}

// neededPeers returns the columns that this replica is waiting for: the leaders of undecided instances, the homes of
// forwarded requests, and all columns if it needs a quorum itself.
func (r *Replica) neededPeers() columnSet {
	quorum := r.highestSlots[r.column] > r.decidedPrefix[r.column] || len(r.reads.sentBatches) > 0
	var needed columnSet
	for column := range r.peers {
		if quorum || r.highestSlots[column] > r.decidedPrefix[column] {
			needed = needed.with(column)
		}
	}
	for _, f := range r.forwards.awaitingHome {
		needed = needed.with(f.homeColumn)
	}
	return needed
}

// endsSilence reports whether a message counts as a sign of life. One that may leave during a save does not, because
// the disk of its sender may hang. Nor does an open vote: it comes with each PreAccept, so the crash of the anchor
// would be noticed later than that of any other leader.
func (r *Replica) endsSilence(m Message) bool {
	vote, isVote := m.(PreAcceptReply)
	isOpenVote := isVote && vote.ID.Replica != r.id
	return !mayLeaveEarly(m) && !isOpenVote
}

// resetSilence records that a message from a peer has arrived, which ends a suspicion that was due to its silence.
func (r *Replica) resetSilence(column int) {
	p := &r.peers[column].probes
	p.silenceTime, p.hasTimedOut = 0, false
	r.updateSuspicion(column)
}

func (r *Replica) onProbe(from int, m Probe) bool {
	p := &r.peers[from].probes
	switch {
	case m.Epoch != r.members.Epoch:
		return false
	case !m.IsReply:
		m.IsReply = true
		r.send(from, m)
	case m.SentAt > r.now: // ignore the reply to a probe that we sent before a restart
	case m.Ordered:
		p.arrivedOrLostBefore = max(p.arrivedOrLostBefore, m.SentAt)
		r.noteLateReaderCaughtUp(from, m.SentAt)
	default:
		p.repliedAt = r.now
		p.roundTrips.add(min(max(r.now-m.SentAt, time.Microsecond), r.timing.Recover))
		r.distances.note(r.column, from, p.roundTrips.shortest())
	}
	return true
}
