package ttl

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

func TestEachUserHasItsBatchesForTheBacklog(t *testing.T) {
	var keys []string
	for i := range (backlogBatchesMax + 1) * wire.TimersMax {
		keys = append(keys, fmt.Sprint("a/", i), fmt.Sprint("b/", i))
	}
	users := []wire.User{{Name: "a", Write: []string{"a/"}}, {Name: "b", Write: []string{"b/"}}}
	ts := NewTimers(Config{}, stateWithTimers(keys), users, nil)
	loadAll(t, ts)
	for _, user := range users { // no batch is executed
		batches := 0
		for ts.batchDue(user.Name, time.Hour, backlogBatchesMax) > 0 {
			batches++
		}
		require.Equal(t, backlogBatchesMax, batches, "violation of progress: the batches of user %s", user.Name)
	}
}

func TestLongKeysOfManyUsersExpireOverSeveralTicks(t *testing.T) {
	var keys []string
	var users []wire.User
	for _, name := range strings.Split("abcdefgh", "") {
		users = append(users, wire.User{Name: name, Write: []string{name}})
		for i := range wire.TimersMax {
			keys = append(keys, fmt.Sprintf("%s%01024d", name, i))
		}
	}
	ts := NewTimers(Config{}, stateWithTimers(keys), users, nil)
	loadAll(t, ts)
	ts.batchBacklog(time.Hour, 0, nil)
	require.Len(t, ts.batches, backlogBatchesMax+len(users), "violation of boundedness: the batches of one tick")
}

func loadAll(t *testing.T, ts *Timers) {
	t.Helper()
	for steps := 0; !ts.loaded(); steps++ {
		require.Less(t, steps, 1000, "the timers do not load")
		require.NoError(t, ts.load(0))
	}
}
