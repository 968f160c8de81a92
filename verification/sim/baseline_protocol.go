package sim

import (
	"math/rand/v2"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// baselineProtocol runs another protocol instead of EPaxos*. The network, disks, faults and clients are the same, and
// so are most of the checks. We only skip those for the quorums and limits of EPaxos*. Messages are sent as opaque
// bytes in a PreAccept, where the first byte is the type.
type baselineProtocol struct {
	newCore         func(s *setup, id epaxos.ReplicaID, m epaxos.Membership, r *rand.Rand) (replica.Core, error)
	faultsTolerated int // how many replicas may be lost
}

// limitTolerance reduces f and e to what the protocol tolerates.
func (o *baselineProtocol) limitTolerance(s *setup) {
	s.members.F = min(s.members.F, o.faultsTolerated)
	s.members.E = min(s.members.E, epaxos.LargestE(s.members.N(), s.members.F))
}

// payloadOf returns the message of another protocol, or nil.
func payloadOf(m epaxos.Message) []byte {
	if carrier, fits := m.(epaxos.PreAccept); fits && carrier.Command != nil && len(carrier.Command.Requests) == 1 {
		return carrier.Command.Requests[0].Payload
	}
	return nil
}

// faultTypeOf returns the type by which faults select a message. The messages of a baseline protocol are mapped to the
// types of EPaxos*.
func (sim *simulator) faultTypeOf(m epaxos.Message) messageType {
	if body := payloadOf(m); sim.options.protocol != nil && len(body) > 0 {
		return typePreAccept + messageType(body[0])%(protocolTypeCount-typePreAccept)
	}
	return typeOf(m)
}

// injectCutOffMessages delivers truncated copies of messages. The replica must drop them.
func (sim *simulator) injectCutOffMessages(from, to int, header wire.FrameHeader, messages []epaxos.Message) {
	h := sim.hosts[to]
	for _, m := range messages {
		body := payloadOf(m)
		if len(body) == 0 {
			continue
		}
		carrier := m.(epaxos.PreAccept) // payloadOf has checked the type
		carrier.Command = &epaxos.Command{Requests: []epaxos.Request{{Payload: body[:h.rand.IntN(len(body))]}}}
		before := h.node.Status().Stats.Malformed
		h.node.Deliver(sim.localTime(to), replicaOf(from), header, []epaxos.Message{carrier})
		if h.node.Status().Stats.Malformed != before+1 {
			sim.failf("integrity", "r%d accepts a truncated message of r%d", replicaOf(to), replicaOf(from))
		}
	}
}
