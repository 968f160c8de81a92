package framemeter

import (
	"slices"

	"github.com/quic-go/quic-go/qlog"
)

// sentPacketBytes is the memory for a sent packet without its stream frames. Even one with only an ACK frame stays
// until the peer acknowledges it or a later one.
const sentPacketBytes = 128

// fewPackets is the number of packets in flight below which a writer never waits.
const fewPackets = stepBytes / (bufferedFrameBytes + sentPacketBytes)

// sentFrames estimates the memory for what quic-go has sent, and keeps until it is acknowledged. Each stream frame
// holds a packet buffer, however short it is.
//
// A lost frame waits in a queue that no event shows. But quic-go empties this queue before it sends new data. So during
// retransmissions, we assume that all frames remain that were in flight at that time.
type sentFrames struct {
	highestSent, highestAcked qlog.PacketNumber
	highestWithData           qlog.PacketNumber
	highestOffset             int64 // the end of the highest stream frame
	packetsInFlight           int   // without those that need no acknowledgement

	packed      []packedPacket // those in flight, in order
	extraFrames int            // their sum

	retransmitting  bool
	framesAtNewData int
}

// packedPacket is a packet with several stream frames, which only happens in retransmissions.
type packedPacket struct {
	number      qlog.PacketNumber
	extraFrames int // beyond the first
}

func (s *sentFrames) noteSent(packet *qlog.PacketSent) {
	s.highestSent = max(s.highestSent, packet.Header.PacketNumber)
	count, offsetBefore := 0, s.highestOffset
	for _, frame := range packet.Frames {
		if f, ok := frame.Frame.(*qlog.StreamFrame); ok {
			count, s.highestOffset = count+1, max(s.highestOffset, f.Offset+f.Length)
		}
	}
	if count == 0 {
		return
	}
	if s.highestWithData = s.highestSent; count > 1 {
		s.packed, s.extraFrames = append(s.packed, packedPacket{s.highestSent, count - 1}), s.extraFrames+count-1
	}
	if s.retransmitting = s.highestOffset == offsetBefore; !s.retransmitting {
		s.framesAtNewData = s.packetsInFlight + s.extraFrames
	}
}

func (s *sentFrames) noteAcked(ack *qlog.AckFrame) {
	s.highestAcked = max(s.highestAcked, min(ack.LargestAcked(), s.highestSent))
	s.packed = slices.DeleteFunc(s.packed, func(p packedPacket) bool {
		acked := ack.AcksPacket(p.number)
		if acked {
			s.extraFrames -= p.extraFrames
		}
		return acked
	})
	if lost := len(s.packed) - s.packetsInFlight; lost > 0 { // timeouts and changes of address report no loss
		s.noteLost(s.packed[lost-1].number)
	}
}

// noteLost removes a packet and all earlier ones, because quic-go gives them up in order.
func (s *sentFrames) noteLost(number qlog.PacketNumber) {
	for len(s.packed) > 0 && s.packed[0].number <= number {
		s.packed, s.extraFrames = s.packed[1:], s.extraFrames-s.packed[0].extraFrames
	}
}

func (s *sentFrames) noteInFlight(packets int) {
	s.packetsInFlight, s.retransmitting = packets, s.retransmitting && packets > 0
}

// areFew reports whether little data is in flight. During a fast upload, many packets without data always are.
func (s *sentFrames) areFew() bool {
	return s.packetsInFlight < fewPackets || s.highestWithData <= s.highestAcked
}

// bytes returns the estimate without the first fewPackets, which waiting cannot avoid.
func (s *sentFrames) bytes() int {
	frames := s.packetsInFlight + s.extraFrames
	if s.retransmitting {
		frames = max(frames, s.framesAtNewData)
	}
	return max(0, frames*bufferedFrameBytes+int(s.highestSent-s.highestAcked)*sentPacketBytes-stepBytes)
}
