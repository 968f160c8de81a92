package framemeter

import (
	"slices"
	"time"

	"github.com/quic-go/quic-go/qlog"
)

const (
	// sentPacketBytes is the memory for a sent packet without its stream frames. Even one with only an ACK frame is kept.
	sentPacketBytes = 160
	// historySlotBytes is the memory that stays for each packet of the longest history: quic-go's slices never shrink.
	historySlotBytes = 24
	// fewFrames is the number of frames in flight below which a writer never waits.
	fewFrames = stepBytes / (bufferedFrameBytes + sentPacketBytes)
	// lossRoundTrips is the highest time threshold of quic-go's loss detection (RFC 9002, section 6.1.2).
	lossRoundTrips = 2
	// packetAgeMax limits how long a packet may stay unacknowledged, and thus the round trip. At about 40 minutes, the
	// pacer of quic-go divides by zero, which ends the process (decision 0061).
	packetAgeMax = 5 * time.Minute
	// We only notice the age when a packet arrives. A client may be silent for about 25 round trips, so rttMax limits
	// how late that is.
	rttMax = 30 * time.Second
	// ackDelayMax limits the max_ack_delay of a client, which is usually 25 ms. quic-go keeps the IDs of a closed
	// connection for three times as long, and a client would not even have to wait for that.
	ackDelayMax = 250 * time.Millisecond
)

// sentHistory follows the packets that quic-go has sent, and keeps until they are acknowledged or lost. Each of their
// stream frames holds a packet buffer, however short it is. Not every loss is reported, so we keep some packets longer.
//
// A lost frame waits in a queue that no event shows. But quic-go empties this queue before it sends new data. So during
// retransmissions, we assume that all frames remain that were in flight at that time.
type sentHistory struct {
	packets  []sentPacket // in the order of their numbers
	frames   int          // their stream frames
	peakSpan int
	rtt      time.Duration

	highestSent, highestWithData, highestAcked qlog.PacketNumber
	highestOffset                              int64 // the end of the highest stream frame

	retransmitting  bool
	framesAtNewData int
	lostFrames      int // reported as lost and not sent again yet, which can take long if quic-go paces its packets
	oldLostFrames   int // lostFrames at the last call of ageFrames
}

type sentPacket struct {
	number      qlog.PacketNumber
	sentAt      time.Duration
	frames      int32
	isPathProbe bool // its acknowledgement may have no effect
	// A timeout gives up the oldest packets without an event, except for MTU probes and those that elicit no ACK. An
	// ACK frame for a packet that was given up starts no loss detection, so it does not show that these are gone.
	survivesTimeouts bool
	isOld            bool // whether ageFrames has seen it
}

func (s *sentHistory) noteSent(e *qlog.PacketSent, now time.Duration) {
	packet := sentPacket{number: e.Header.PacketNumber, sentAt: now}
	packet.survivesTimeouts = e.IsMTUProbePacket || !slices.ContainsFunc(e.Frames, elicitsAck)
	offsetBefore := s.highestOffset
	for _, frame := range e.Frames {
		switch f := frame.Frame.(type) {
		case *qlog.StreamFrame:
			packet.frames, s.highestOffset = packet.frames+1, max(s.highestOffset, f.Offset+f.Length)
		case *qlog.PathChallengeFrame, *qlog.PathResponseFrame:
			packet.isPathProbe = true
		}
	}
	s.packets, s.frames, s.highestSent = append(s.packets, packet), s.frames+int(packet.frames), packet.number
	if s.peakSpan = max(s.peakSpan, s.spanUpTo(s.highestSent)); packet.frames == 0 {
		return
	}
	if s.highestWithData, s.retransmitting = packet.number, s.highestOffset == offsetBefore; s.retransmitting {
		s.lostFrames = max(s.lostFrames-int(packet.frames), 0)
	} else {
		s.framesAtNewData, s.lostFrames = s.frames, 0
	}
}

func elicitsAck(frame qlog.Frame) bool {
	switch frame.Frame.(type) {
	case *qlog.AckFrame, *qlog.PaddingFrame:
		return false
	default:
		return true
	}
}

