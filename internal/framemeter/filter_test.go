package framemeter

import (
	"encoding/binary"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/timeslice"
)

const (
	testPacketBytes = 1024
	wakeupsMax      = wakeupBytesMax / testPacketBytes
)

func testConnID(id uint64) quic.ConnectionID {
	return quic.ConnectionIDFromBytes(binary.BigEndian.AppendUint64(nil, id))
}

func packetTo(id uint64) []byte {
	return append(append([]byte{0x40}, testConnID(id).Bytes()...), make([]byte, testPacketBytes-1-ConnIDBytes)...)
}

// connect returns the meter of a connection that has one ID.
func connect(t *testing.T, filter *PacketFilter, group *ConnGroup, id uint64) *Meter {
	m := meterWith(t, nil, filter)
	m.RecordEvent(qlog.PacketSent{Header: qlog.PacketHeader{PacketType: qlog.PacketTypeInitial, SrcConnectionID: testConnID(id)}})
	m.Join(group)
	return m
}

// overloadedGroup returns a group whose packets are all dropped, and whose connections do not wait for long.
func overloadedGroup() *ConnGroup {
	g := &ConnGroup{timeSlice: timeslice.New(func() {})}
	g.wakeupBytes.Store(wakeupBytesMax)
	return g
}

func issueConnID(m *Meter, number uint64) {
	m.RecordEvent(qlog.PacketSent{
		Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT},
		Frames: []qlog.Frame{{Frame: &qlog.NewConnectionIDFrame{SequenceNumber: number, ConnectionID: testConnID(number)}}},
	})
}

func TestFewConnectionsOfAUserWakeAtOnce(t *testing.T) {
	filter, group := &PacketFilter{}, NewConnGroup(runtime.Gosched)
	var meters []*Meter
	for id := range uint64(wakeupsMax + 3) {
		meters = append(meters, connect(t, filter, group, id))
		require.Equal(t, id < wakeupsMax, filter.Admit(packetTo(id)), "violation of boundedness: connection %d", id)
	}
	const otherUser, peer = 1 << 20, 1 << 21
	connect(t, filter, NewConnGroup(runtime.Gosched), otherUser)
	for _, id := range []uint64{0, otherUser, peer} { // the first is awake already
		require.True(t, filter.Admit(packetTo(id)), "violation of progress: connection %d", id)
	}

	meters[0].RecordEvent(qlog.PacketDropped{Trigger: qlog.PacketDropDOSPrevention}) // from the reader
	require.False(t, filter.Admit(packetTo(wakeupsMax)))
	receive(meters[0], 0, 1, 1)
	require.NoError(t, meters[1].Close())
	require.True(t, filter.Admit(packetTo(wakeupsMax)), "violation of progress: a handled packet still counts")
	require.True(t, filter.Admit(packetTo(wakeupsMax+1)), "violation of progress: a closed connection still counts")
	require.False(t, filter.Admit(packetTo(wakeupsMax+2)))

	for _, m := range meters {
		m.Stop()
		require.NoError(t, m.Close())
		m.admit(testPacketBytes) // the reader has found it just before
	}
	require.Zero(t, group.wakeupBytes.Load())
}

func TestTinyPacketDoesNotAdmitALargeOne(t *testing.T) {
	const tinyBytes = 21
	filter, group := &PacketFilter{}, overloadedGroup()
	connect(t, filter, group, 1)
	group.wakeupBytes.Add(-tinyBytes)
	require.True(t, filter.Admit(packetTo(1)[:tinyBytes]))
	require.False(t, filter.Admit(packetTo(1)), "violation of boundedness: only the first packet counts")
	group.wakeupBytes.Add(tinyBytes - testPacketBytes)
	require.True(t, filter.Admit(packetTo(1)))
	require.EqualValues(t, wakeupBytesMax, group.wakeupBytes.Load())
}

func TestPacketsAreDroppedBehindALongBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scheduled, filter := make(chan struct{}), &PacketFilter{}
		defer close(scheduled)
		group := &ConnGroup{timeSlice: timeslice.New(func() { <-scheduled })}
		m := connect(t, filter, group, 1)
		group.timeSlice.Spend((backlogMax + 1) * timeslice.Length)
		go receive(m, 0, 1, 1)
		synctest.Wait()
		require.False(t, filter.Admit(packetTo(1)), "violation of boundedness: the queues of quic-go grow")
		scheduled <- struct{}{}
		synctest.Wait()
		require.True(t, filter.Admit(packetTo(1)))
		require.Zero(t, group.wakeupBytes.Load(), "the packet does not wake a connection that waits")
	})
}

func TestFilterKnowsAllIDsOfAConnection(t *testing.T) {
	const first, chosen, later = 100, 101, 1
	filter := &PacketFilter{}
	earlier, m := connect(t, filter, NewConnGroup(runtime.Gosched), chosen), connect(t, filter, overloadedGroup(), first)
	header := qlog.PacketHeader{PacketType: qlog.PacketTypeInitial, DestConnectionID: testConnID(chosen)}
	m.RecordEvent(qlog.PacketReceived{Header: header})
	require.NoError(t, earlier.Close())
	issueConnID(m, later)
	for _, id := range []uint64{first, chosen, later} {
		require.False(t, filter.Admit(packetTo(id)), "violation of boundedness: ID %d", id)
		longHeader := append([]byte{0xc0, 0, 0, 0, 1, ConnIDBytes}, packetTo(id)[1:]...)
		require.False(t, filter.Admit(longHeader), "violation of boundedness: ID %d in a long header", id)
	}

	require.NoError(t, m.Close())
	for id := range filter.meters.Range {
		t.Errorf("violation of boundedness: ID %d remains", id)
	}
}

func TestRetiredIDsCountUntilTheyExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		filter := &PacketFilter{}
		m := connect(t, filter, overloadedGroup(), 1<<20)
		rotate := func(number uint64) {
			issueConnID(m, number)
			for range pathChangeCost / packetCredit {
				receiveCopies(m, 0, nil)
			}
			receiveCopies(m, 1, &qlog.RetireConnectionIDFrame{SequenceNumber: number})
		}
		issueConnID(m, 1)
		m.RecordEvent(qlog.MetricsUpdated{SmoothedRTT: 6 * time.Second, RTTVariance: time.Second})
		m.RecordEvent(qlog.MetricsUpdated{SmoothedRTT: time.Millisecond}) // after the next frame, in the same packet
		receiveCopies(m, 1, &qlog.RetireConnectionIDFrame{SequenceNumber: 1})
		for number := uint64(2); time.Since(m.createdAt) < 31*time.Second; number++ {
			expired := m.connIDs.retiredAt >= 30*time.Second // quic-go forgets it when it sends the next ID
			rotate(number)
			require.Equal(t, expired, filter.Admit(packetTo(1)), "violation of boundedness: after %d further IDs", number)
			time.Sleep(100 * time.Millisecond)
		}
		m.SetLimit(func(bytes int) bool { return bytes != Abusive })
		require.False(t, m.refused)

		for number := range uint64(connIDsMax) {
			rotate(1000 + number)
		}
		require.True(t, m.refused, "violation of boundedness: the IDs of a connection have no limit")
	})
}

func TestFilterDoesNotAllocate(t *testing.T) {
	filter, packet := &PacketFilter{}, packetTo(1<<40)
	connect(t, filter, NewConnGroup(runtime.Gosched), 1<<40)
	require.Zero(t, testing.AllocsPerRun(100, func() { filter.Admit(packet) }))
}
