package server

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

// Encodes the messages for peers. Short ones share a frame, because a turn can produce thousands. Each message is
// sorted into a flow, by its kind and its user, and the transport keeps the flows apart. So a vote does not wait behind
// a large command or a state transfer.

const (
	// smallCommandBytesMax is the size of the largest command in class transport.Small.
	smallCommandBytesMax = 32 << 10
	// sharedMessageBytesMax is the size of the largest message that shares a frame with others. Such a message is too
	// short to contain a wire.Span that is worth compressing.
	sharedMessageBytesMax = wire.CompressBytesMin
	// sharedFrameBytesMax keeps shared frames short, so that the receiver can vote while the rest is under way.
	sharedFrameBytesMax = transport.BarrierBytesMax
	// encodeBufferBytesMax is the largest buffer that is kept after a turn.
	encodeBufferBytesMax = 2 << 20
)

// flowOf returns the flow in which a message waits for its peer (decision "QUIC streams and lanes", rule U16).
func flowOf(message epaxos.Message) transport.Flow {
	switch m := message.(type) {
	case epaxos.StateChunk:
		return transport.Flow{Class: transport.Bulk}
	case epaxos.ReadQuery:
		return transport.Flow{Class: transport.Query}
	case epaxos.Probe:
		if m.Ordered {
			return transport.Flow{Class: transport.Barrier}
		}
	case epaxos.Commit:
		// A Commit only includes its command for a peer that catches up. It must neither delay new commands, nor count for
		// the user of that command.
		if m.Value.Command != nil {
			return transport.Flow{Class: transport.Large}
		}
	}
	command := epaxos.CommandOf(message)
	if command == nil {
		return transport.Flow{Class: transport.Control}
	}
	flow := transport.Flow{Class: transport.Small}
	if len(command.Requests) > 0 {
		flow.User = command.Requests[0].User
	}
	if command.Size() > smallCommandBytesMax {
		flow.Class = transport.Large
	}
	return flow
}

// frameSender is the part of transport.Host that a framer uses.
type frameSender interface {
	Send(to epaxos.ReplicaID, flow transport.Flow, body []byte, spans ...wire.Span) bool
}

// framer encodes the messages of a turn into frames, each for one peer and flow. It keeps the order within a flow.
type framer struct {
	sender       frameSender
	buffer       []byte // the frame header, followed by the newest message
	headerBytes  int
	spans        []wire.Span   // the compressible parts of the newest message
	sharedFrames []sharedFrame // entries beyond the length keep their buffers for reuse
}

// sharedFrame collects short messages.
type sharedFrame struct {
	to   epaxos.ReplicaID
	flow transport.Flow
	body []byte
}

// begin starts a turn.
func (f *framer) begin(sender frameSender, header wire.FrameHeader) {
	f.sender, f.buffer = sender, wire.AppendFrameHeader(f.buffer[:0], header)
	f.headerBytes = len(f.buffer)
}

func (f *framer) add(to epaxos.ReplicaID, flow transport.Flow, m epaxos.Message) {
	if flow.Class == transport.Barrier { // a barrier only follows what the transport has, so send the rest first
		for i := range f.sharedFrames {
			if f.sharedFrames[i].to == to {
				f.send(&f.sharedFrames[i])
			}
		}
	}
	f.buffer, f.spans = wire.AppendMessageWithSpans(f.buffer[:f.headerBytes], f.spans[:0], m)
	frame, message := f.sharedFrameFor(to, flow), f.buffer[f.headerBytes:]
	if len(message) > sharedMessageBytesMax {
		f.send(frame)
		f.sender.Send(to, flow, f.buffer, f.spans...)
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

func (f *framer) sharedFrameFor(to epaxos.ReplicaID, flow transport.Flow) *sharedFrame {
	for i := range f.sharedFrames {
		if frame := &f.sharedFrames[i]; frame.to == to && frame.flow == flow {
			return frame
		}
	}
	f.sharedFrames = slices.Grow(f.sharedFrames, 1)[:len(f.sharedFrames)+1]
	frame := &f.sharedFrames[len(f.sharedFrames)-1]
	frame.to, frame.flow = to, flow
	return frame
}

func (f *framer) send(frame *sharedFrame) {
	if len(frame.body) > 0 {
		f.sender.Send(frame.to, frame.flow, frame.body)
		frame.body = frame.body[:0]
	}
}

// flush sends the shared frames that are still open, at the end of a turn.
func (f *framer) flush() {
	for i := range f.sharedFrames {
		f.send(&f.sharedFrames[i])
	}
	//lint:retained their short buffers are reused
	f.sharedFrames = f.sharedFrames[:0]
	if cap(f.buffer) > encodeBufferBytesMax {
		f.buffer = nil
	}
}
