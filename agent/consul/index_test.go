package consul

import (
	"strconv"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/clients"
)

func TestIndexesAreIsolatedPerUser(t *testing.T) {
	x := newIndexTable()
	indexOf := func(user, key string) uint64 {
		return x.indexOf(query{user: &agent.User{Name: user}, span: clients.Span{From: key}}, x.newContentHash())
	}
	quiet, greedy := indexOf("quiet", "a"), indexOf("greedy", "a")
	for i := range indexesPerUserMax {
		indexOf("greedy", strconv.Itoa(i))
	}
	if indexOf("greedy", "a") <= greedy {
		t.Error("above the limit, the oldest index was not replaced with a higher one")
	}
	if indexOf("quiet", "a") != quiet {
		t.Error("one user has changed an index of another one")
	}
}

// A program that still has the index from before a restart would block, although the content has changed.
func TestIndexesDoNotRepeatWithTheClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) { // the clock stands still
		firstIndex := func() uint64 {
			x := newIndexTable()
			return x.indexOf(query{user: &agent.User{}}, x.newContentHash())
		}
		require.NotEqual(t, firstIndex(), firstIndex())
		require.Less(t, firstIndex(), uint64(1<<53))
	})
}
