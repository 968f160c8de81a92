package wire

import (
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var checksumCodec = messageCodec("checksum",
	func(t *rapid.T) epaxos.Message {
		return epaxos.Checksum{Snapshot: drawInstance(t), Sum: drawNumber(t, 0, math.MaxUint64)}
	},
	messageSample{"usual", epaxos.Checksum{Snapshot: epaxos.InstanceID{Epoch: 1, Replica: 2, Slot: 3}, Sum: 1 << 63}},
)

func TestChecksum(t *testing.T)       { checksumCodec.test(t) }
func FuzzDecodeChecksum(f *testing.F) { checksumCodec.fuzz(f) }
