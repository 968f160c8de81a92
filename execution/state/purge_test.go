package state_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// hasKey is the model of what a name stands for.
func hasKey(name wire.PurgedName, key string) bool {
	if name.Queue == "" {
		return slices.Contains(wire.KeyWithMarkers(name.Name), key) || name.IsPrefix && strings.HasPrefix(key, name.Name)
	}
	job, isJob := wire.ParseJobKey(key)
	return isJob && job.Queue == name.Queue && (job.ID == name.Name || name.IsPrefix && strings.HasPrefix(job.ID, name.Name))
}

// Rule H18. A purge hides what it names, and otherwise only changes that are older than the journal. A replica that
// restarts before each purge saves the same bytes.
func TestPurgeHidesWhatItNamesAndNothingElse(t *testing.T) {
	const age = 10 // in slots, and in milliseconds
	texts, queues := []string{"a", "ab", "abc", "b", "q", "q/"}, []string{"", "", "q", "qa"}
	var keys []string
	for _, text := range texts {
		keys = append(append(keys, wire.KeyWithMarkers(text)...), text+"\x00other")
		for _, queue := range queues[2:] {
			keys = append(keys, wire.JobKey{Queue: queue, Folder: wire.JobsWaiting, ID: text}.String(),
				wire.JobKey{Queue: queue, Folder: wire.JobsFailed, Time: time.Unix(1e9, 0), Attempts: 3, ID: text}.String())
		}
	}
	for _, seed := range seeds(30, 1000) {
		r := rand.New(rand.NewPCG(seed, 0))
		store, restartedStore := mapStore{}, mapStore{}
		s := state.New(store)
		purgedUpTo := map[string]int{}
		for n := 1; n <= 40; n++ {
			p := wire.Purge{JournalAgeMillis: age}
			for range 1 + r.IntN(3) {
				name := wire.PurgedName{Name: texts[r.IntN(len(texts))], IsPrefix: r.IntN(3) == 0, Queue: queues[r.IntN(len(queues))]}
				if r.IntN(60) == 0 {
					name = wire.AllKeys
				}
				p.Names = append(p.Names, name)
				for _, key := range keys {
					if hasKey(name, key) {
						purgedUpTo[key] = n
					}
				}
			}
			unixMillis := uint64(1000+n) * uint64(min(r.IntN(4), 1)) // some purges have no agreed time
			earlier, err := s.Visibility(wire.FirstUser)
			require.NoError(t, err)
			restarted := state.New(restartedStore)
			for _, replica := range []*state.State{s, restarted} {
				status, err := replica.Purge(slot(n), unixMillis, &p)
				require.NoError(t, err)
				require.Equal(t, state.Executed, status)
			}
			store.saveWrites(s)
			restartedStore.saveWrites(restarted)
			require.Equal(t, store, restartedStore, "violation of determinism: seed %d, slot %d", seed, n)
			v, err := s.Visibility(wire.FirstUser)
			require.NoError(t, err)
			for _, key := range keys {
				require.False(t, earlier.Hides(key, slotsBefore(n)), "a reader's view has changed")
				for _, at := range []int{1 + r.IntN(n), max(purgedUpTo[key], 1), purgedUpTo[key] + 1, max(n-age, 1)} {
					isHidden := v.Hides(key, slotsBefore(at))
					if isPurged := at <= purgedUpTo[key]; isHidden != isPurged && (isPurged || at >= n-age) {
						t.Fatalf("violation of privacy: seed %d, slot %d: %q at %d is hidden: %t", seed, n, key, at, isHidden)
					}
				}
			}
		}
	}
}

// Rule H18.
func TestOldCutoffsMakeRoomAndKeepHiding(t *testing.T) {
	const age, commands = 1000, wire.PurgedNamesMax / wire.PurgeNamesMax
	store := mapStore{}
	s := state.New(store)
	purgeMany := func(n int, unixMillis uint64) state.Status {
		p := wire.Purge{JournalAgeMillis: age}
		for i := range wire.PurgeNamesMax {
			p.Names = append(p.Names, wire.PurgedName{Name: fmt.Sprint(n, "/", i)})
		}
		status, err := s.Purge(slot(n), unixMillis, &p)
		require.NoError(t, err)
		store.saveWrites(s)
		return status
	}
	for n := 1; n <= commands; n++ {
		require.Equal(t, state.Executed, purgeMany(n, uint64(n)))
	}
	require.Equal(t, state.TooManyPurges, purgeMany(commands+1, 1+age))
	require.Equal(t, state.TooManyPurges, purgeMany(commands+2, 0), "nothing is old without an agreed time")
	require.Equal(t, wire.PurgedNamesMax, len(store))
	require.Equal(t, state.Executed, purgeMany(commands+3, 2+age))

	v, err := state.New(store).Visibility(wire.FirstUser)
	require.NoError(t, err)
	require.True(t, v.Hides("1/0", slotsBefore(1)), "violation of privacy: a folded cutoff is forgotten")
	require.False(t, v.Hides("other", slotsBefore(2)))
	require.False(t, v.Hides(fmt.Sprint(commands+1, "/0"), slotsBefore(2)), "a refused purge has had an effect")
	require.Equal(t, wire.PurgedNamesMax+1, len(store))
}

// Hints are saved, so a later program must compute the same ones, or its lookups would miss the cutoffs.
func TestSavedFormOfACutoff(t *testing.T) {
	const saved = "map[027075726765642fb8d7eb7e7ca436a27f6a66b8dd9f95ac:98c410b8d7eb7e7ca436a27f6a66b8dd9f95acce7ae96cb803c3c39301010201cd03e8]"
	name := wire.PurgedName{Name: "42/", IsPrefix: true, Queue: "mail"}
	store := mapStore{}
	s := state.New(store)
	_, err := s.Purge(slot(2), 1000, &wire.Purge{Names: []wire.PurgedName{name}})
	require.NoError(t, err)
	store.saveWrites(s)
	require.Equal(t, saved, fmt.Sprintf("%x", store))
}
