package framemeter

import (
	"context"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/quic-go/quic-go/qlogwriter"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/timeslice"
)

// meterWith returns the Meter of a new connection.
func meterWith(t *testing.T, slice *timeslice.Slice, filter *PacketFilter) *Meter {
	ctx := WithHandshakeHooks(t.Context(), HandshakeHooks{TimeSlice: slice})
	return Tracer(ctx, 0, filter)(ctx, false, quic.ConnectionID{}).(*Meter)
}

func TestConnectionsShareATimeSlice(t *testing.T) {
	const conns = 20
	header := qlog.PacketHeader{PacketType: qlog.PacketType1RTT}
	frames := slices.Repeat([]qlog.Frame{{Frame: &qlog.StreamFrame{}}}, 400)
	for name, test := range map[string]struct {
		event    qlogwriter.Event
		perSlice int
	}{
		"received":    {qlog.PacketReceived{Header: header}, 256},
		"many frames": {qlog.PacketReceived{Header: header, Frames: frames}, 10},
		"sent":        {qlog.PacketSent{Header: header}, 256},
		"invalid":     {qlog.PacketDropped{Trigger: qlog.PacketDropPayloadDecryptError}, 256},
		"too early":   {qlog.PacketDropped{Header: header, Trigger: qlog.PacketDropDOSPrevention}, 256},
	} {
		synctest.Test(t, func(t *testing.T) {
			scheduled := make(chan struct{})
			defer close(scheduled) // all connections must then finish
			slice := timeslice.New(func() { <-scheduled })
			var handled atomic.Int64
			for range conns {
				m := meterWith(t, slice, &PacketFilter{})
				go func() {
					for range test.perSlice {
						m.RecordEvent(test.event)
						handled.Add(1)
					}
				}()
			}
			for used := 1; used <= conns/2; used++ {
				synctest.Wait()
				count := int(handled.Load()) // without the packets after which their connections wait
				require.LessOrEqual(t, count, used*test.perSlice, "violation of boundedness: %s", name)
				require.GreaterOrEqual(t, count+conns, used*(test.perSlice-1), "violation of progress: %s", name)
				scheduled <- struct{}{}
			}
		})
	}
}

func TestWaitForATimeSliceOnlyHoldsUpItsConnections(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		scheduled, filter := make(chan struct{}), &PacketFilter{}
		slice := timeslice.New(func() { <-scheduled })
		waiting, peer, user := meterWith(t, slice, filter), meterWith(t, slice, filter), meterWith(t, slice, filter)
		slice.Spend(timeslice.Length)
		go announce(waiting, 1, 7)
		synctest.Wait()
		require.True(t, filter.BlocksReset(ResetToken{7}), "violation of boundedness: each reset takes a goroutine")

		// None of these may block.
		waiting.RecordEvent(qlog.PacketDropped{Trigger: qlog.PacketDropDOSPrevention})
		waiting.noteRead(1)
		peer.Stop()
		receive(peer, 0, 1, 1)
		peer.RecordEvent(qlog.PacketDropped{Trigger: qlog.PacketDropPayloadDecryptError})
		user.SetTimeSlice(timeslice.New(runtime.Gosched))
		receive(user, 0, 1, 1)

		close(scheduled)
		synctest.Wait()
		require.False(t, filter.BlocksReset(ResetToken{7}))
	})
}

func TestConnectionsBlockTheSameResetsConcurrently(t *testing.T) {
	var filter PacketFilter
	var wg sync.WaitGroup
	tokens := []ResetToken{{1}, {2}, {1}}
	filter.resets.add([]ResetToken{{3}}, 1)
	for range 8 {
		wg.Go(func() {
			for range 2000 {
				filter.resets.add(tokens, 1)
				assert.True(t, filter.BlocksReset(ResetToken{1}) && filter.BlocksReset(ResetToken{2}))
				filter.resets.add(tokens, -1)
			}
		})
	}
	wg.Wait()
	require.False(t, slices.ContainsFunc(tokens, filter.BlocksReset))
}

func TestQuietConnectionOnlyWaitsForEarlierPackets(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slice := timeslice.New(func() { time.Sleep(time.Millisecond) })
		packet := qlog.PacketDropped{Trigger: qlog.PacketDropPayloadDecryptError}
		var busy sync.WaitGroup
		defer busy.Wait()
		for range 100 {
			m := meterWith(t, slice, &PacketFilter{})
			busy.Go(func() {
				for range 1000 {
					m.RecordEvent(packet)
				}
			})
		}
		quiet := meterWith(t, slice, &PacketFilter{})
		for range 20 {
			synctest.Wait()
			began := time.Now()
			quiet.RecordEvent(packet)
			require.LessOrEqual(t, time.Since(began), 2*time.Millisecond, "violation of progress: it waits for later packets")
		}
	})
}

func TestAbusivePacketWaitsForFewSlices(t *testing.T) {
	yields := 0
	m := meterWith(t, timeslice.New(func() { yields++ }), &PacketFilter{})
	receiveCopies(m, 700, &qlog.RetireConnectionIDFrame{SequenceNumber: 3})
	require.Equal(t, 8, yields, "violation of progress: a client can delay the end of its connection for minutes")
}

func TestFailedHandshakeDoesNotWaitForItsSlice(t *testing.T) {
	tlsEnded, yields := make(chan struct{}), 0
	slice := timeslice.New(func() {
		if yields++; yields == 1 {
			close(tlsEnded)
		}
	})
	ctx := WithHandshakeHooks(t.Context(), HandshakeHooks{TimeSlice: slice, TLSEnded: tlsEnded})
	slice.Spend(100 * timeslice.Length)
	Tracer(ctx, 0, &PacketFilter{})(ctx, false, quic.ConnectionID{}).(*Meter).RecordEvent(qlog.PacketDropped{})
	require.Equal(t, 1, yields, "violation of boundedness: it keeps its parsed certificates")
}

func TestAbortedHandshakeWaitsForItsSlice(t *testing.T) {
	tlsEnded, abort := context.WithCancel(t.Context())
	slice := timeslice.New(func() {})
	ctx := WithHandshakeHooks(t.Context(), HandshakeHooks{TimeSlice: slice, TLSEnded: tlsEnded.Done(), Abort: abort})
	m := Tracer(ctx, 0, &PacketFilter{})(ctx, false, quic.ConnectionID{}).(*Meter)
	m.stopHandshake()
	slice.Spend(100 * timeslice.Length)
	m.RecordEvent(qlog.PacketDropped{})
	require.Zero(t, slice.Backlog(), "violation of boundedness: all stopped handshakes handle their queues at once")
}
