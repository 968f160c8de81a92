package wire

import (
	"math"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

func drawClockQuery(t *rapid.T) epaxos.ClockQuery {
	return epaxos.ClockQuery{
		Process: drawNumber(t, 0, math.MaxUint64), SentAt: time.Duration(drawNumber(t, 0, math.MaxInt64)),
	}
}

var (
	clockQueryCodec = messageCodec("clock-query", func(t *rapid.T) epaxos.Message { return drawClockQuery(t) },
		messageSample{"usual", epaxos.ClockQuery{Process: 1 << 60, SentAt: time.Second}},
	)
	clockReplyCodec = messageCodec("clock-reply",
		func(t *rapid.T) epaxos.Message {
			return epaxos.ClockReply{
				Query: drawClockQuery(t), Time: time.Duration(drawNumber(t, 0, uint64(epaxos.ClockTimeMax))),
				Epoch: drawEpoch(t), HighestSlots: drawDependencies(t),
			}
		},
		messageSample{"usual", epaxos.ClockReply{
			Query: epaxos.ClockQuery{Process: 7, SentAt: time.Second}, Time: 1 << 60,
			Epoch: 1, HighestSlots: epaxos.Dependencies{4, 0, 9},
		}},
	)
)

func TestClockQuery(t *testing.T)       { clockQueryCodec.test(t) }
func TestClockReply(t *testing.T)       { clockReplyCodec.test(t) }
func FuzzDecodeClockQuery(f *testing.F) { clockQueryCodec.fuzz(f) }
func FuzzDecodeClockReply(f *testing.F) { clockReplyCodec.fuzz(f) }
