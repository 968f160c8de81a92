package sim

import (
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

// networkEffect is what the current faults do to one delivery.
type networkEffect struct {
	lost, duplicated bool
	queued           bool // whether the frame waits for the next connection
	delay            time.Duration
	reorderFault     *activeFault
}

// networkEffect applies the current network faults to a delivery. We use the same random number for all of them, which
// must be in [0, 1).
func (sim *simulator) networkEffect(d delivery, chance float64) networkEffect {
	var f networkEffect
	for _, fault := range sim.networkFaults {
		before := f
		switch fault.Kind {
		case CutOneWay, CutBothWays, StarPartition, Partition, Evict, LongOutage:
			if fault.cutsLink(d.from, d.to) {
				f.lost, f.queued = f.lost || fault.MessageType%2 == 0, true
			}
		case FrameLoss:
			f.lost = f.lost || chance < 0.02+0.5*fault.Intensity*fault.Intensity
		case Duplication:
			f.duplicated = f.duplicated || chance > 0.95-0.4*fault.Intensity
		case Reordering:
			f.reorderFault = fault
			f.delay += time.Duration(chance * fault.Intensity * float64(400*time.Millisecond))
			continue // this fault only counts as triggered when a frame overtakes another one
		case SlowLink:
			if fault.HostA == d.from && fault.HostB == d.to {
				f.delay += time.Duration((0.05 + fault.Intensity) * float64(2*time.Second))
			}
		case SlowMessageType, SelectiveDelay:
			if d.message != nil {
				f.delay += sim.messageDelay(fault, d.from, d.to, d.message)
			}
		case LostMessageType:
			f.lost = f.lost || d.message != nil && fault.dropsType(d.message) && chance < 0.2+0.8*fault.Intensity
		}
		if f != before {
			sim.markTriggered(fault)
		}
	}
	return f
}

// cutsLink reports whether a fault disconnects two replicas.
func (fault *activeFault) cutsLink(from, to int) bool {
	in := func(column int) bool { return fault.HostMask>>column&1 == 1 }
	switch fault.Kind {
	case Evict, LongOutage:
		return from == fault.HostA || to == fault.HostA
	case CutOneWay:
		return from == fault.HostA && to == fault.HostB
	case CutBothWays:
		return from == fault.HostA && to == fault.HostB || from == fault.HostB && to == fault.HostA
	case StarPartition: // HostA is connected to all others; replicas in HostMask only to HostA
		return from != fault.HostA && to != fault.HostA && (in(from) || in(to))
	default:
		return in(from) != in(to)
	}
}

// bandwidth returns the bytes per second of a link, or 0 if there is no limit.
func (sim *simulator) bandwidth(from, to int) float64 {
	for _, fault := range sim.networkFaults {
		if fault.Kind == NarrowLinks && (fault.HostMask&1 == 0 || from == fault.HostA || to == fault.HostA) {
			sim.markTriggered(fault)
			return (1 + 20*fault.Intensity) * float64(500+5*sim.setup.paddingBytes)
		}
	}
	return 0
}

// lostTypes are the message types that matter most at the end of an epoch.
var lostTypes = [...]messageType{typeEnded, typeCommit, typeStateRequest, typeStateChunk, typeGossip}

func (fault *activeFault) dropsType(m epaxos.Message) bool {
	return typeOf(m) == lostTypes[fault.MessageType%len(lostTypes)]
}

// isDelayed reports whether a current fault delays or drops this type of message.
func (sim *simulator) isDelayed(from, to int, m epaxos.Message) bool {
	for _, fault := range sim.networkFaults {
		if (fault.Kind == SlowMessageType || fault.Kind == SelectiveDelay) && sim.messageDelay(fault, from, to, m) > 0 ||
			fault.Kind == LostMessageType && fault.dropsType(m) {
			return true
		}
	}
	return false
}

// messageDelay returns the time by which a message is delayed. With SlowMessageType, this depends only on the type of
// the message. With SelectiveDelay, it also depends on the instance and the link, so that an instance is not known to
// some of the replicas even if the message is sent again.
func (sim *simulator) messageDelay(fault *activeFault, from, to int, m epaxos.Message) time.Duration {
	kind := sim.faultTypeOf(m)
	if kind != messageType(fault.MessageType) {
		return 0
	}
	if fault.Kind == SlowMessageType {
		if fault.HostMask&1 == 0 && to != fault.HostA {
			return 0
		}
		return time.Duration((0.02 + fault.Intensity) * float64(3*time.Second))
	}
	id := epaxos.InstanceOf(m)
	draw := fingerprint(sim.options.Seed)
	draw.add(uint64(kind)<<32 | uint64(from)<<16 | uint64(to))
	draw.add(uint64(id.Replica)<<48 | uint64(id.Slot))
	draw.add(uint64(fault.planIndex))
	if sim.options.protocol != nil {
		draw.addBytes(payloadOf(m))
	}
	if float64(draw>>40)/(1<<24) >= fault.Intensity {
		return 0
	}
	return 200*time.Millisecond + time.Duration(draw&(1<<32-1)) // up to 4.5 s
}
