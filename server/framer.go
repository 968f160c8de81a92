package server

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

const (
	// smallCommandBytesMax is the size of the largest command in class transport.Small.
	smallCommandBytesMax = 32 << 10
	// sharedMessageBytesMax is the size of the largest message that shares a frame with others. Such a message is too
	// short to contain a wire.Span that is worth compressing.
	sharedMessageBytesMax = wire.SpanBytesMin
	// sharedFrameBytesMax keeps shared frames short, so that the receiver can vote while the rest is under way.
	sharedFrameBytesMax = transport.BarrierBytesMax
	// encodeBufferBytesMax is the largest buffer that is kept after a turn.
	encodeBufferBytesMax = 2 << 20
)

// classOf returns the class in which a message waits for its peer (decision 0045).
func classOf(message epaxos.Message) transport.Class {
	switch m := message.(type) {
	case epaxos.StateChunk:
		return transport.Bulk
	case epaxos.Probe:
		if m.Ordered {
			return transport.Barrier
		}
	case epaxos.Commit:
		if m.Value.Command != nil { // such a Commit is for a peer that catches up, and must not delay new commands
			return transport.Large
		}
	}
	switch command := epaxos.CommandOf(message); {
	case command == nil:
		return transport.Control
	case command.Size() > smallCommandBytesMax:
		return transport.Large
	default:
		return transport.Small
	}
}

// frameSender is the part of transport.Host that a framer uses.
type frameSender interface {
	Send(to epaxos.ReplicaID, class transport.Class, body []byte, spans ...wire.Span) bool
}

// framer encodes the messages of a turn into frames, each for one peer and class. It keeps the order within a class.
type framer struct {
	sender       frameSender
	buffer       []byte // the frame header, followed by the newest message
	headerBytes  int
	spans        []wire.Span   // the compressible parts of the newest message
	sharedFrames []sharedFrame // entries beyond the length keep their buffers for reuse
}

// sharedFrame collects short messages.
type sharedFrame struct {
	to    epaxos.ReplicaID
	class transport.Class
	body  []byte
}

// begin starts a turn.
func (f *framer) begin(sender frameSender, header wire.FrameHeader) {
	f.sender, f.buffer = sender, wire.AppendFrameHeader(f.buffer[:0], header)
	f.headerBytes = len(f.buffer)
}

func (f *framer) add(to epaxos.ReplicaID, class transport.Class, m epaxos.Message) {
	if class == transport.Barrier { // a barrier only follows what the transport has, so send the rest first
		for i := range f.sharedFrames {
			if f.sharedFrames[i].to == to {
				f.send(&f.sharedFrames[i])
			}
		}
	}
	f.buffer, f.spans = wire.AppendMessageWithSpans(f.buffer[:f.headerBytes], f.spans[:0], m)
	frame, message := f.sharedFrameFor(to, class), f.buffer[f.headerBytes:]
	if len(message) > sharedMessageBytesMax {
		f.send(frame)
		f.sender.Send(to, class, f.buffer, f.spans...)
		return
	}
	if len(frame.body)+len(message) > sharedFrameBytesMax {
		f.send(frame)
	}
	if len(frame.body) == 0 {
		message = f.buffer
	}
	frame.body = append(frame.body, message...)
}

func (f *framer) sharedFrameFor(to epaxos.ReplicaID, class transport.Class) *sharedFrame {
	for i := range f.sharedFrames {
		if frame := &f.sharedFrames[i]; frame.to == to && frame.class == class {
			return frame
		}
	}
	f.sharedFrames = slices.Grow(f.sharedFrames, 1)[:len(f.sharedFrames)+1]
	frame := &f.sharedFrames[len(f.sharedFrames)-1]
	frame.to, frame.class = to, class
	return frame
}

func (f *framer) send(frame *sharedFrame) {
	if len(frame.body) > 0 {
		f.sender.Send(frame.to, frame.class, frame.body)
		frame.body = frame.body[:0]
	}
}

// flush sends the shared frames that are still open, at the end of a turn.
func (f *framer) flush() {
	for i := range f.sharedFrames {
		f.send(&f.sharedFrames[i])
	}
	f.sharedFrames = f.sharedFrames[:0]
	if cap(f.buffer) > encodeBufferBytesMax {
		f.buffer = nil
	}
}
