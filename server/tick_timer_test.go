package server

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestInputsBringTicks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const ms = time.Millisecond
		start := time.Now()
		ticks := newTickTimer(10*ms, 0)
		defer ticks.timer.Stop()
		awaitTimer := func() time.Duration {
			<-ticks.timer.C
			return time.Since(start)
		}

		require.False(t, ticks.noteInput(0))
		require.Equal(t, 10*ms, awaitTimer())
		ticks.schedule(10 * ms)
		require.Equal(t, 25*ms, awaitTimer(), "after an input, the timer waits for the next one")
		ticks.schedule(25 * ms)
		require.Equal(t, 35*ms, awaitTimer(), "without inputs, it is on time")

		ticks.noteInput(35 * ms)
		ticks.schedule(35 * ms)
		require.False(t, ticks.noteInput(44*ms))
		require.True(t, ticks.noteInput(45*ms))
		require.Zero(t, ticks.tickLateness(50*ms), "waiting for an input is no stall")
		require.Equal(t, 30*ms, ticks.tickLateness(80*ms))

		ticks.scheduleIdle(500 * ms)
		require.False(t, ticks.noteInput(100*ms), "a heartbeat does not make an idle replica tick")
		require.Zero(t, ticks.tickLateness(100*ms))
		require.Equal(t, 535*ms, awaitTimer())
	})
}
