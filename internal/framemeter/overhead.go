package framemeter

// The costs of received frames. A packet has room for a thousand of them. An ordinary one has one or two.
const (
	streamFrameCost  = 2 // a retransmission may have dozens
	controlFrameCost = 8
	// pathChangeCost is for a change of an address or of a connection ID. quic-go queues a frame in reply to each.
	pathChangeCost = 1024
	// furtherAckCost is added for each ACK frame after the first one of a packet. One is enough, and each can make
	// quic-go scan its history.
	furtherAckCost = 1024
	// For each ACK frame, quic-go visits the earlier packets that are still missing, and the slots between them.
	missingPacketsPerCost, slotsPerCost = 64, 512

	// Each packet pays for packetCredit, and the costs of a connection may be overheadMax ahead of its packets.
	packetCredit = 4 * controlFrameCost
	overheadMax  = 64 * pathChangeCost
)

// overhead is a leaky bucket for these costs. Once it has overflowed, it stays so.
type overhead int

func (o *overhead) add(cost int) {
	if !o.overflowed() {
		*o = max(0, *o+overhead(cost))
	}
}

func (o *overhead) overflowed() bool { return *o > overheadMax }
