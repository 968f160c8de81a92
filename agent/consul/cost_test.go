package consul_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// startCountingAgent returns an agent, and the number of its requests to the cluster without those for watches and for
// its own sessions.
func startCountingAgent(t *testing.T) (testAgent, *atomic.Int64) {
	t.Parallel()
	var count atomic.Int64
	observer := clients.WithObserver(func(_ context.Context, kind clients.Kind) func(clients.Report) {
		if kind == clients.KindRead || kind == clients.KindCommand {
			count.Add(1)
		}
		return nil
	})
	return startAgentWith(t, servertest.StartCluster(t, 1), nil, observer), &count
}

// putKeys writes the keys that format yields for the numbers below n.
func (a testAgent) putKeys(n int, format func(int) string) {
	const keysPerBatch = 200
	for from := 0; from < n; {
		batch := a.client.Batch(a.Context())
		for i := from; i < min(from+keysPerBatch, n); i++ {
			batch.Add(clients.OpPut(format(i), nil))
		}
		if _, err := batch.Do(); errors.Is(err, clients.ErrOverloaded) { // the machine is busy
			time.Sleep(100 * time.Millisecond)
		} else {
			require.NoError(a, err)
			from += keysPerBatch
		}
	}
}

// The keys would fill several pages.
func TestListingSkipsFolders(t *testing.T) {
	longtest.Slow(t)
	a, requests := startCountingAgent(t)
	a.putKeys(2000, func(i int) string { return fmt.Sprintf("top/%03d/%02000d", i%200, i) })
	requests.Store(0)
	a.wantResponse("GET kv/?keys&separator=/", `200 ["top/"]`)
	a.wantResponse("GET kv/top/?keys&separator=/", `200 ["top/000/","top/001/",`, `"top/199/"]`)
	require.EqualValues(t, 2, requests.Load())
	response, _ := a.do("GET kv/top/?keys&separator=:")
	require.Equal(t, 2000, strings.Count(response, "top/"))
}

// The delay marker of a deleted key must neither keep its folder in the list, nor hide the other keys in it.
func TestLikeConsulFoldersOfDeletedLocks(t *testing.T) {
	a, _ := startTwoAgents(t)
	session := a.createSession(`{"LockDelay": 60, "Behavior": "delete"}`)
	a.wantResponse("PUT kv/empty/a?acquire="+session, "200 true")
	a.wantResponse("PUT kv/used/a?acquire="+session, "200 true")
	a.wantResponse("PUT kv/used/b", "200 true")
	a.wantResponse("GET kv/?keys&separator=/", `200 ["empty/","used/"]`)
	a.wantResponse("GET kv/?keys&separator=l", `200 ["empty/a","used/a","used/b"]`)
	a.wantResponse("PUT session/destroy/"+session, "200 true")
	a.createSession("")
	a.wantResponse("GET kv/?keys&separator=/", `200 ["used/"]`)
	a.wantResponse("GET kv/?keys&separator=s", `200 ["us"]`)
	a.wantResponse("GET kv/empty?keys&separator=/", "404 ")
}

func TestListingChangesItsIndexWithItsNames(t *testing.T) {
	a, _ := startTwoAgents(t)
	const list = "GET kv/?keys&separator=/"
	a.wantResponse("PUT kv/a/2", "200 true")
	index := a.wantResponse(list)
	a.wantResponse("PUT kv/a/1", "200 true")
	a.wantResponse("GET kv/?keys")
	require.Equal(t, index, a.wantResponse(list+"&wait=10ms&index="+index))
	var wg sync.WaitGroup
	wg.Go(func() { a.wantResponse(list+"&index="+index, `200 ["a/","b/"]`) })
	a.wantResponse("PUT kv/b/1", "200 true")
	wg.Wait()
}

func TestBlockingQueriesShareReads(t *testing.T) {
	const queries = 100
	a, requests := startCountingAgent(t)
	a.wantResponse("PUT kv/config/a", "200 true")
	query := "GET kv/config/?recurse&index=" + a.wantResponse("GET kv/config/?recurse")
	var wg sync.WaitGroup
	requests.Store(0)
	for i := range queries {
		wg.Go(func() { a.wantResponse(query, "200 ", "config/b") })
		poll.Until(t, "the query to wait", func() (any, bool) { return nil, a.handler.WaitingQueries() == i+1 })
	}
	require.LessOrEqual(t, requests.Swap(0), int64(2), "reads before and after the beginning of the watch")
	a.wantResponse("PUT kv/config/b", "200 true")
	wg.Wait()
	require.Less(t, requests.Load(), int64(queries/2)) // usually one read, but a late goroutine may miss it
}

func TestTreesOfATransactionShareARead(t *testing.T) {
	a, requests := startCountingAgent(t)
	a.wantResponse(txnRequest("get-tree a", "get-tree b", "delete-tree c", "delete-tree d"), "200 ")
	require.EqualValues(t, 2, requests.Load())
}

func TestSessionsOfANode(t *testing.T) {
	a, _ := startTwoAgents(t)
	mine := a.createSession(`{"Node": "db"}`)
	index := a.wantResponse("GET session/node/db", "200 ", mine)
	other := a.createSession(`{"Node": "db/2", "TTL": "1h"}`)
	require.Equal(t, index, a.wantResponse("GET session/node/db"), "it has read a session of another node")
	a.wantResponse("GET session/node/db/2", other)
	all, _ := a.do("GET session/list")
	require.Equal(t, 2, strings.Count(all, `"ID"`))
	a.wantResponse("PUT session/destroy/"+mine, "200 true")
	a.wantResponse("GET session/node/db", "200 []")
}
