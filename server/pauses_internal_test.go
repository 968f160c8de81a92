package server

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestUsersOnlyPayForTheirOwnTime(t *testing.T) {
	const ms = time.Millisecond
	var now time.Duration
	var usage threadUsage
	m := pauseMeter{readUsage: func() threadUsage { return usage }}
	// measure lets time pass, of which the thread runs for a part, and returns what a user would pay.
	measure := func(passed, running time.Duration) time.Duration {
		m.sample(now)
		now += passed
		usage.processorTime += running
		m.sample(now)
		return m.subtractPause(passed)
	}
	require.Equal(t, 1*ms, measure(200*ms, 1*ms), "a pause")
	require.Equal(t, 200*ms, measure(200*ms, 200*ms), "a heavy request")

	now += 500 * ms
	require.Equal(t, 20*ms, measure(20*ms, 20*ms), "a heavy request after a pause")

	m.sample(now)
	now += 30 * ms
	usage.diskWaits++
	m.sample(now)
	require.Equal(t, 30*ms, m.subtractPause(30*ms), "a wait for the disk")

	now += 100 * ms
	usage.processorTime += 10 * ms
	m.sample(now)
	require.Equal(t, 10*ms, m.subtractPause(50*ms)+m.subtractPause(50*ms), "a pause in a command with two requests")
}

func TestTimeWithoutTheProcessorIsAPause(t *testing.T) {
	if !hasThreadUsage {
		t.Skip("needs the times of a thread")
	}
	var m pauseMeter
	m.begin(0)
	defer m.end()
	m.sample(time.Hour)
	require.Less(t, m.subtractPause(time.Hour), time.Minute)
}
