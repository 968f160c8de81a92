package wire

import "github.com/epaxos/epaxos/epaxos"

// AppendFrameHeader appends the header of a frame between replicas. Messages should follow it, see AppendMessage. The
// frame must not exceed PeerFrameMax bytes.
func AppendFrameHeader(dst []byte, h FrameHeader) []byte {
	e := newEncoder(dst)
	e.array(positionFields)
	e.position(Position(h))
	return e.finish()
}

// DecodeFrame decodes the body of a frame between replicas. If one message is malformed, the whole frame is rejected,
// because we don't know where the next message begins.
func DecodeFrame(body []byte) (FrameHeader, []epaxos.Message, error) {
	f, err := decode("frame", body, (*decoder).frame)
	return f.header, f.messages, err
}

type frame struct {
	header   FrameHeader
	messages []epaxos.Message
}

// typicalMessageBytes is the estimated size of a message, to avoid reallocations.
const typicalMessageBytes = 48

func (d *decoder) frame() frame {
	extra := d.minFields("header", positionFields)
	f := frame{header: FrameHeader(d.position())}
	d.skip(extra)
	if !d.ok() || d.remaining() == 0 {
		return f
	}
	f.messages = make([]epaxos.Message, 0, 1+d.remaining()/typicalMessageBytes)
	for d.ok() && d.remaining() > 0 {
		f.messages = append(f.messages, d.peerMessage())
	}
	return f
}
