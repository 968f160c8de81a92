package framemeter

import (
	"bytes"
	"io"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/stretchr/testify/require"
)

const stepFrames = stepBytes / bufferedFrameBytes

// receive passes one packet with adjacent frames to a meter.
func receive(m *Meter, offset, count, length int64) {
	packet := qlog.PacketReceived{Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT}}
	for i := range count {
		packet.Frames = append(packet.Frames, qlog.Frame{Frame: &qlog.StreamFrame{Offset: offset + i*length, Length: length}})
	}
	m.RecordEvent(packet)
}

// servedMeter returns a meter that has joined a group.
func servedMeter() *Meter {
	m := &Meter{filter: &PacketFilter{}}
	m.Join(NewConnGroup(func() {}))
	return m
}

func TestFramesCountAsPagesBeforeJoin(t *testing.T) {
	m, held := limitedMeter()
	receive(m, 1, 96, bufferedFrameMin)
	require.Equal(t, 96*pageBytes, *held, "violation of boundedness: a call can fragment the heap")
	m.Join(NewConnGroup(func() {}))
	receive(m, 0, 0, 0)
	require.Equal(t, 96*bufferedFrameBytes, *held)
}

func TestHeldBytesIncludeWhatTheLimitIgnores(t *testing.T) {
	m := servedMeter()
	receive(m, 0, 3, 1)
	receive(m, 3, 5, longFrameMin)
	require.True(t, m.admit(100))
	require.Equal(t, (3+1)*pageBytes+5*bufferedFrameBytes, m.HeldBytesMax(), "violation of boundedness: held bytes")
	m.noteRead(3 + 5*longFrameMin)
	receive(m, 0, 0, 0)
	require.Zero(t, m.HeldBytesMax())
}

func TestPendingCryptoFramesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for _, kind := range []qlog.PacketType{qlog.PacketTypeInitial, qlog.PacketTypeHandshake} {
			m := Tracer(t.Context(), time.Minute, &PacketFilter{})(t.Context(), false, quic.ConnectionID{}).(*Meter)
			receive := func(kind qlog.PacketType, offset, count, length int64) {
				packet := qlog.PacketReceived{Header: qlog.PacketHeader{PacketType: kind}}
				for i := range count {
					packet.Frames = append(packet.Frames, qlog.Frame{Frame: &qlog.CryptoFrame{Offset: offset + i, Length: length}})
				}
				m.RecordEvent(packet)
			}
			if kind == qlog.PacketTypeHandshake {
				receive(qlog.PacketTypeInitial, 0, 1, 1000) // it fills no gap of the other stream
			}
			receive(kind, 1, pendingCryptoMax, 1)
			receive(kind, 1, pendingCryptoMax, 1) // retransmitted
			receive(kind, 0, 1, 1)
			receive(kind, 100, pendingCryptoMax, 1)
			require.Zero(t, time.Since(m.createdAt), "violation of progress: frames count although quic-go does not keep them")
			receive(kind, 200, 1, 1)
			require.Equal(t, time.Minute, time.Since(m.createdAt), "violation of boundedness: frames behind a gap")
		}
	})
}

func TestMeterCountsUnreadFrames(t *testing.T) {
	const frames = 32 * stepFrames
	m, held := servedMeter(), 0
	read := func(n int) {
		_, err := io.Copy(io.Discard, m.Reader(bytes.NewReader(make([]byte, n))))
		require.NoError(t, err)
	}
	receive(m, frames, frames, 1) // behind a gap, and before there is a limit
	m.SetLimit(func(bytes int) bool { held = bytes; return true })
	require.Equal(t, frames*tinyFrameBytes, held)
	receive(m, 0, frames, 1)
	receive(m, 2*frames, frames, longFrameMin)
	require.Equal(t, 2*frames*tinyFrameBytes, held)
	read(frames + frames/2)
	require.GreaterOrEqual(t, held, frames/2*tinyFrameBytes)
	read(frames / 2)
	receive(m, 0, frames, 1) // retransmitted
	require.Equal(t, 2*frames*entryBytes, held)
	require.Empty(t, m.runs)
}

