package recipes_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

var patient = clients.WithTimeout(time.Minute)

func commit(t *testing.T, client *clients.Client, ops ...clients.Op) {
	t.Helper()
	_, err := client.Txn(t.Context()).Then(ops...).Commit()
	require.NoError(t, err)
}

func startMirror(t *testing.T, client *clients.Client) *recipes.Mirror {
	m, err := recipes.NewMirror(t.Context(), client, clients.Prefix("m/"))
	require.NoError(t, err)
	t.Cleanup(m.Close)
	return m
}

// awaitEqual waits until a mirror has the state that a client reads.
func awaitEqual(t *testing.T, m *recipes.Mirror, client *clients.Client) {
	t.Helper()
	want := map[string][]byte{}
	for pair, err := range client.Scan(t.Context(), clients.Prefix("m/")) {
		require.NoError(t, err)
		want[pair.Key] = pair.Value
	}
	for changed := m.Changed(); !maps.EqualFunc(m.All(), want, bytes.Equal); changed = m.Changed() {
		select {
		case <-changed:
		case <-time.After(2 * time.Minute):
			t.Fatalf("the mirror has %.20q, want %.20q: %v", m.All(), want, m.Err())
		}
	}
}

// beforePoll calls a function on the goroutine of a watch, between two of its responses.
func beforePoll(do func()) clients.Option {
	return clients.WithObserver(func(_ context.Context, kind clients.Kind) func(clients.Report) {
		if kind == clients.KindWatch {
			do()
		}
		return nil
	})
}

func TestMirrorFollowsEveryKindOfChange(t *testing.T) {
	t.Parallel()
	client := servertest.Start(t, patient)
	commit(t, client, clients.OpPut("m/old", nil), clients.OpPut("m/n", []byte("+007")), clients.OpPut("other", nil))
	m := startMirror(t, client)
	require.Len(t, m.All(), 2)
	for _, op := range []clients.Op{
		clients.OpPut("m/text", []byte("a")), clients.OpAppend("m/text", []byte("b")),
		clients.OpAdd("m/n", -9), clients.OpIncrement("m/n", math.MinInt64+2), clients.OpAdd("m/n", -1), // it wraps around
		clients.OpAdd("m/new", 2),
		clients.OpIncrement("m/new", 1), clients.OpDelete("m/old"), clients.OpDeleteRange(clients.Prefix("m/n")),
	} {
		commit(t, client, op)
		awaitEqual(t, m, client)
	}
	require.NoError(t, m.Err())
	m.Close()
	require.ErrorIs(t, m.Err(), recipes.ErrClosed)
	text, _ := m.Get("m/text")
	require.Equal(t, "ab", string(text))

	m = startMirror(t, client)
	changed := m.Changed()
	client.Close()
	<-changed
	require.ErrorIs(t, m.Err(), clients.ErrClosed)
}

// The changes of the transaction need several responses.
func TestMirrorShowsWholeTransactions(t *testing.T) {
	t.Parallel()
	var mirror atomic.Pointer[recipes.Mirror]
	client := servertest.Start(t, patient, beforePoll(func() {
		if m := mirror.Load(); m != nil && len(m.All())%3 != 0 {
			t.Errorf("the mirror has %d of 3 keys", len(m.All()))
		}
	}))
	mirror.Store(startMirror(t, client))
	value := make([]byte, 900<<10)
	commit(t, client, clients.OpPut("m/a", value), clients.OpPut("m/b", value), clients.OpPut("m/c", value))
	awaitEqual(t, mirror.Load(), client)
}

func TestMirrorThatFallsBehindReadsTheStateAgain(t *testing.T) {
	t.Parallel()
	cluster := servertest.NewCluster(t, 1)
	cluster.Configure = func(config *server.Config) { config.RecentBytes = 64 << 10 }
	cluster.StartAll()
	var paused sync.Mutex
	var mirror atomic.Pointer[recipes.Mirror]
	client := cluster.Dial(t.Context(), patient, beforePoll(func() {
		paused.Lock()
		defer paused.Unlock()
		if m := mirror.Load(); m != nil {
			if _, found := m.Get("m/stays"); !found {
				t.Error("the mirror has dropped its state before it had the new one")
			}
		}
	}))
	commit(t, client, clients.OpPut("m/stays", nil), clients.OpPut("m/goes", nil))
	mirror.Store(startMirror(t, client))
	func() {
		paused.Lock()
		defer paused.Unlock()
		commit(t, client, clients.OpPut("m/first", nil)) // ends the poll that may be open
		commit(t, client, clients.OpDelete("m/goes"))
		for i := range 20 {
			commit(t, client, clients.OpPut(fmt.Sprint("m/", i), make([]byte, 16<<10)))
		}
	}()
	awaitEqual(t, mirror.Load(), client)
}

func TestMirrorAndLeaderOutlastACutOff(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	cluster := servertest.NewRegions(t, 3, 2*time.Millisecond)
	cluster.StartAll()
	var leaseRefused atomic.Bool
	regions := cluster.DialRegions(t.Context(), patient, clients.WithObserver(func(context.Context, clients.Kind) func(clients.Report) {
		return func(r clients.Report) {
			if r.Kind == clients.KindSession && errors.Is(r.Err, clients.ErrIsolated) {
				leaseRefused.Store(true)
			}
		}
	}))
	m := startMirror(t, regions[2])
	cluster.CutOff(2)
	commit(t, regions[0], clients.OpPut("m/a", nil))
	poll.Until(t, "the mirror to notice", func() (any, bool) { return m.Err(), errors.Is(m.Err(), clients.ErrIsolated) })
	poll.Until(t, "the replica to refuse requests", func() (any, bool) {
		_, err := regions[2].Get(contextWithTimeout(t, time.Second), "m/a")
		return err, errors.Is(err, clients.ErrIsolated)
	})
	led := make(chan error, 1)
	go func() {
		led <- recipes.Lead(t.Context(), regions[2], recipes.Candidate{Election: "e"},
			func(context.Context, *recipes.Leadership) error { return nil })
	}()
	poll.Until(t, "the refusal of a lease", func() (any, bool) { return nil, leaseRefused.Load() })

	cluster.Reconnect(2)
	require.NoError(t, <-led)
	awaitEqual(t, m, regions[0])
	poll.Until(t, "the error to end", func() (any, bool) { return m.Err(), m.Err() == nil })
}
