package state_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
)

func slot(n int) epaxos.InstanceID {
	return epaxos.InstanceID{Epoch: 1, Replica: 1, Slot: epaxos.Slot(n)}
}

// slotsBefore returns what was executed before a change in a slot.
func slotsBefore(n int) *wire.InstanceSet {
	set := &wire.InstanceSet{Epoch: 1}
	if n > 1 {
		set.AddRange(1, 1, epaxos.Slot(n-1))
	}
	return set
}

// purge executes a purge at a format level, as a replica does.
func purge(t *testing.T, s *state.State, n int, isLevel4 bool, name wire.PurgedName) {
	if isLevel4 {
		step := wire.PurgeStep{Name: name.Name, IsKey: !name.IsPrefix}
		_, err := s.PurgeStep(state.NewMachine(kv.Machine{}), slot(n), &step, nil)
		require.NoError(t, err)
		return
	}
	status, err := s.Purge(slot(n), 0, &wire.Purge{Names: []wire.PurgedName{name}})
	require.NoError(t, err)
	require.Equal(t, state.Executed, status)
}

// Rule H17. A user sees a change if it could read the key then and ever since, and no purge of that key has followed.
func TestVisibilityAgreesWithAModel(t *testing.T) {
	names := []string{"", "a", "ab", "abc", "abd", "b", "bc"}
	for seed := range uint64(200) {
		r, s := rand.New(rand.NewPCG(seed, 0)), state.New(memstore.New(memstore.Options{}))
		visibleFrom := map[string]int{} // the first slot, for the keys that the user may read
		purgedUpTo := map[string]int{}
		for n := 1; n <= 20; n++ {
			if r.IntN(4) == 0 {
				p := wire.PurgedName{Name: names[r.IntN(len(names))]}
				p.IsPrefix = p.Name == "" || r.IntN(2) == 0
				purge(t, s, n, n <= int(seed%20), p) // the level is raised in the middle
				for _, key := range names {
					if key == p.Name || p.IsPrefix && strings.HasPrefix(key, p.Name) {
						purgedUpTo[key] = n
					}
				}
			} else {
				u := wire.User{Name: "ann", Read: []string{names[r.IntN(len(names))]}, Write: []string{names[1+r.IntN(len(names)-1)]}}
				refused, err := s.SetUser(slot(n), &u)
				require.NoError(t, err, refused)
				for _, key := range names {
					if !slices.ContainsFunc(slices.Concat(u.Read, u.Write), func(p string) bool { return strings.HasPrefix(key, p) }) {
						delete(visibleFrom, key)
					} else if visibleFrom[key] == 0 {
						visibleFrom[key] = n + 1
					}
				}
			}
			v, err := s.Visibility("ann")
			require.NoError(t, err)
			for _, key := range names {
				for at := 1; at <= n+1; at++ {
					isHidden := visibleFrom[key] == 0 || at < visibleFrom[key] || at <= purgedUpTo[key]
					require.Equal(t, isHidden, v.Hides(key, slotsBefore(at)), "violation of privacy: seed %d, slot %d: key %q at %d", seed, n, key, at)
				}
			}
		}
	}
}

// A full list of format level 4 must be continued as the older program does it.
func TestOldestPurgesOfLevel4WidenAndNeverEnd(t *testing.T) {
	s := state.New(memstore.New(memstore.Options{}))
	for n := 1; n <= wire.PurgesMax+10; n++ {
		purge(t, s, n, true, wire.PurgedName{Name: fmt.Sprint("key", n)})
	}
	v, err := s.Visibility(wire.FirstUser)
	require.NoError(t, err)
	for n := 1; n <= wire.PurgesMax+10; n++ {
		require.True(t, v.Hides(fmt.Sprint("key", n), slotsBefore(n)), "violation of privacy: purge %d is forgotten", n)
	}
	require.True(t, v.Hides("other", slotsBefore(11)))
	require.False(t, v.Hides("other", slotsBefore(12)))
}
