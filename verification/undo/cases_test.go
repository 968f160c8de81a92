package undo

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// The cases of rule H15 that the random application does not reach.

// actions is the number of changes with each action.
type actions = map[clients.UndoAction]int

func actionsOf(undo *clients.Undo) actions {
	counts := actions{}
	for _, step := range undo.Steps() {
		counts[step.Action]++
	}
	return counts
}

// undoAll applies an undo, and returns what is left.
func undoAll(t *testing.T, c *clients.Client, prefix string, s clients.Selection, options ...clients.UndoOption) *clients.Undo {
	t.Helper()
	undo := must(c.PlanUndo(t.Context(), clients.Prefix(prefix), s, options...))(t)
	t.Cleanup(undo.Close)
	require.NoError(t, undo.Apply(t.Context(), nil))
	return undo
}

func valuesOf(t *testing.T, c *clients.Client, keys ...string) string {
	var values []string
	for _, key := range keys {
		result := must(c.Get(t.Context(), key))(t)
		if !result.Found {
			result.Value = []byte("-")
		}
		values = append(values, string(result.Value))
	}
	return strings.Join(values, " ")
}

func transfer(t *testing.T, c *clients.Client, from, to string, amount int64) {
	must(c.Txn(t.Context()).Then(clients.OpIncrement(from, -amount), clients.OpIncrement(to, amount)).Commit())(t)
}

func startReplica(t *testing.T, adapt func(*replica.Config)) *servertest.Cluster {
	cluster := servertest.NewCluster(t, 1)
	cluster.Configure = func(config *server.Config) {
		config.Journal.Exclude = []string{"cache/"}
		config.RequestKeys = 256
		adaptNode(adapt)(config)
	}
	cluster.StartAll()
	return cluster
}

func TestRequestsThatStay(t *testing.T) {
	t.Parallel()
	ctx, cluster := t.Context(), startReplica(t, func(*replica.Config) {})
	admin := cluster.Dial(ctx)
	ann := dialUser(t, cluster, admin, "ann", "ann/")
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "ann", Write: []string{"ann/"}, Read: []string{"public/"}}))
	stays := func(t *testing.T, undo *clients.Undo, changes int, reason string) {
		t.Helper()
		require.Equal(t, actions{"conflict": changes}, actionsOf(undo), "violation of undo: it takes back a part of a request")
		require.Contains(t, undo.Steps()[0].Reason, reason)
	}

	t.Run("a key has changed again", func(t *testing.T) {
		must(admin.Put(ctx, "ann/1/a", []byte("100")))(t)
		transfer(t, ann, "ann/1/a", "ann/1/b", 30)
		must(admin.Increment(ctx, "ann/1/a", -1))(t)
		undo := undoAll(t, admin, "ann/1/", clients.Selection{User: "ann"})
		stays(t, undo, 2, "admin changed it again at")
		step := undo.Steps()[0]
		require.Equal(t, "100 70", fmt.Sprintf("%s %s", step.Old.Value, step.New.Value))
		require.Equal(t, "69 30", valuesOf(t, admin, "ann/1/a", "ann/1/b"))
	})
	t.Run("the user may not read a key", func(t *testing.T) {
		transfer(t, admin, "other/2", "ann/2/a", 5)
		stays(t, undoAll(t, ann, "ann/2/", clients.Selection{}), 1, "whose history you cannot see")
		require.Equal(t, actions{"done": 2}, actionsOf(undoAll(t, admin, "ann/2/", clients.Selection{})))
		require.Equal(t, "- -", valuesOf(t, admin, "other/2", "ann/2/a"))
	})
	t.Run("the user may not write a key", func(t *testing.T) {
		transfer(t, admin, "public/3", "ann/3/a", 5)
		stays(t, undoAll(t, ann, "ann/3/", clients.Selection{}), 2, `you may not write "public/3"`)
	})
	t.Run("a key has no history", func(t *testing.T) {
		transfer(t, admin, "cache/4", "ann/4/a", 5)
		stays(t, undoAll(t, admin, "ann/4/", clients.Selection{}), 1, "whose history you cannot see")
	})
	t.Run("a key is purged", func(t *testing.T) {
		transfer(t, admin, "other/5", "ann/5/a", 5)
		require.NoError(t, admin.Admin().PurgeKey(ctx, "other/5"))
		stays(t, undoAll(t, admin, "ann/5/", clients.Selection{}), 1, "whose history you cannot see")
	})
	t.Run("its values are too large", func(t *testing.T) {
		for i := range 6 {
			must(admin.Put(ctx, fmt.Sprint("ann/6/", i), make([]byte, 1<<20)))(t)
		}
		must(ann.Txn(ctx).Then(clients.OpDeleteRange(clients.Prefix("ann/6/"))).Commit())(t)
		stays(t, undoAll(t, admin, "ann/6/", clients.Selection{User: "ann"}), 6, "too large")
	})
	t.Run("it has more keys than a request may name", func(t *testing.T) {
		batch := admin.Batch(ctx)
		for i := range 300 {
			batch.Add(clients.OpPut(fmt.Sprint("ann/7/", i), nil))
		}
		must(batch.Do())(t)
		must(ann.Txn(ctx).Then(clients.OpDeleteRange(clients.Prefix("ann/7/"))).Commit())(t)
		stays(t, undoAll(t, admin, "ann/7/", clients.Selection{User: "ann"}), 300, "in one transaction")
	})
}

