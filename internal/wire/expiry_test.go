package wire

import (
	"math"
	"testing"

	"pgregory.net/rapid"
)

var timerCodec = codec[Timer]{
	name: "timer", fixed: true,
	samples:  []sample[Timer]{{"half", Timer{Key: "a", Stamp: 7, TTL: 300, Remaining: 150}}},
	generate: drawTimer,
	encode:   func(dst []byte, t Timer) []byte { return AppendTimer(dst, &t) }, decode: DecodeTimer,
}

func drawTimer(t *rapid.T) Timer {
	return Timer{string(drawBytes(t)), drawNumber(t, 0, math.MaxUint64), drawNumber(t, 1, TTLMax), drawNumber(t, 0, TTLMax)}
}

func TestTimer(t *testing.T)       { timerCodec.test(t) }
func FuzzDecodeTimer(f *testing.F) { timerCodec.fuzz(f) }