func TestOverlappingFramesAreShort(t *testing.T) {
	for _, direction := range []int64{1, -1} {
		m, held := servedMeter(), 0
		m.SetLimit(func(bytes int) bool { held = bytes; return true })
		for i := range int64(stepFrames + 1) {
			receive(m, longFrameMin+direction*i, 1, longFrameMin)
		}
		require.Equal(t, stepBytes, held)
	}
}

func TestLimitIsNotCalledAfterItsEnd(t *testing.T) {
	for _, stopped := range []bool{false, true} {
		m, calls := servedMeter(), 0
		m.SetLimit(func(int) bool { calls++; return stopped })
		receive(m, 0, stepFrames, bufferedFrameMin)
		if stopped {
			m.Stop()
		}
		receive(m, 0, stepFrames, bufferedFrameMin)
		m.noteRead(stepFrames * bufferedFrameMin)
		require.Equal(t, 1, calls)
	}
}

func TestCryptoFramesAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for kind, delay := range map[qlog.PacketType]time.Duration{
			qlog.PacketTypeInitial: time.Minute, qlog.PacketType1RTT: refusedPacketDelay,
		} {
			tracer := Tracer(t.Context(), time.Minute, &PacketFilter{})
			m, began := tracer(t.Context(), false, quic.ConnectionID{}).(*Meter), time.Now()
			packet := qlog.PacketReceived{
				Header: qlog.PacketHeader{PacketType: kind},
				Frames: slices.Repeat([]qlog.Frame{{Frame: &qlog.CryptoFrame{Offset: 1, Length: 1}}}, cryptoFramesMax),
			}
			if kind == qlog.PacketTypeInitial {
				m.RecordEvent(packet)
				require.Zero(t, time.Since(began))
			}
			packet.Frames = packet.Frames[:1]
			m.RecordEvent(packet)
			require.Equal(t, delay, time.Since(began))
			m.SetLimit(func(bytes int) bool { return bytes < 1<<29 })
			require.True(t, m.refused)
		}
	})
}

// limitedMeter returns a meter, and the amount that it has last reported.
func limitedMeter() (m *Meter, held *int) {
	m, held = &Meter{createdAt: time.Now(), filter: &PacketFilter{}, resetTokens: resetTokens{}}, new(int)
	m.SetLimit(func(bytes int) bool { *held = bytes; return bytes != Abusive })
	return m, held
}

func receiveCopies(m *Meter, count int, frame any) {
	m.RecordEvent(qlog.PacketReceived{
		Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT}, Frames: slices.Repeat([]qlog.Frame{{Frame: frame}}, count),
	})
}

// send passes one sent packet with frames of one byte to a meter.
func send(m *Meter, offset, count int64) {
	packet := qlog.PacketSent{Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT, PacketNumber: m.sent.highestSent + 1}}
	for i := range count {
		packet.Frames = append(packet.Frames, qlog.Frame{Frame: &qlog.StreamFrame{Offset: offset + i, Length: 1}})
	}
	m.RecordEvent(packet)
	m.RecordEvent(qlog.MetricsUpdated{PacketsInFlight: 1, LatestRTT: rttMax})
}

func ackOnlyNewest(m *Meter) {
	newest := m.sent.highestSent
	receiveCopies(m, 1, &qlog.AckFrame{AckRanges: []qlog.AckRange{{Smallest: newest, Largest: newest}}})
}

func lose(m *Meter, number qlog.PacketNumber) {
	header := qlog.PacketHeader{PacketType: qlog.PacketType1RTT, PacketNumber: number}
	m.RecordEvent(qlog.PacketLost{Header: header, Trigger: qlog.PacketLossTimeThreshold})
}

func loseAll(m *Meter) {
	for _, p := range slices.Clone(m.sent.packets) {
		lose(m, p.number)
	}
	m.RecordEvent(qlog.MetricsUpdated{})
}

// ackAll acknowledges all packets, even if quic-go has queued their frames for a retransmission.
func ackAll(m *Meter) {
	m.RecordEvent(qlog.MetricsUpdated{})
	receiveCopies(m, 1, &qlog.AckFrame{AckRanges: []qlog.AckRange{{Largest: m.sent.highestSent}}})
}