func TestKeysOfARangeCountOneByOne(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.Start(t)
	large, batch := bytes.Repeat([]byte("L"), 100<<10), client.Batch(ctx)
	for i := range 12_000 { // so that the plan needs its file
		batch.Add(clients.OpPut(fmt.Sprint("k/", i), fmt.Append(nil, i)))
	}
	lease := must(client.GrantLease(ctx, time.Hour))(t)
	must(batch.Add(
		clients.OpPut("k/large", large), clients.OpPut("k/leased", nil, clients.WithLease(lease.ID())),
		clients.OpPut("k/lock", nil, clients.AsLock(clients.WithTTL(time.Hour))),
	).Do())(t)
	expires := must(client.Get(ctx, "k/lock"))(t).Expires
	var requests []clients.RequestID
	for span, more := clients.Prefix("k/"), true; more; {
		pending := client.Begin(ctx, clients.OpDeleteRange(span))
		page := must(pending.Wait())(t).Page
		span.From, more = page.Next, page.More()
		requests = append(requests, pending.RequestID())
	}
	must(client.Put(ctx, "k/1", []byte("new")))(t)
	must(client.Put(ctx, "k/2", []byte("2")))(t) // a repair by hand
	must(client.Put(ctx, "k/token", nil))(t)
	must(client.Delete(ctx, "k/token"))(t)

	undo := undoAll(t, client, "k/", clients.Selection{Sender: clients.SenderOf(requests...)})
	require.Equal(t, actions{"done": 12_001, "conflict": 1, "skip": 1}, actionsOf(undo), "violation of undo: it does something else")
	require.Equal(t, "new 11999 - - "+string(large), valuesOf(t, client, "k/1", "k/11999", "k/token", "k/leased", "k/large"))
	require.Equal(t, expires, must(client.Get(ctx, "k/lock"))(t).Expires)

	released := time.Now()
	must(client.Delete(ctx, "k/lock"))(t)
	require.Equal(t, actions{"skip": 1}, actionsOf(undoAll(t, client, "k/", clients.Selection{Since: released})), "it is still a lock")
}

func TestWrongTTLIsUndoneAfterItsEnd(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.Start(t)
	must(client.Put(ctx, "mode", []byte("fast")))(t)
	must(client.Add(ctx, "sum", 5))(t)
	since := time.Now()
	must(client.Expire(ctx, "mode", time.Millisecond))(t)
	must(client.AddWithTTL(ctx, "sum", 1, time.Millisecond))(t)
	poll.Until(t, "the keys have expired", func() (any, bool) { return nil, valuesOf(t, client, "mode", "sum") == "- -" })
	require.Equal(t, actions{"done": 2}, actionsOf(undoAll(t, client, "", clients.Selection{Since: since})))
	require.Equal(t, "fast 5", valuesOf(t, client, "mode", "sum"), "violation of undo: an expiry blocks it")
	require.Zero(t, must(client.Get(ctx, "sum"))(t).Expires)
}

