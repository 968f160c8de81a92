package state_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// keyed executes an increment with an idempotency key of shard 7, and returns its status.
func (s *sessionTest) keyed(user string, key int, unixMillis uint64) state.Status {
	hash := epaxos.SessionID{7, byte(key >> 8), byte(key)}
	command := requestCommand(s.t, hash, wire.KeyedRequestNumber, increment("k"))
	command.Requests[0].User, command.Requests[0].UnixMillis = user, unixMillis
	return s.execute(s.nextInstance(), command).Status
}

func (s *sessionTest) sweep(sweep wire.Sweep) (deleted int) {
	sweep.Shard, sweep.LifetimeMillis = 7, 100
	require.NoError(s.t, s.state.Sweep(&sweep, func(string, int) { deleted++ }))
	return deleted
}

func TestLateCopyOfASweptKeyHasNoEffect(t *testing.T) {
	s := newSessionTest(t)
	require.Equal(t, state.Executed, s.keyed("", 1, 1000))
	once := s.counterValue()
	require.Zero(t, s.sweep(wire.Sweep{FloorMillis: 1100}), "violation of once: a copy of 1100 would not find it")
	require.Equal(t, state.Executed, s.keyed("", 1, 1000), "a record counts below the floor")
	require.Equal(t, 1, s.sweep(wire.Sweep{FloorMillis: 1101}))
	s.sweep(wire.Sweep{FloorMillis: 500}) // it was delayed, too
	require.Equal(t, state.KeyTooLate, s.keyed("", 1, 1100), "violation of once: its record is gone")
	require.Equal(t, once, s.counterValue())
	require.Equal(t, state.Executed, s.keyed("", 1, 1101))
	require.NotEqual(t, once, s.counterValue())
}

func TestSweepOnlyLowersTheFloorThatItNames(t *testing.T) {
	s := newSessionTest(t)
	s.sweep(wire.Sweep{FloorMillis: 9000})
	s.sweep(wire.Sweep{FloorMillis: 500, WrongFloorMillis: 8000})
	require.Equal(t, state.KeyTooLate, s.keyed("", 1, 1000))
	s.sweep(wire.Sweep{FloorMillis: 500, WrongFloorMillis: 9000})
	require.Equal(t, state.Executed, s.keyed("", 1, 1000))
}

func TestSweepsCoverALargeShardInParts(t *testing.T) {
	s := newSessionTest(t)
	for key := range 9000 {
		s.keyed("", key, uint64(1000+key%2*1000))
	}
	var parts []int
	for sweep := (wire.Sweep{Shard: 7, FloorMillis: 1500, LifetimeMillis: 100}); len(parts) == 0 || sweep.End != ""; {
		sweep.From, sweep.End = sweep.End, ""
		deletes, err := s.state.PlanSweep(&sweep)
		require.NoError(t, err)
		require.True(t, deletes)
		parts = append(parts, s.sweep(sweep))
	}
	require.Equal(t, []int{2048, 2048, 404}, parts)
}

func TestUserWhoLostARightGetsNoRecordedResult(t *testing.T) {
	s := newSessionTest(t)
	setRights := func(prefixes ...string) {
		refused, err := s.state.SetUser(epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: 1}, &wire.User{Name: "ann", Write: prefixes})
		require.Equal(t, "<nil>", fmt.Sprint(refused, err))
	}
	setRights("k")
	require.Equal(t, state.Executed, s.keyed("ann", 1, 1000))
	once := s.counterValue()
	setRights("k", "more")
	require.Equal(t, state.Executed, s.keyed("ann", 1, 1000))
	setRights()
	require.Equal(t, state.Forbidden, s.keyed("ann", 1, 1000))
	setRights("k")
	require.Equal(t, state.KeyRevoked, s.keyed("ann", 1, 1000), "violation of rights: the result is from before the removal")
	require.Equal(t, once, s.counterValue())
	require.Equal(t, state.Executed, s.keyed("ann", 2, 1000))
}

// An older program looks for a session, and all replicas must agree.
func TestKeyHasNoEffectBelowItsFormatLevel(t *testing.T) {
	s := newSessionTest(t)
	s.state.SetFormat(wire.FormatOfIdempotency - 1)
	require.Equal(t, state.SessionGone, s.keyed("", 1, 1000), "violation of order: an older program skips it")
}