func TestSentFramesCountUntilTheyAreAcknowledged(t *testing.T) {
	const frames = 1000
	m, held := limitedMeter()
	requireAll := func(which string) {
		require.InEpsilon(t, frames*bufferedFrameBytes, *held, 0.1, "violation of boundedness: %s do not count", which)
	}
	for i := range int64(frames) {
		send(m, i, 1)
	}
	requireAll("frames in flight")
	ackAll(m)
	send(m, 0, 100)
	requireAll("lost frames")
	for offset := int64(100); offset <= frames; offset += 100 { // the last packet has new data
		send(m, offset, min(100, frames+1-offset))
	}
	requireAll("packed frames")
	ackOnlyNewest(m)
	requireAll("frames before an acknowledged one")
	ackAll(m)
	require.Zero(t, *held)

	for range frames * bufferedFrameBytes / sentPacketBytes {
		send(m, 0, 0)
		receiveCopies(m, 1, &qlog.PingFrame{})
	}
	requireAll("our acknowledgements")
}

func TestLostFramesCountUntilTheyAreSentAgain(t *testing.T) {
	const frames = 1000
	m, held := limitedMeter()
	for i := range int64(frames) {
		send(m, i, 1)
	}
	for range 3 {
		loseAll(m)
		require.InEpsilon(t, frames*bufferedFrameBytes, *held, 0.1, "violation of boundedness: nothing is in flight")
		send(m, 0, 1)
	}
	send(m, 1, frames-1)
	ackAll(m)
	require.Zero(t, *held)
}

// quic-go reports a loss before the ACK frame that reveals it.
func TestAcknowledgedFramesBeforeALossDoNotCount(t *testing.T) {
	const frames = 1000
	m, held := limitedMeter()
	for i := range int64(frames) {
		send(m, i, 1)
	}
	lose(m, m.sent.highestSent)
	send(m, frames-1, 1)
	ackAll(m)
	require.Zero(t, *held, "violation of progress: an idle connection stays charged")
}

func TestFramesWithoutDataAreLimited(t *testing.T) {
	for name, event := range map[string]func(*Meter){
		"pings":       func(m *Meter) { receiveCopies(m, 200, &qlog.PingFrame{}) },
		"acks":        func(m *Meter) { receiveCopies(m, 2, &qlog.AckFrame{AckRanges: []qlog.AckRange{{}}}) },
		"old data":    func(m *Meter) { receiveCopies(m, 400, &qlog.StreamFrame{}) },
		"empty data":  func(m *Meter) { receiveCopies(m, 400, &qlog.StreamFrame{Offset: m.readOffset + 1}); m.noteRead(1) },
		"new IDs":     func(m *Meter) { receiveCopies(m, 1, &qlog.NewConnectionIDFrame{}) },
		"retired IDs": func(m *Meter) { receiveCopies(m, 1, &qlog.RetireConnectionIDFrame{}) },
		"addresses":   func(m *Meter) { m.RecordEvent(qlog.TupleAssigned{}); receiveCopies(m, 1, &qlog.PingFrame{}) },
	} {
		m, held := limitedMeter()
		for i := range 20_000 {
			if receiveCopies(m, 2, &qlog.MaxDataFrame{}); i%100 == 0 {
				event(m)
			}
		}
		require.Less(t, *held, Abusive, "occasional %s", name)
		for range 100 {
			event(m)
		}
		require.Equal(t, Abusive, *held, "violation of boundedness: a flood of %s", name)
	}
}

// quic-go adds a PING to some acknowledgements, so a fast upload keeps many packets in flight.
func TestWriterOnlyWaitsForItsData(t *testing.T) {
	m, _ := limitedMeter()
	for range 1000 {
		send(m, 0, 0)
	}
	require.True(t, m.sent.hasLittleData(), "violation of progress: an upload stops the responses")
	send(m, 0, fewFrames)
	require.False(t, m.sent.hasLittleData())
}

// Otherwise, a user with many connections would lose some whenever all of them get a response.
func TestPacketsThatNeedNoWaitAreFree(t *testing.T) {
	m, held := limitedMeter()
	for i := range int64(2 * fewFrames) {
		send(m, i, 1)
	}
	require.Zero(t, *held)
}