// noteAcked removes the packets that an ACK frame acknowledges or shows to be lost. It returns the number of earlier
// ones that remain.
func (s *sentHistory) noteAcked(ack *qlog.AckFrame, now time.Duration) (missing int) {
	s.highestAcked = max(s.highestAcked, ack.LargestAcked())
	laterIsAcked := false
	return s.removeUpTo(ack.LargestAcked(), func(p sentPacket) bool {
		if ack.AcksPacket(p.number) && !p.isPathProbe {
			laterIsAcked = true
			return true
		}
		return laterIsAcked && !p.survivesTimeouts && now-p.sentAt > lossRoundTrips*s.rtt
	})
}

// noteLost removes a packet and all earlier ones, because quic-go gives them up in order.
func (s *sentHistory) noteLost(number qlog.PacketNumber) {
	s.removeUpTo(number, func(p sentPacket) bool {
		if p.number == number { // the others may be acknowledged by the frame that quic-go is handling
			s.lostFrames += int(p.frames)
		}
		return true
	})
}

// noteMigration removes all packets, because quic-go gives them up when the connection moves to another address.
func (s *sentHistory) noteMigration() {
	s.lostFrames += s.frames
	s.removeUpTo(s.highestSent, func(sentPacket) bool { return true })
}

// removeUpTo calls isGone for the packets up to a number, newest first, and returns how many of them remain.
func (s *sentHistory) removeUpTo(number qlog.PacketNumber, isGone func(sentPacket) bool) (remaining int) {
	end := slices.IndexFunc(s.packets, func(p sentPacket) bool { return p.number > number })
	if end < 0 {
		end = len(s.packets)
	}
	first := end
	for _, p := range slices.Backward(s.packets[:end]) {
		if isGone(p) {
			s.frames -= int(p.frames)
		} else {
			first--
			s.packets[first] = p
		}
	}
	if s.packets = s.packets[first:]; len(s.packets) < fewFrames && s.peakSpan > 1024 {
		s.packets = append([]sentPacket(nil), s.packets...) // frees the array of a burst
	}
	return end - first
}

func (s *sentHistory) noteMetrics(e *qlog.MetricsUpdated) {
	s.rtt, s.retransmitting = max(e.LatestRTT, e.SmoothedRTT), s.retransmitting && e.PacketsInFlight > 0
}

// spanUpTo returns the packet numbers from the oldest packet up to a number. quic-go has a slot for each.
func (s *sentHistory) spanUpTo(number qlog.PacketNumber) int {
	if len(s.packets) == 0 {
		return 0
	}
	return int(max(0, min(number, s.highestSent)-s.packets[0].number+1))
}

func (s *sentHistory) isOverdue(now time.Duration) bool {
	return len(s.packets) > 0 && now-s.packets[0].sentAt > packetAgeMax
}

// ageFrames returns the frames that were already in flight or lost at the previous call, and still are.
func (s *sentHistory) ageFrames() (oldCount int) {
	for i := range s.packets {
		if s.packets[i].isOld {
			oldCount += int(s.packets[i].frames)
		}
		s.packets[i].isOld = true
	}
	oldCount += min(s.lostFrames, s.oldLostFrames)
	s.oldLostFrames = s.lostFrames
	return oldCount
}

// hasLittleData reports whether little data waits for its acknowledgement.
func (s *sentHistory) hasLittleData() bool {
	return s.frames < fewFrames || s.highestWithData <= s.highestAcked
}

// bytes returns the memory without that of fewFrames, which waiting cannot avoid.
func (s *sentHistory) bytes() int {
	frames := s.frames + s.lostFrames
	if s.retransmitting {
		frames = max(frames, s.framesAtNewData)
	}
	packetBytes := max(s.spanUpTo(s.highestSent)*sentPacketBytes, s.peakSpan*historySlotBytes)
	return max(0, frames*bufferedFrameBytes+packetBytes-stepBytes)
}
