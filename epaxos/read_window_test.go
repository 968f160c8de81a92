package epaxos_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// newWindowFixture returns a single replica whose windows have two places.
func newWindowFixture(t *testing.T) *admissionFixture {
	limits := epaxos.DefaultLimits()
	limits.InFlightPerKey = 2
	return newAdmissionFixtureWith(t, limits)
}

func readsOf(keys ...string) (f epaxos.Footprint) {
	for _, key := range keys {
		f = append(f, epaxos.Access{Mode: epaxos.Read, Key: key})
	}
	return f
}

func (b *admissionFixture) proposeInOneTurn(footprints ...epaxos.Footprint) {
	for _, f := range footprints {
		b.lastProposal++
		require.NoError(b.t, b.replica.Propose(0, b.lastProposal, epaxos.Request{}, f))
	}
	b.processReady()
}

func TestL5MultiReadsShareWindowAndInstance(t *testing.T) {
	b := newWindowFixture(t)
	for i := range 5 {
		b.propose(epaxos.Access{Mode: epaxos.Read, Range: true, Key: fmt.Sprint(i), End: fmt.Sprint(i + 1)})
		b.propose(readsOf(fmt.Sprint("a", i), fmt.Sprint("b", i))...)
	}
	require.Len(t, b.inFlight, 2, "violation of boundedness: reads of several keys in flight")
	b.execute()
	require.Len(t, b.led, 10)
	require.Len(t, b.inFlight, 2, "the waiting reads share an instance")
}

func TestL5ListsOfOneRangeAndTurnShareInstance(t *testing.T) {
	b := newWindowFixture(t)
	b.proposeInOneTurn(listOfPrefix, listOfPrefix)
	require.Len(t, b.led, 2)
	require.Len(t, b.inFlight, 1)
}

func TestL5AddsAreLimitedOnlyWhileReadIsPending(t *testing.T) {
	for name, read := range map[string]epaxos.Footprint{"get": readsOf("p/sum"), "list": listOfPrefix} {
		t.Run(name, func(t *testing.T) {
			b := newWindowFixture(t)
			addTenTimes := func() {
				for range 10 {
					b.propose(epaxos.Access{Mode: epaxos.Add, Key: "p/sum"})
				}
			}
			b.propose(read...)
			addTenTimes()
			require.LessOrEqual(t, len(b.inFlight), 1+2, "violation of boundedness: adds in flight beside a read")
			for len(b.inFlight) > 0 {
				b.execute()
			}
			require.Len(t, b.led, 11, "violation of progress: adds still wait")
			addTenTimes()
			require.Len(t, b.inFlight, 10, "adds without a conflict have no limit")
		})
	}
}

// Together they would be a multi-read that has not waited for its window.
func TestL5ReadsOfDifferentKeysAreNotPacked(t *testing.T) {
	b := newWindowFixture(t)
	b.proposeInOneTurn(readsOf("a"), readsOf("b"))
	require.Len(t, b.inFlight, 2, "violation of boundedness: the reads form a multi-read outside its window")
}

// The snapshot of a user without prefixes has a single access. The service would also execute a put that shares its
// command, or the state machine would execute the snapshot (found by seed 32331171).
func TestL9ControlCommandsAreNotPacked(t *testing.T) {
	b, snapshot := newWindowFixture(t), epaxos.Footprint{{Mode: epaxos.Read, Space: epaxos.SpaceControl}}
	b.proposeInOneTurn(snapshot, writeFootprint("k"))
	require.Len(t, b.inFlight, 2, "violation of integrity: a put shares the command of a snapshot")
}

func TestL5MultiReadsOfOneKeyWakeWaitingReads(t *testing.T) {
	limits := epaxos.DefaultLimits()
	limits.InFlightPerKey, limits.Gather = 1, 2
	b := newAdmissionFixtureWith(t, limits)
	for range 7 {
		b.propose(readsOf("a", "a")...)
	}
	for len(b.inFlight) > 0 {
		require.Len(t, b.inFlight, 1, "violation of boundedness: reads in flight")
		b.execute()
	}
	require.Len(t, b.led, 7, "violation of progress: reads wait although nothing is in flight")
}
