package server_test

import (
	"bytes"
	"context"
	"encoding/base64"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/bootstrap"
	"github.com/epaxos/epaxos/internal/hooks"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

// historyOf returns lines such as "admin put k v>w".
func historyOf(ctx context.Context, t *testing.T, client *clients.Client, span clients.Span) (lines []string) {
	t.Helper()
	value := func(v *clients.HistoryValue) string {
		if v == nil {
			return "-"
		}
		return fmt.Sprintf("%.3s", v.Value)
	}
	for c, err := range client.History(ctx, span, time.Time{}) {
		require.NoError(t, err)
		lines = append(lines, strings.Trim(fmt.Sprintf("%s %v %s %s>%s", c.User, c.Type, c.Key, value(c.Old), value(c.New)), " ->"))
	}
	return lines
}

// Rules H9, H10 and H13.
func TestWatchesAndHistorySurviveCrashesAndLostFiles(t *testing.T) {
	t.Parallel()
	ctx, span := testContext(t), clients.Prefix("a/")
	c := newCluster(t, 3)
	c.Configure = func(config *server.Config) { // so that history has to wait for a save
		hooks.SetNodeConfigAdapter.(func(*server.Config, func(*replica.Config)))(config, func(c *replica.Config) {
			c.WriteBackDelay = 300 * time.Millisecond
		})
	}
	c.StartAll()
	client := c.Dial(ctx)
	must(client.Put(ctx, "small", nil))(t)
	require.Equal(t, []string{"admin put small"}, historyOf(ctx, t, client, clients.SingleKey("small")),
		"violation of watch: an acknowledged write is missing")
	token := must(client.Watch(ctx, span))(t).Token()
	large := bytes.Repeat([]byte("L"), 1<<20)
	must(client.Put(ctx, "a/1", large))(t)
	want := []string{"admin put a/1 ->LLL"}
	require.Equal(t, want, historyOf(ctx, t, client, span), "violation of watch: an acknowledged write is missing")
	must(client.Put(ctx, "a/1", append(large[1:], 'M')))(t)
	must(client.Txn(ctx).Then(clients.OpPut("a/2", []byte("x")), clients.OpPut("b", nil), clients.OpDelete("a/1")).Commit())(t)
	want = append(want, "admin put a/1 LLL>LLL", "admin put a/2 ->x", "admin delete a/1 LLL")
	for i := range 3 {
		c.Crash(i)
	}
	c.StartAll()
	c.awaitConvergence()

	access := must(profile.Load(c.Profile))(t)
	for lost := range 3 { // a new client of the first voter must ask the others, although it is not connected to them yet
		client := must(clients.Dial(ctx, access.Endpoints[:1], clients.WithTLS(access.TLS),
			clients.WithPolicy(clients.Policy{Margin: time.Hour})))(t)
		defer client.Close()
		w := must(client.Watch(ctx, span, clients.FromToken(token)))(t)
		require.True(t, bytes.Equal(large, must(w.Next(ctx))(t).Value), "violation of watch: %d voters lack the change", lost)
		require.EqualValues(t, 'M', must(w.Next(ctx))(t).Value[len(large)-1])
		wantEvents(ctx, t, w, "put a/2=x@1", "delete a/1@3")
		require.Equal(t, want, historyOf(ctx, t, client, span), "violation of watch: history shows too much or too little")

		c.Stop(lost)
		for _, name := range must(filepath.Glob(filepath.Join(c.Config(lost).Dir, "journal", "*")))(t) {
			require.NoError(t, os.WriteFile(name, []byte("damaged"), 0o600))
		}
		c.Start(lost)
		c.awaitConvergence()
	}
	client = c.Dial(ctx)
	wantEvents(ctx, t, must(client.Watch(ctx, span, clients.FromToken(token)))(t), "resync")
	require.Equal(t, []string{"gap"}, historyOf(ctx, t, client, span))
	_, err := client.PlanUndo(ctx, span, clients.Selection{})
	require.ErrorIs(t, err, clients.ErrHistoryGap, "violation of watch: history shows too much or too little")
	poll.Until(t, "the damage is counted", func() (any, bool) { return nil, c.Servers[0].Status().JournalGaps > 0 })
}

// Rule H13. After a power failure, one voter stays down and another has a wrong clock, so there is no agreed time.
func TestHistoryIsWholeAfterAStartWithAWrongClock(t *testing.T) {
	t.Parallel()
	ctx, since := testContext(t), time.Now().Add(-time.Minute)
	c := startCluster(t, 3)
	must(c.Dial(ctx).Put(ctx, "k", nil))(t)
	c.awaitConvergence()
	for i := range 3 {
		c.Stop(i)
	}
	require.NoError(t, os.RemoveAll(filepath.Join(c.Config(1).Dir, "journal"))) // so that the other voter must answer
	c.Start(1)
	c.Configure = func(config *server.Config) {
		hooks.SetNodeConfigAdapter.(func(*server.Config, func(*replica.Config)))(config, func(c *replica.Config) {
			right := c.Expiry.WallClock
			c.Expiry.WallClock = func(at time.Duration) time.Duration { return right(at) - time.Hour }
		})
	}
	c.Start(0)
	client := c.Dial(ctx)
	must(client.Delete(ctx, "k"))(t)
	var types []clients.EventType
	var deletion clients.Change
	for change, err := range client.History(ctx, clients.SingleKey("k"), since) {
		require.NoError(t, err)
		types, deletion = append(types, change.Type), change
	}
	require.Equal(t, []clients.EventType{clients.EventPut, clients.EventDelete}, types, "violation of watch: history shows too much or too little")

	_, err := client.PlanUndo(ctx, clients.SingleKey("k"), clients.Selection{Since: since})
	require.ErrorContains(t, err, "its time may be wrong", "violation of undo: it selects an undated change by its time")
	undo := must(client.PlanUndo(ctx, clients.SingleKey("k"), clients.Selection{Since: since, Request: deletion.Request}))(t)
	require.Equal(t, clients.UndoRestore, undo.Steps()[0].Action)
}

// Rules H13 and H14.
func TestHistoryIsPrivate(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := newCluster(t, 3)
	c.Configure = func(config *server.Config) { config.Journal.Exclude = []string{"shop/cache/"} }
	c.StartAll()
	admin := c.Dial(ctx)
	file, _, err := bootstrap.NewUser(c.Dir, "shop")
	require.NoError(t, err)
	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Write: []string{"shop/"}}))
	shop := must(profile.Dial(ctx, file))(t)
	defer shop.Close()
	token := must(admin.Watch(ctx, clients.SingleKey("shop/1")))(t).Token()
	must(shop.Put(ctx, "shop/1", []byte("hunter2")))(t)
	must(shop.Delete(ctx, "shop/1"))(t)
	must(shop.Put(ctx, "shop/cache/1", nil))(t)
	require.ElementsMatch(t, []string{"shop put shop/1 ->hun", "shop delete shop/1 hun", "excluded shop/cache/"},
		historyOf(ctx, t, shop, clients.Prefix("shop/")))
	require.ErrorIs(t, firstError(shop.History(ctx, clients.Span{}, time.Time{})), clients.ErrForbidden)
	laterPage := base64.RawURLEncoding.EncodeToString(wire.AppendHistoryRequest(nil, &wire.HistoryRequest{
		Through: wire.ReadToken{LineageID: c.Servers[0].Status().Members.LineageID, Epoch: 1, Deps: make(epaxos.Dependencies, 3)},
	}))
	_, err = shop.HistoryPage(ctx, clients.Span{}, time.Time{}, laterPage) // it needs no read, so the replica must refuse it
	require.ErrorIs(t, err, clients.ErrForbidden, "violation of watch: history shows too much or too little")

	require.NoError(t, admin.Admin().SetUser(ctx, clients.User{Name: "shop", Write: []string{"shop/"}, Read: []string{""}}))
	require.ErrorIs(t, shop.Admin().PurgeHistory(ctx), clients.ErrForbidden, "violation of watch: history shows too much or too little")

	require.NoError(t, admin.Admin().PurgeHistory(ctx))
	require.Equal(t, []string{"gap"}, historyOf(ctx, t, admin, clients.Span{}), "violation of watch: history shows too much or too little")
	w := must(admin.Watch(ctx, clients.SingleKey("shop/1"), clients.FromToken(token)))(t)
	require.Equal(t, clients.EventResync, must(w.Next(ctx))(t).Type, "violation of watch: the memory has a purged change")
}

// Rule H13. The first writes after a start must not be dated by each replica when it executes them.
func TestChangeHasOneTimeBetweenItsRequestAndItsResponse(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := servertest.NewRegions(t, 3, 40*time.Millisecond)
	c.StartAll()
	client := c.DialRegions(ctx)[0]
	must(client.Put(ctx, "opens the session", nil))(t)
	for i := range 3 {
		c.Stop(i)
	}
	c.Start(0)
	sent := time.Now()
	put := client.Begin(ctx, clients.OpPut("k", nil))
	c.Start(1)
	must(put.Wait())(t)
	acknowledged := time.Now()
	c.Start(2)

	var times []time.Time
	for _, client := range c.DialRegions(ctx) {
		for change, err := range client.History(ctx, clients.SingleKey("k"), time.Time{}) {
			require.NoError(t, err)
			require.False(t, change.Undated, "violation of watch: a write has not waited for the clocks")
			require.WithinRange(t, change.Time, sent, acknowledged, "violation of watch: a change has the wrong time")
			times = append(times, change.Time)
		}
	}
	require.Equal(t, slices.Repeat(times[:1], 3), times)
}
