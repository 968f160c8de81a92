package transport

import (
	"math"
	"time"
)

// This file decides how many lanes a peer gets (decision "QUIC streams and lanes"). It is pure: it has no clock and no
// I/O.

const (
	// controlInterval is the time between two decisions. A new lane needs two round trips to connect.
	controlInterval = 250 * time.Millisecond
	// singleLaneRTTMax is the round trip below which one lane is fast enough in spite of loss.
	singleLaneRTTMax = 2 * time.Millisecond
	// queueDelayMin is the smallest rise of the round trip that we blame on a full link. The scheduler or the garbage
	// collector may cause a smaller one. On long paths, a quarter of the round trip applies instead.
	queueDelayMin = 10 * time.Millisecond
	// randomLossMemoryPackets is for how many sent packets we remember a loss that came without a rise in delay. During
	// that time, we assume that random loss keeps the congestion window small, so that more lanes help.
	randomLossMemoryPackets = 10_000
	// overflowPacketsMin is the number of lost packets in one interval from which we consider the link full, provided that
	// the round trip was raised at each of these losses.
	overflowPacketsMin = 8
	// Above addLaneLossRatioMax, we add no lanes, and above lossRatioMax, we use fewer. These limits are needed because a
	// link that drops packets instead of queueing them can be full without a rise in delay.
	addLaneLossRatioMax = 0.05
	lossRatioMax        = 0.1
	// If the peer sends incomingLoadFactor times as much as we do, we blame a rise of the round trip on its direction.
	// Otherwise, the side that fills a lossy link first would keep the other one at a single lane.
	incomingLoadFactor = 1.5
	// lossDecay is the weight that earlier packets keep in the loss ratio after each interval.
	lossDecay = 0.8
	// quietIntervalsMax is the number of intervals without a backlog after which half of the lanes are given up.
	quietIntervalsMax = int(10 * time.Second / controlInterval)
	// windowLimitedIntervalsMax is the number of intervals after which we add lanes without any loss.
	windowLimitedIntervalsMax = 2
	// baseRTTIntervals is the number of intervals in one period of laneControl.baseRTTs. We forget the shortest round trip
	// after two periods, because routes change.
	baseRTTIntervals = int(5 * time.Minute / controlInterval)
)

// pathSample describes one controlInterval, for all lanes together.
type pathSample struct {
	connectedLanes    int
	queueBusyTime     time.Duration // how long the queue was not empty
	sent, lost        uint64        // numbers of packets
	bytesOut, bytesIn uint64        // what the lanes to the peer and those from it have carried
	rttMin, rttMean   time.Duration // 0 if no lane has written anything
	rttAtLoss         time.Duration // the shortest round trip that a lane had when it noticed a loss
}

// hasQueueOverflow reports whether many packets were lost, each while the round trip was above raised.
func (s pathSample) hasQueueOverflow(raised time.Duration) bool {
	return s.lost >= overflowPacketsMin && s.rttAtLoss > raised
}

// laneControl is the state from which a sender decides how many lanes it uses.
type laneControl struct {
	wantedLanes int // how many lanes take pieces

	recentPacketsSent, recentPacketsLost float64 // numbers of packets, in which earlier ones count less; see lossDecay
	recentBytesOut, recentBytesIn        float64 // the same for pathSample.bytesOut and bytesIn
	randomLossPacketsLeft                uint64  // from randomLossMemoryPackets down, after a loss without more delay
	quietIntervals                       int

	previousBytesOut       uint64 // of the last sample
	pathCapacityBytes      uint64 // what the path seems to carry at most in an interval; see countWindowLimited
	isCapacityFromDelay    bool   // whether a delay has set pathCapacityBytes
	windowLimitedIntervals int

	baseRTTs      [2]time.Duration // the shortest round trip in this period and in the previous one; 0 if unknown
	intervalCount int
}

