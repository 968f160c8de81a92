package transport

import (
	"bytes"
	"encoding/binary"
	"errors"
	"io"
	"testing"
	"testing/iotest"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/hostile"
)

// TestFramesSplitAtEveryOffset checks that frames can be read regardless of the size of the underlying reads.
func TestFramesSplitAtEveryOffset(t *testing.T) {
	large := bytes.Repeat([]byte("0123456789"), 3*readBufferBytes/10)
	stream := appendFrame(nil, frameHello, []byte{1}, []byte("hello"))
	stream = appendFrame(stream, frameData)
	stream = appendFrame(stream, frameData, large)
	stream = appendFrame(stream, frameEcho, []byte("end"))
	for name, reader := range map[string]io.Reader{
		"whole":        bytes.NewReader(stream),
		"byte by byte": iotest.OneByteReader(bytes.NewReader(stream)),
		"halves":       iotest.HalfReader(bytes.NewReader(stream)),
		"end with it":  iotest.DataErrReader(bytes.NewReader(stream)),
	} {
		frames := newFrameReader(reader, len(large))
		for i, want := range []struct {
			kind frameKind
			body []byte
		}{
			{frameHello, []byte("\x01hello")}, {frameData, nil}, {frameData, large}, {frameEcho, []byte("end")},
		} {
			kind, body, err := frames.next()
			if err != nil || kind != want.kind || !bytes.Equal(body, want.body) {
				t.Fatalf("%s: frame %d is %v of %d bytes: %v", name, i, kind, len(body), err)
			}
		}
		if _, _, err := frames.next(); err != io.EOF {
			t.Errorf("%s: after the last frame: %v", name, err)
		}
	}
}

func TestTruncatedFrames(t *testing.T) {
	stream := appendFrame(nil, frameData, []byte("body"))
	for n := 1; n < len(stream); n++ {
		frames := newFrameReader(bytes.NewReader(stream[:n]), 100)
		if _, _, err := frames.next(); !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("cut after %d bytes: %v", n, err)
		}
	}
}

// TestFrameLengthsAreNotTrusted checks that memory is only allocated for bytes that have been received, and not for
// the length in a header.
func TestFrameLengthsAreNotTrusted(t *testing.T) {
	const bodyMax = 64 << 20
	stream := binary.BigEndian.AppendUint32(nil, bodyMax)
	stream = append(stream, make([]byte, 100)...)
	frames := newFrameReader(bytes.NewReader(stream), bodyMax)
	if _, _, err := frames.next(); !errors.Is(err, io.ErrUnexpectedEOF) {
		t.Fatal(err)
	}
	if len(frames.buf) > 2*readBufferBytes {
		t.Errorf("%d bytes allocated for 104 that came", len(frames.buf))
	}
}

// FuzzFrameReader checks that the frames of a stream are returned regardless of the size of the reads, and that no
// frame is too long.
func FuzzFrameReader(f *testing.F) {
	f.Add(appendFrame(nil, frameData, []byte("body")))
	f.Add(appendFrame(appendFrame(nil, frameHeartbeat, make([]byte, heartbeatBytes)), frameEcho))
	f.Add(binary.BigEndian.AppendUint32(nil, 1<<32-1))
	f.Add(make([]byte, 4))
	f.Add(append(binary.BigEndian.AppendUint32(nil, 1001), make([]byte, 1001)...))
	f.Fuzz(func(t *testing.T, stream []byte) {
		const bodyMax = 1000
		hostile.CheckAllocations(t, 4, len(stream)+readBufferBytes/4, func() { // the first buffer is always allocated
			frames := newFrameReader(bytes.NewReader(stream), 1<<20)
			for _, _, err := frames.next(); err == nil; {
				_, _, err = frames.next()
			}
		})
		frames := newFrameReader(iotest.OneByteReader(bytes.NewReader(stream)), bodyMax)
		var again []byte
		for {
			kind, body, err := frames.next()
			if err != nil {
				break
			}
			if len(body) > bodyMax {
				t.Fatalf("violation of boundedness: a body of %d bytes", len(body))
			}
			again = appendFrame(again, kind, body)
		}
		if !bytes.HasPrefix(stream, again) {
			t.Fatal("violation of integrity: the frames are not what the stream holds")
		}
	})
}

// FuzzReadHello checks that a first frame is either a hello for a valid lane or an error.
func FuzzReadHello(f *testing.F) {
	f.Add(helloFrame(route{1, 2, 3}, 0, "hello"))
	f.Add(helloFrame(route{1, 2, 3}, LanesMax-1, ""))
	f.Add(helloFrame(route{1, 2, 3}, LanesMax, ""))
	f.Add(appendFrame(nil, frameHello))
	f.Add(appendFrame(nil, frameData, []byte("data")))
	f.Add(appendFrame(nil, frameHello, make([]byte, helloFrameBytesMax+1)))
	f.Fuzz(func(t *testing.T, stream []byte) {
		h, err := readHello(newFrameReader(bytes.NewReader(stream), helloFrameBytesMax))
		switch {
		case err == nil && (h.lane < 0 || h.lane >= LanesMax || len(h.body) > HelloBytesMax):
			t.Errorf("violation of boundedness: a hello of %d bytes on lane %d", len(h.body), h.lane)
		case err == nil && !bytes.HasPrefix(stream, appendHello(nil, h)):
			t.Error("violation of integrity: the hello is not what the stream holds")
		case err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) && closeCodeFor(err) != CloseProtocol:
			t.Errorf("violation of integrity: the peer does not receive the error %v", err)
		}
	})
}

func FuzzDecodeBarrier(f *testing.F) {
	f.Add(appendBarrier(nil, &laneCounts{1, 300, 1 << 63})[frameHeaderBytes:])
	f.Add(bytes.Repeat([]byte{0xff}, 20))
	f.Add(make([]byte, LanesMax+1))
	f.Fuzz(func(t *testing.T, body []byte) {
		counts, err := decodeBarrier(body)
		if err != nil {
			require.Equal(t, CloseProtocol, closeCodeFor(err))
			return
		}
		again, err := decodeBarrier(appendBarrier(nil, &counts)[frameHeaderBytes:])
		require.NoError(t, err)
		require.Equal(t, counts, again)
	})
}
