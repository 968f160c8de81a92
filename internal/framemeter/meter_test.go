package framemeter

import (
	"bytes"
	"io"
	"testing"

	"github.com/quic-go/quic-go/qlog"
	"github.com/stretchr/testify/require"
)

// receive passes one packet with adjacent frames to a meter.
func receive(m *Meter, offset, count, length int64) {
	var packet qlog.PacketReceived
	for i := range count {
		packet.Frames = append(packet.Frames, qlog.Frame{Frame: &qlog.StreamFrame{Offset: offset + i*length, Length: length}})
	}
	m.RecordEvent(packet)
}

func TestMeterCountsUnreadFrames(t *testing.T) {
	const frames = 2 * peakDivisor * stepFrames
	m, held := &Meter{}, 0
	read := func(n int) {
		_, err := io.Copy(io.Discard, m.Reader(bytes.NewReader(make([]byte, n))))
		require.NoError(t, err)
	}
	receive(m, frames, frames, 1) // behind a gap, and before there is a limit
	m.SetLimit(func(bytes int) bool { held = bytes; return true })
	require.Equal(t, frames*frameBytes, held)
	receive(m, 0, frames, 1)
	receive(m, 2*frames, frames, longFrameMin)
	require.Equal(t, 2*frames*frameBytes, held)
	read(frames + frames/2)
	require.GreaterOrEqual(t, held, frames/2*frameBytes)
	read(frames / 2)
	receive(m, 0, frames, 1) // retransmitted
	require.Equal(t, 2*frames*frameBytes/peakDivisor, held)
	require.Empty(t, m.runs)
}

func TestOverlappingFramesAreShort(t *testing.T) {
	for _, direction := range []int64{1, -1} {
		m, held := &Meter{}, 0
		m.SetLimit(func(bytes int) bool { held = bytes; return true })
		for i := range int64(stepFrames + 1) {
			receive(m, longFrameMin+direction*i, 1, longFrameMin)
		}
		require.Equal(t, stepFrames*frameBytes, held)
	}
}

func TestLimitIsNotCalledAfterItsEnd(t *testing.T) {
	for _, stopped := range []bool{false, true} {
		m, calls := &Meter{}, 0
		m.SetLimit(func(int) bool { calls++; return stopped })
		receive(m, 0, stepFrames, 1)
		if stopped {
			m.Stop()
		}
		receive(m, stepFrames, stepFrames, 1)
		m.noteRead(2 * stepFrames)
		require.Equal(t, 1, calls)
	}
}
