package wire

import (
	"errors"
	"math"
	"testing"

	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/epaxos"
)

var frameCodec = codec[frame]{
	name: "frame",
	samples: []sample[frame]{
		{"heartbeat", frame{header: FrameHeader{Group: 9}}},
		{"two messages", frame{header: FrameHeader{Group: math.MaxUint64}, messages: []epaxos.Message{
			epaxos.AcceptReply{ID: id(3, 42)},
			epaxos.PreAcceptReply{ID: id(3, 43), Deps: epaxos.Dependencies{41, 2, 7}},
		}}},
	},
	generate: func(t *rapid.T) frame {
		return frame{
			header: FrameHeader(drawPosition(t)),
			messages: drawList(t, 6, func(t *rapid.T) epaxos.Message {
				return messageCodecs[rapid.IntRange(0, len(messageCodecs)-1).Draw(t, "type")].generate(t)
			}),
		}
	},
	encode: func(dst []byte, f frame) []byte {
		dst = AppendFrameHeader(dst, f.header)
		for _, m := range f.messages {
			dst = AppendMessage(dst, m)
		}
		return dst
	},
	decode: func(body []byte) (frame, error) {
		header, messages, err := DecodeFrame(body)
		return frame{header, messages}, err
	},
}

// TestFrame can't use the codec tests, because they require a single array. A frame consists of several values, and
// is still valid without its last messages.
func TestFrame(t *testing.T) {
	t.Run("golden", frameCodec.testGolden)
	t.Run("round trip", frameCodec.testRoundTrip)
	t.Run("changed bytes", frameCodec.testCorruptedBytes)
	t.Run("no shared memory", frameCodec.testNoSharedMemory)
	t.Run("claims", func(t *testing.T) {
		frameCodec.checkRejected(t, []byte{0x92, 0x09, 0x00, 0xdd, 0x01, 0x31, 0x2d, 0x00})
		frameCodec.checkRejected(t, []byte{0xdd, 0x01, 0x31, 0x2d, 0x00})
	})
	t.Run("nothing after an error", func(t *testing.T) {
		body := frameCodec.encode(nil, frameCodec.samples[1].value)
		_, messages, err := DecodeFrame(append(body, 0xc1))
		if !errors.Is(err, ErrMalformed) || messages != nil {
			t.Errorf("got %v, %v", messages, err)
		}
	})
}

func FuzzDecodeFrame(f *testing.F) {
	for _, c := range messageCodecs {
		for _, s := range c.samples {
			f.Add(AppendMessage(AppendFrameHeader(nil, FrameHeader{Group: 9}), s.value))
		}
	}
	frameCodec.fuzz(f)
}
