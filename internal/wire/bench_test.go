package wire

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

// typicalPreAccept is the most frequent message in a busy cluster with five voters: a request of 64 bytes on a key of
// 16 bytes.
func typicalPreAccept() epaxos.PreAccept {
	return epaxos.PreAccept{
		ID: instanceID(3, 1_000_000),
		Command: &epaxos.Command{
			Requests:  []epaxos.Request{{Session: sampleSessionID(1), Number: 300, Payload: make([]byte, 64)}},
			Footprint: epaxos.Footprint{{Mode: epaxos.Write, Key: "0123456789abcdef"}},
		},
		Initial: epaxos.Dependencies{999_999, 1_000_000, 999_999, 1_000_001, 999_998},
	}
}

func frameOf(m epaxos.Message, n int) []byte {
	body := AppendFrameHeader(nil, FrameHeader{Group: 1_000_000})
	for range n {
		body = AppendMessage(body, m)
	}
	return body
}

func benchmarkAppend(b *testing.B, encode func([]byte) []byte) {
	b.ReportAllocs()
	var buf []byte
	for b.Loop() {
		buf = encode(buf[:0])
	}
	b.SetBytes(int64(len(buf)))
}

func BenchmarkAppendPreAccept(b *testing.B) {
	var m epaxos.Message = typicalPreAccept()
	benchmarkAppend(b, func(buf []byte) []byte { return AppendMessage(buf, m) })
}

func BenchmarkAppendPreAcceptReply(b *testing.B) {
	var m epaxos.Message = epaxos.PreAcceptReply{ID: instanceID(3, 1_000_000), Deps: typicalPreAccept().Initial}
	benchmarkAppend(b, func(buf []byte) []byte { return AppendMessage(buf, m) })
}

func BenchmarkAppendRecord(b *testing.B) {
	m := typicalPreAccept()
	r := epaxos.Record{ID: m.ID, Phase: epaxos.PreAccepted, Command: m.Command, Initial: m.Initial, Deps: m.Initial}
	benchmarkAppend(b, func(buf []byte) []byte { return AppendRecord(buf, &r) })
}

func BenchmarkAppendClientRequest(b *testing.B) {
	r := ClientRequest{ID: 300, Kind: RequestCommand, TimeoutMicros: 5_000_000, Payload: make([]byte, 64)}
	benchmarkAppend(b, func(buf []byte) []byte { return AppendClientRequest(buf, &r) })
}

// Each iteration decodes a whole frame. To get the cost of a message, divide the result by 64.
func benchmarkFrame(b *testing.B, m epaxos.Message) {
	body := frameOf(m, 64)
	b.ReportAllocs()
	b.SetBytes(int64(len(body)))
	for b.Loop() {
		if _, _, err := DecodeFrame(body); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDecodeFrame64PreAccepts(b *testing.B) { benchmarkFrame(b, typicalPreAccept()) }

func BenchmarkDecodeFrame64PreAcceptReplies(b *testing.B) {
	benchmarkFrame(b, epaxos.PreAcceptReply{ID: instanceID(3, 1_000_000), Deps: typicalPreAccept().Initial})
}

func BenchmarkDecodeFrame64Commits(b *testing.B) {
	benchmarkFrame(b, epaxos.Commit{
		ID: instanceID(3, 1_000_000), Value: epaxos.Value{Kind: epaxos.Known}, Deps: typicalPreAccept().Initial,
	})
}

func BenchmarkDecodeClientRequest(b *testing.B) {
	body := AppendClientRequest(nil, &ClientRequest{ID: 300, Kind: RequestCommand, Payload: make([]byte, 64)})
	b.ReportAllocs()
	for b.Loop() {
		if _, err := DecodeClientRequest(body); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkDecodeOp(b *testing.B) {
	body := AppendOp(nil, &Op{Kind: OpPut, Key: []byte("0123456789abcdef"), Value: make([]byte, 64)})
	b.ReportAllocs()
	for b.Loop() {
		if _, err := DecodeOp(body); err != nil {
			b.Fatal(err)
		}
	}
}

// Encoding must not allocate. For each message, decoding must only allocate the command, its payload, its key, the
// vector and the message itself.
func TestAllocations(t *testing.T) {
	var m epaxos.Message = typicalPreAccept()
	buf := make([]byte, 0, 1024)
	if got := testing.AllocsPerRun(100, func() { buf = AppendMessage(buf[:0], m) }); got != 0 {
		t.Errorf("encoding a PreAccept takes %v allocations", got)
	}
	body := frameOf(m, 64)
	got := testing.AllocsPerRun(100, func() {
		if _, _, err := DecodeFrame(body); err != nil {
			t.Error(err)
		}
	})
	if got > 64*5+2 {
		t.Errorf("decoding 64 PreAccepts takes %v allocations, at most five each and the slice", got)
	}
}