// next returns the state after an interval.
//
// NewReno takes every loss for congestion, so random loss limits each connection to a few packets per round trip. If
// the link is really full, the round trip rises before packets are lost. The mean round trip shows this early, so we
// add no lanes if it is raised. The minimum round trip only rises if the link has a queue for the whole interval. A
// busy processor hardly causes that, so we take it as a full link and use fewer lanes. A short burst that overflows the
// link raises neither, so we also look at the round trip at the moment of each loss.
func (c laneControl) next(s pathSample) laneControl {
	c.recentPacketsSent = lossDecay*c.recentPacketsSent + float64(s.sent)
	c.recentPacketsLost = lossDecay*c.recentPacketsLost + float64(s.lost)
	c.recentBytesOut = lossDecay*c.recentBytesOut + float64(s.bytesOut)
	c.recentBytesIn = lossDecay*c.recentBytesIn + float64(s.bytesIn)
	if s.rttMin == 0 {
		return c
	}
	c = c.withRTT(s.rttMin)
	base := c.baseRTT()
	raised := base + max(queueDelayMin, base/4)
	c = c.countWindowLimited(s, s.rttMean > raised || s.hasQueueOverflow(raised))
	if c.recentBytesIn > incomingLoadFactor*c.recentBytesOut {
		raised = math.MaxInt64
	}
	delayed := s.rttMean > raised
	full := s.rttMin > raised || s.hasQueueOverflow(raised)
	switch {
	case full:
		c.randomLossPacketsLeft = 0
	case s.lost > 0 && s.rttAtLoss <= raised:
		c.randomLossPacketsLeft = randomLossMemoryPackets
	default:
		c.randomLossPacketsLeft -= min(c.randomLossPacketsLeft, s.sent)
	}
	backlogged := s.queueBusyTime > controlInterval/10
	c.quietIntervals++
	if backlogged {
		c.quietIntervals = 0
	}
	tooSlow := c.randomLossPacketsLeft > 0 || c.windowLimitedIntervals >= windowLimitedIntervalsMax
	settled := 4*s.connectedLanes >= 3*c.wantedLanes // otherwise, we have not seen the effect of the last increase
	needsMore := backlogged && settled && tooSlow
	wouldGain := !delayed && base >= singleLaneRTTMax && c.lossRatio() < addLaneLossRatioMax
	switch {
	case full || c.lossRatio() > lossRatioMax:
		c.wantedLanes = max(1, c.wantedLanes*3/4)
	case c.quietIntervals >= quietIntervalsMax:
		c.wantedLanes = max(1, c.wantedLanes/2)
		c.quietIntervals = 0
		c.pathCapacityBytes = 0
	case needsMore && wouldGain:
		c.wantedLanes = min(2*c.wantedLanes, LanesMax)
		c.pathCapacityBytes = s.bytesOut
		c.isCapacityFromDelay = false
		c.windowLimitedIntervals = 0
	}
	return c
}

// countWindowLimited counts the consecutive intervals in which the congestion windows are far too small, and hardly
// grow. A few late acknowledgements end the slow start of a connection (HyStart; Ha and Rhee, 2011). It then gains one
// packet per round trip, and takes a minute to fill 100 Mbit/s at 70 ms.
//
// We assume that the path has its limit at the rate at which we last saw a delay or added lanes, until the rate is far
// from it. So we add no lanes after a full link has reduced the windows, or if the last ones have not helped. Without a
// delay, nothing has reduced the windows, so a lower rate is that of the receiver.
func (c laneControl) countWindowLimited(s pathSample, delayed bool) laneControl {
	saturated := s.queueBusyTime > controlInterval*3/4
	if saturated && delayed {
		c.pathCapacityBytes, c.isCapacityFromDelay = s.bytesOut, true
	}
	farFromLimit := s.bytesOut > c.pathCapacityBytes*3/2 || c.isCapacityFromDelay && s.bytesOut < c.pathCapacityBytes/2
	if saturated && farFromLimit && s.bytesOut < c.previousBytesOut*3/2 {
		c.windowLimitedIntervals++
	} else {
		c.windowLimitedIntervals = 0
	}
	c.previousBytesOut = s.bytesOut
	return c
}

func (c laneControl) withRTT(rtt time.Duration) laneControl {
	if c.intervalCount%baseRTTIntervals == 0 {
		c.baseRTTs = [2]time.Duration{rtt, c.baseRTTs[0]}
	}
	c.intervalCount++
	c.baseRTTs[0] = min(c.baseRTTs[0], rtt)
	return c
}

// baseRTT returns the round trip of the path without queues.
func (c laneControl) baseRTT() time.Duration {
	if c.baseRTTs[1] == 0 {
		return c.baseRTTs[0]
	}
	return min(c.baseRTTs[0], c.baseRTTs[1])
}

// lossRatio returns the part of the recent packets that was lost. It divides by at least 100 packets, so that a few
// losses on a quiet path do not give a high ratio.
func (c laneControl) lossRatio() float64 {
	const packetsMin = 100
	return min(1, c.recentPacketsLost/max(c.recentPacketsSent, packetsMin))
}