func TestTwoUndosSubtractOnce(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.Start(t)
	must(client.Add(ctx, "sum", 100))(t)
	selection := clients.Selection{Since: time.Now()}
	must(client.Add(ctx, "sum", 7))(t)
	selection.Until = time.Now()
	must(client.Add(ctx, "sum", 20))(t)
	late := must(client.PlanUndo(ctx, clients.Span{}, selection))(t)
	undoAll(t, client, "", selection)
	require.NoError(t, late.Apply(ctx, nil))
	require.Equal(t, "120", valuesOf(t, client, "sum"), "violation of undo: an add is taken back twice")
}

// Rule X8. All missing keys have another version than their history shows.
func TestUndoAfterTheFloorHasRisen(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.Start(t)
	batch := client.Batch(ctx)
	for i := range 5000 {
		batch.Add(clients.OpPut(fmt.Sprint("k/", i), nil))
	}
	must(batch.Do())(t)
	for span, more := clients.Prefix("k/"), true; more; {
		page := must(client.DeleteRange(ctx, span))(t)
		span.From, more = page.Next, page.More()
	}
	undo := must(client.PlanUndo(ctx, clients.Prefix("k/"), clients.Selection{OnlyDeletes: true}))(t)
	for range 5 {
		must(client.Txn(ctx).Then(clients.OpPut("other", nil), clients.OpDelete("other")).Commit())(t)
	}
	require.NoError(t, client.Admin().PurgeKey(ctx, "other"))
	must(client.Txn(ctx).Then(clients.OpPut("k/2", nil), clients.OpDelete("k/2")).Commit())(t)
	require.NoError(t, undo.Apply(ctx, nil))
	require.Equal(t, actions{"done": 4999, "conflict": 1}, actionsOf(undo), "violation of undo: it does something else")
	require.Equal(t, "- ", valuesOf(t, client, "k/2", "k/4999"), "violation of undo: it overwrites a later change")
}

// The counter changes before each transaction of the undo. That must not keep other requests back.
func TestKeyThatKeepsChangingIsAConflict(t *testing.T) {
	t.Parallel()
	ctx, cluster := t.Context(), startReplica(t, func(*replica.Config) {})
	writer := cluster.Dial(ctx)
	must(writer.Add(ctx, "busy", 1))(t)
	selection := clients.Selection{Since: time.Now()}
	for i := range 5 {
		must(writer.Put(ctx, fmt.Sprint("calm/", i), nil))(t)
		must(writer.Add(ctx, "busy", 1000))(t)
	}
	undoer := cluster.Dial(ctx, clients.WithObserver(func(ctx context.Context, kind clients.Kind) func(clients.Report) {
		if kind == clients.KindCommand {
			_, _ = writer.Add(ctx, "busy", 0)
		}
		return func(clients.Report) {}
	}))
	undo := undoAll(t, undoer, "", selection)
	require.Equal(t, actions{"done": 5, "conflict": 5}, actionsOf(undo))
	require.Contains(t, undo.Steps()[0].Reason, "keep changing")
	require.Equal(t, "5001 -", valuesOf(t, writer, "busy", "calm/0"))
}

func TestUndoWhileTransfersContinueInThreeRegions(t *testing.T) {
	t.Parallel()
	ctx, cluster := t.Context(), servertest.NewRegions(t, 3, 10*time.Millisecond)
	cluster.StartAll()
	regions := cluster.DialRegions(ctx)
	const count = 120
	account := func(i int) string { return fmt.Sprint("account/", i%count) }
	ann := dialUser(t, cluster, regions[0], "ann", "account/")
	for i := 0; i < count; i += 2 {
		transfer(t, ann, account(i), account(i+1), 1000)
	}
	undo := must(regions[1].PlanUndo(ctx, clients.Prefix("account/"), clients.Selection{User: "ann"}))(t)
	var writers sync.WaitGroup
	for region, c := range regions {
		writers.Go(func() {
			for i := range 10 {
				transfer(t, c, account(4*(10*region+i)), "fees", 1)
			}
		})
	}
	require.NoError(t, undo.Apply(ctx, nil))
	writers.Wait()

	total := must(must(ann.Get(ctx, account(0)))(t).Int())(t)
	for i := 1; i < count; i++ {
		total += must(must(ann.Get(ctx, account(i)))(t).Int())(t)
	}
	require.EqualValues(t, -30, total, "violation of undo: the total has changed")
	require.GreaterOrEqual(t, actionsOf(undo)[clients.UndoDone], count/2)
}

