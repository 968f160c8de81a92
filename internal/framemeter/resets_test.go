package framemeter

import (
	"testing"

	"github.com/quic-go/quic-go"
	"github.com/quic-go/quic-go/qlog"
	"github.com/stretchr/testify/require"
)

func announce(m *Meter, number uint64, token byte) {
	receiveCopies(m, 1, &qlog.NewConnectionIDFrame{SequenceNumber: number, StatelessResetToken: ResetToken{token}})
}

func retire(m *Meter, number uint64) {
	m.RecordEvent(qlog.PacketSent{
		Header: qlog.PacketHeader{PacketType: qlog.PacketType1RTT},
		Frames: []qlog.Frame{{Frame: &qlog.RetireConnectionIDFrame{SequenceNumber: number}}},
	})
}

func TestResetsAreBlockedWhileTheirConnectionWaits(t *testing.T) {
	var filter PacketFilter
	newTrace := Tracer(t.Context(), 0, &filter)
	first := newTrace(t.Context(), false, quic.ConnectionID{}).(*Meter)
	second := newTrace(t.Context(), false, quic.ConnectionID{}).(*Meter)
	wantBlocked := func(want ...byte) {
		t.Helper()
		var got []byte
		for token := range byte(8) {
			if filter.BlocksReset(ResetToken{token}) {
				got = append(got, token)
			}
		}
		require.Equal(t, want, got, "violation of boundedness: other tokens are blocked")
	}
	refuse := func(m *Meter, wait func()) {
		m.SetLimit(func(int) bool { return false })
		waited := false
		m.OnRefused(func() { wait(); waited = true })
		receiveCopies(m, 100, &qlog.PathChallengeFrame{})
		require.True(t, waited)
	}
	announce(first, 1, 1)
	announce(first, 2, 2)
	announce(first, 2, 3) // quic-go ignores it if the number is in use
	announce(first, 3, 4)
	retire(first, 1)
	announce(second, 1, 4)
	announce(second, 2, 5)
	wantBlocked()
	refuse(first, func() {
		refuse(second, func() { wantBlocked(2, 4, 5) })
		wantBlocked(2, 4)
	})
	wantBlocked()
}

func TestResetTokensAreLimited(t *testing.T) {
	m, held := limitedMeter()
	announceSlowly := func(number uint64) {
		announce(m, number, 0)
		for range 2 * pathChangeCost / packetCredit {
			receiveCopies(m, 0, nil)
		}
	}
	for number := range uint64(2 * resetTokensMax) {
		announceSlowly(number)
		retire(m, number)
	}
	require.NotEqual(t, Abusive, *held, "violation of progress: retired tokens count")
	for number := range uint64(resetTokensMax + 1) {
		announceSlowly(number)
	}
	require.Equal(t, Abusive, *held, "violation of boundedness: the tokens have no limit")
}
