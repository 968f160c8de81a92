package server

import (
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/transport"
)

func commandOfSize(bytes int) *epaxos.Command {
	return &epaxos.Command{Requests: []epaxos.Request{{Payload: make([]byte, bytes)}}}
}

func TestClassesOfMessages(t *testing.T) {
	small, large := commandOfSize(smallCommandBytesMax), commandOfSize(smallCommandBytesMax+1)
	full := func(c *epaxos.Command) epaxos.Value { return epaxos.Value{Kind: epaxos.Full, Command: c} }
	for want, messages := range map[transport.Class][]epaxos.Message{
		transport.Control: {
			epaxos.PreAcceptReply{}, epaxos.Commit{Value: epaxos.Value{Kind: epaxos.Known}}, epaxos.Probe{}, epaxos.Gossip{},
			epaxos.Accept{Value: epaxos.Value{Kind: epaxos.NoOp}}, epaxos.RecoverReply{}, epaxos.StateRequest{},
		},
		transport.Small: {epaxos.PreAccept{Command: small}, epaxos.Accept{Value: full(small)}, epaxos.Forward{Command: small}},
		transport.Large: {
			epaxos.PreAccept{Command: large}, epaxos.Validate{Command: large}, epaxos.RecoverReply{Value: full(large)},
			epaxos.Commit{Value: full(commandOfSize(1))},
		},
		transport.Query:   {epaxos.ReadQuery{}},
		transport.Bulk:    {epaxos.StateChunk{}},
		transport.Barrier: {epaxos.Probe{Ordered: true}, epaxos.Probe{Ordered: true, IsReply: true}},
	} {
		for _, m := range messages {
			require.Equal(t, want, flowOf(m).Class, "%T", m)
		}
	}
}

func TestUsersDoNotShareFrames(t *testing.T) {
	var f framer
	r := &frameRecorder{t: t}
	f.begin(r, wire.FrameHeader{Group: 9})
	for _, user := range []string{"a", "b", "a"} {
		m := epaxos.Forward{Epoch: 1, Command: &epaxos.Command{Requests: []epaxos.Request{{User: user}}}}
		require.Equal(t, user, flowOf(m).User)
		f.add(2, flowOf(m), m)
	}
	f.flush()
	require.Equal(t, []string{
		describeFrame(2, transport.Small, 2), describeFrame(2, transport.Small, 1),
	}, r.frames)
}

// frameRecorder notes the peer, the class and the number of messages of each frame.
type frameRecorder struct {
	t           *testing.T
	frames      []string
	spans       []string
	queuedBytes int
	full        bool
}

func (r *frameRecorder) QueuedBytes(epaxos.ReplicaID, transport.Flow) int { return r.queuedBytes }

func (r *frameRecorder) Send(to epaxos.ReplicaID, flow transport.Flow, body []byte, spans ...wire.Span) bool {
	for _, span := range spans {
		r.spans = append(r.spans, string(body[span.Start:span.End]))
	}
	header, messages, err := wire.DecodeFrame(body)
	require.NoError(r.t, err)
	require.EqualValues(r.t, 9, header.Group)
	r.frames = append(r.frames, describeFrame(to, flow.Class, len(messages)))
	return !r.full
}

func describeFrame(to epaxos.ReplicaID, class transport.Class, messages int) string {
	return fmt.Sprintf("to %d, class %d: %d messages", to, class, messages)
}

func TestFramesAreShortAndPrecedeBarriers(t *testing.T) {
	var f framer
	forward := func(bytes int) epaxos.Message { return epaxos.Forward{Epoch: 1, Command: commandOfSize(bytes)} }
	for range 2 { // the second turn reuses the buffers
		r := &frameRecorder{t: t}
		f.begin(r, wire.FrameHeader{Group: 9})
		f.add(3, transport.Flow{Class: transport.Control}, epaxos.Probe{Epoch: 1})
		for range 6 {
			f.add(2, transport.Flow{Class: transport.Small}, forward(900))
		}
		f.add(2, transport.Flow{Class: transport.Small}, forward(sharedMessageBytesMax))
		f.add(2, transport.Flow{Class: transport.Large}, forward(10))
		f.add(2, transport.Flow{Class: transport.Barrier}, epaxos.Probe{Epoch: 1})
		f.flush()
		require.Equal(t, []string{
			describeFrame(2, transport.Small, 4), describeFrame(2, transport.Small, 2), describeFrame(2, transport.Small, 1),
			describeFrame(2, transport.Large, 1), describeFrame(3, transport.Control, 1), describeFrame(2, transport.Barrier, 1),
		}, r.frames)
	}
}

func TestEachPayloadAndValueHasItsOwnSpan(t *testing.T) {
	a, b := strings.Repeat("a", wire.CompressBytesMin), strings.Repeat("b", 70_000)
	requests := []epaxos.Request{{Payload: []byte(a)}, {Payload: []byte(a[1:])}, {Payload: []byte(b)}}
	writes := []epaxos.StateWrite{{Key: []byte(a), Value: []byte(b)}, {Value: []byte(a)}}
	var f framer
	r := &frameRecorder{t: t}
	f.begin(r, wire.FrameHeader{Group: 9})
	f.add(2, transport.Flow{Class: transport.Large}, epaxos.Forward{Epoch: 1, Command: &epaxos.Command{Requests: requests}})
	f.add(2, transport.Flow{Class: transport.Bulk}, epaxos.StateChunk{Writes: writes})
	require.Equal(t, []string{a, b, b, a}, r.spans)
}