func TestPurgeLeavesTheUndoOfOtherKeys(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.Start(t)
	must(client.Put(ctx, "shop/price", []byte("3")))(t)
	must(client.Put(ctx, "shop/customer/42", []byte("ann")))(t)
	must(client.DeleteRange(ctx, clients.Prefix("shop/")))(t)
	require.NoError(t, client.Admin().PurgePrefix(ctx, "shop/customer/"))
	undo := undoAll(t, client, "shop/", clients.Selection{OnlyDeletes: true})
	require.Equal(t, actions{"done": 1, "conflict": 1}, actionsOf(undo))
	require.Contains(t, undo.Steps()[0].Reason, "purged")
	require.Equal(t, "3 -", valuesOf(t, client, "shop/price", "shop/customer/42"))
}

// The first page has a change of the key, and a purge then hides the one that follows it.
func TestPurgeBetweenTwoPagesHidesNoConflict(t *testing.T) {
	t.Parallel()
	ctx, cluster := t.Context(), startReplica(t, func(*replica.Config) {})
	admin := cluster.Dial(ctx)
	must(admin.Put(ctx, "k/a", []byte("wrong")))(t)
	selection := clients.Selection{Until: time.Now()}
	for i := range 6 {
		must(admin.Put(ctx, fmt.Sprint("k/large/", i), make([]byte, 1<<20)))(t)
	}
	must(admin.Put(ctx, "k/a", []byte("later")))(t)
	var purge sync.Once
	undoer := cluster.Dial(ctx, clients.WithObserver(func(context.Context, clients.Kind) func(clients.Report) {
		return func(r clients.Report) {
			if r.Operation == "history" {
				purge.Do(func() { require.NoError(t, admin.Admin().PurgeKey(ctx, "k/a")) })
			}
		}
	}))
	undo := must(undoer.PlanUndo(ctx, clients.Prefix("k/"), selection))(t)
	defer undo.Close()
	require.ErrorIs(t, undo.Apply(ctx, nil), clients.ErrHistoryGap, "violation of undo: it overlooks a hidden change")
	require.Equal(t, "later", valuesOf(t, admin, "k/a"))
}

// Consul's semaphore lists its holders in a key that has no lease.
func TestConsulSemaphoreKeepsItsHolders(t *testing.T) {
	t.Parallel()
	const key, semaphoreFlags = "slots/.lock", "16210313421097356768"
	c := startCluster(t)
	c.putAtConsul(t, "kv/"+key+"?cas=0&flags="+semaphoreFlags, `{"Limit":1,"Holders":{"first":true}}`)
	version := must(c.admin().Get(t.Context(), key))(t).Version
	c.putAtConsul(t, "txn", fmt.Sprintf(`[{"KV": {"Verb": "cas", "Key": %q, "Index": %d, "Flags": %s, "Value": "e30="}}]`,
		key, version, semaphoreFlags))
	c.putAtConsul(t, "kv/slots/setting?cas=0&flags=7", "wrong")

	undo := undoAll(t, c.admin().Client, "slots/", clients.Selection{})
	require.Equal(t, actions{"skip": 2, "done": 1}, actionsOf(undo), "violation of undo: it changes the holders of a lock")
}

func TestCounterIsUndoneAgainAfterItsUndoWasTakenBack(t *testing.T) {
	t.Parallel()
	ctx, client := t.Context(), servertest.Start(t)
	must(client.AddWithTTL(ctx, "rate", 8, time.Hour))(t)
	must(client.Add(ctx, "rate", 1))(t)
	adds := clients.Selection{Command: "add"}
	undoAll(t, client, "", adds)
	undoAll(t, client, "", clients.Selection{Command: "undo"})
	require.Equal(t, "9", valuesOf(t, client, "rate"))
	require.Equal(t, actions{"done": 2}, actionsOf(undoAll(t, client, "", adds)), "violation of undo: a false conflict")
	require.Equal(t, "-", valuesOf(t, client, "rate"))
}
