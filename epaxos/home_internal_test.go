package epaxos

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestLongKeysCountTowardsTheLimitOfHomes(t *testing.T) {
	const limit = 1000
	h := newHomeSelector(Membership{Voters: []ReplicaID{1, 2, 3}}, limit)
	for round := range time.Duration(2) {
		now := round * time.Hour
		h.dropUncontended(now)
		require.Empty(t, h.keys)
		require.Empty(t, h.totals)
		require.Empty(t, h.keyCountByUser)
		for i := range limit {
			h.observeCommand(now, commandOfUser("app", Access{Mode: Write, Key: fmt.Sprintf("%04096d", i)}), 0, nil, true)
		}
		require.NotEmpty(t, h.keys)
		require.Less(t, len(h.keys)*4096, limit*256, "violation of boundedness: the keys take too much memory")
	}
}

func commandOfUser(user string, a Access) *Command {
	return &Command{Requests: []Request{{User: user}}, Footprint: Footprint{a}}
}

func TestN8UsersShareTheHomesOfKeys(t *testing.T) {
	const limit = 1600
	h := newHomeSelector(Membership{Voters: []ReplicaID{1, 2, 3}}, limit)
	for _, user := range []string{"first", "second"} {
		for i := range limit {
			h.observeCommand(0, commandOfUser(user, Access{Mode: Write, Key: fmt.Sprint(user, i)}), 0, nil, true)
		}
	}
	require.Equal(t, map[string]int{"first": 1200, "second": 300}, h.keyCountByUser,
		"violation of progress: one user takes all homes")
}

func TestN8UsersShareTheHomesOfRanges(t *testing.T) {
	h := newHomeSelector(Membership{Voters: []ReplicaID{1, 2, 3}}, 1)
	// scan reads some ranges of a user, and returns the number of tracked ones for each user.
	scan := func(user string, ranges, times int) map[string]int {
		for i := range ranges * times {
			key := fmt.Sprint(user, i/times)
			h.observeCommand(0, commandOfUser(user, Access{Mode: Read, Range: true, Key: key + "/", End: key + "0"}), 0, nil, true)
		}
		counts := map[string]int{}
		for _, u := range h.ranges {
			counts[u.user]++
		}
		return counts
	}
	require.Equal(t, homeRangesMax, scan("greedy", 100, 5)["greedy"])
	require.Equal(t, 2, scan("modest", 2, 1)["modest"], "violation of progress: one user keeps all homes")
	require.Equal(t, 2, scan("greedy", 100, 5)["modest"], "violation of progress: a new range is replaced at once")
	require.Equal(t, homeRangesMax/2, scan("modest", 100, 50)["modest"])
	require.False(t, h.evictRange(0, "modest"))
	require.True(t, h.evictRange(3*homeDecayTime, "modest"), "violation of progress: idle ranges keep their places")
}

func TestN8OtherUsersDoNotMoveAHome(t *testing.T) {
	const trip = 70 * time.Millisecond
	for _, writers := range [][]string{{"app", "app", "app"}, {"east", "west", "south"}} {
		h := newHomeSelector(Membership{Voters: []ReplicaID{1, 2, 3}}, 100)
		h.roundTrips = [][]time.Duration{{0, trip, trip}, {trip, 0, trip}, {trip, trip, 0}}
		hot := Access{Mode: Write, Key: "hot"}
		for i := range 300 {
			h.observeCommand(0, commandOfUser(writers[i%3], hot), 0, []int{i % 3}, true)
		}
		for range 3000 {
			h.observeCommand(0, commandOfUser("south", Access{Mode: Write, Key: "other"}), 2, nil, true)
		}
		require.Zero(t, h.lookup(0, &hot, func(int) bool { return true }), "violation of progress: the home of %v has moved", writers)
	}
}

func TestN8KeyLeavesTheSharedGroup(t *testing.T) {
	var k keyUsage // the service has had the first conflict
	require.Equal(t, homeGroup{user: "app"}, k.updateGroup(0, "app"))
	require.Equal(t, homeGroup{user: "app"}, k.updateGroup(0, ""))
	require.True(t, k.updateGroup(0, "admin").isShared)
	require.True(t, k.updateGroup(0, "app").isShared)
	require.Equal(t, homeGroup{user: "app"}, k.updateGroup(sharedGroupTTL, "app"))
}
