package wire

import (
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var probeCodec = messageCodec("probe",
	func(t *rapid.T) epaxos.Message {
		return epaxos.Probe{
			Epoch: epaxos.Epoch(drawNumber(t, 1, math.MaxUint32)), Sent: time.Duration(drawNumber(t, 0, math.MaxInt64)),
			Reply: rapid.Bool().Draw(t, "reply"),
		}
	},
	messageSample{"usual", epaxos.Probe{Epoch: 1, Sent: time.Second, Reply: true}},
)

func TestProbe(t *testing.T)       { probeCodec.test(t) }
func FuzzDecodeProbe(f *testing.F) { probeCodec.fuzz(f) }
