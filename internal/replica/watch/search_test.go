package watch

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
)

// Between the searches, segments grow and are dropped.
func TestVisitKeysAgreesWithALinearSearch(t *testing.T) {
	for seed := range uint64(8) {
		random, w := rand.New(rand.NewPCG(seed, 0)), newTestWatches(1)
		recent := &w.recent
		randomKey := func() string {
			return fmt.Sprint([]string{"a/", "a/", "a/", "z/", "z/", "v"}[random.IntN(6)], random.IntN(1000))
		}
		for slot := range epaxos.Slot(600) {
			changes := make([]execution.Change, random.IntN(1<<random.IntN(4+int(seed))))
			for i := range changes {
				changes[i] = putOf(randomKey(), 1000>>seed)[0]
			}
			recent.add(1, slot+1, changes)

			first, key := recent.segments[0].firstPosition, randomKey()
			from := first + random.Uint64N(recent.nextPosition-first+1)
			to := min(from+random.Uint64N(600), recent.nextPosition)
			end := []string{key + "\x00", key + "~", randomKey(), ""}[random.IntN(4)]
			var want, got []string
			recent.visit(from, to, func(position uint64, id epaxos.InstanceID, changes []execution.Change) bool {
				if slices.ContainsFunc(changes, func(c execution.Change) bool { return inRange(c.Key, key, end) }) {
					want = append(want, fmt.Sprint(position, id, len(changes)))
				}
				return true
			})
			recent.visitKeys(from, to, key, end, func(position uint64, id epaxos.InstanceID, changes []execution.Change) bool {
				got = append(got, fmt.Sprint(position, id, len(changes)))
				return true
			})
			require.Equal(t, want, got, "violation of watch: seed %d, keys [%q, %q)", seed, key, end)
		}
	}
}

// floodedWatches has recent changes in which a user has changed keys on both sides of "v".
func floodedWatches(instances, keysEach int) *Watches {
	w := newTestWatches(1)
	w.recent.bytesMax = 16 << 20
	for slot := range instances {
		changes := make([]execution.Change, keysEach)
		for i := range changes {
			changes[i].Key = fmt.Sprint([]string{"a/", "z/"}[(slot+i)%2], slot, i)
		}
		w.NoteExecuted(1, epaxos.Slot(slot+1), changes)
	}
	return w
}

// The test replaces a key in each segment without updating its index. Only a linear search finds it.
func TestPollsSkipTheChangesOfOtherKeys(t *testing.T) {
	for _, keysEach := range []int{1, 2000} {
		w := floodedWatches(20_000/keysEach, keysEach)
		events := func() int {
			p := pollOf(1, "v", "w")
			return len(pollOnce(t, w, &p).Events)
		}
		full := w.recent.segments[:len(w.recent.segments)-1]
		require.Zero(t, events())
		require.Empty(t, w.recent.segments[(len(full)+1)/2].indexesByKey, "a single poll sorts too much")
		for range 10 {
			require.Zero(t, events())
		}
		for i := range full {
			require.NotEmpty(t, full[i].indexesByKey, "violation of isolation: the changes of another user are not sorted")
			full[i].changes[full[i].indexesByKey[1]].Key = "v"
		}
		require.Zero(t, events(), "violation of isolation: each poll reads the changes of another user")
	}
}

func TestCurrentPollReadsNoChanges(t *testing.T) {
	w, p := floodedWatches(2, 2000), pollOf(1, "v", "w")
	p.Token.Delivered = w.recent.executed.Clone()
	require.Empty(t, pollOnce(t, w, &p).Events)
	require.Empty(t, w.recent.segments[0].indexesByKey, "the poll has read and sorted changes that its token covers")
}