// A client can make quic-go wait longer for missing packets, by raising the round trip.
func TestMissingPacketsCountUntilTheyAreLost(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, held := limitedMeter()
		for range 2000 {
			send(m, 0, 0)
		}
		ackOnlyNewest(m)
		require.Positive(t, *held, "violation of boundedness: missing packets do not count")
		time.Sleep(3 * time.Minute)
		probe := qlog.PacketHeader{PacketType: qlog.PacketType1RTT, PacketNumber: m.sent.highestSent + 1}
		m.RecordEvent(qlog.PacketSent{Header: probe, Frames: []qlog.Frame{{Frame: &qlog.PathResponseFrame{}}}})
		m.RecordEvent(qlog.PacketLost{Header: probe})
		ackOnlyNewest(m)
		require.Positive(t, *held, "violation of boundedness: a path probe has released them")
		send(m, 0, 0)
		ackOnlyNewest(m)
		require.Positive(t, *held, "violation of boundedness: an ACK that quic-go may have ignored has released them")
		loseAll(m)
		ackOnlyNewest(m)
		require.Zero(t, *held)
	})
}

func TestScansOfMissingPacketsAreLimited(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m, held := limitedMeter()
		for range 8000 {
			send(m, 0, 0)
		}
		for range 1000 {
			ackOnlyNewest(m)
		}
		require.Equal(t, Abusive, *held, "violation of boundedness")
	})
}

func TestAckDelayIsLimited(t *testing.T) {
	for delay, want := range map[time.Duration]int{ackDelayMax: 0, 16 * time.Second: Abusive} {
		m, held := limitedMeter()
		m.RecordEvent(qlog.ParametersSet{Initiator: qlog.InitiatorRemote, MaxAckDelay: delay})
		receiveCopies(m, 1, &qlog.PingFrame{})
		require.Equal(t, want, *held, "violation of boundedness: with a delay of %v", delay)
	}
}

// quic-go reports no packet that ends with an invalid frame, but it has used the parameters in it.
func TestLongAckDelayStopsTheHandshakeAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		m := Tracer(t.Context(), time.Minute, nil)(t.Context(), false, quic.ConnectionID{}).(*Meter)
		m.RecordEvent(qlog.ParametersSet{Initiator: qlog.InitiatorRemote, MaxAckDelay: 16 * time.Second})
		require.Equal(t, time.Minute, time.Since(m.createdAt), "violation of boundedness: closed connections pile up")
	})
}

func TestRoundTripIsLimited(t *testing.T) {
	m, held := limitedMeter()
	m.RecordEvent(qlog.MetricsUpdated{LatestRTT: 4 * time.Minute})
	require.Equal(t, Abusive, *held, "violation of boundedness: the client may now be silent for 36 minutes")
	for _, moves := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			m, held := limitedMeter()
			m.RecordEvent(qlog.PacketSent{Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT}, IsMTUProbePacket: true})
			if moves {
				m.RecordEvent(qlog.TupleAssigned{})
			}
			for range 10 {
				time.Sleep(time.Minute)
				send(m, 0, 0)
				ackOnlyNewest(m)
			}
			require.Equal(t, !moves, *held == Abusive, "violation of boundedness: only a probe in flight must end it")
		})
	}
}

func TestPacketNumbersAreLimited(t *testing.T) {
	m, held := limitedMeter()
	for _, number := range []qlog.PacketNumber{1 << 45, 1 << 55} {
		require.Zero(t, *held)
		m.RecordEvent(qlog.PacketReceived{Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT, PacketNumber: number}})
	}
	require.Equal(t, Abusive, *held, "violation of progress: the client can go on until quic-go panics")
}

func TestOnlyFramesThatStayAreOld(t *testing.T) {
	m, _ := limitedMeter()
	receive(m, 0, runFrames, 1)
	receive(m, runFrames, 20, longFrameMin)
	send(m, 0, 100)
	require.Zero(t, m.AgeFrames())
	require.Equal(t, runFrames+20+100, m.AgeFrames())

	receive(m, m.highestOffset, 5, 1)
	m.noteRead(runFrames + 20*longFrameMin)
	send(m, 100, 7)
	receiveCopies(m, 1, &qlog.AckFrame{AckRanges: []qlog.AckRange{{Smallest: 1, Largest: 1}}})
	require.Zero(t, m.AgeFrames())

	receive(m, m.highestOffset, 50, 1)
	m.sent.noteMigration()
	require.Equal(t, 5, m.AgeFrames(), "new frames and losses count")
	require.Equal(t, 5+50+7, m.AgeFrames())
}
