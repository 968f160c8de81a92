package server_test

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// formatEvent returns an event as short text, such as "put k=v@2" for version 2 of the key k.
func formatEvent(e clients.Event) string {
	switch e.Type {
	case clients.EventPut, clients.EventState:
		return fmt.Sprintf("%v %s=%s@%d", e.Type, e.Key, e.Value, e.Version)
	case clients.EventDelete:
		return fmt.Sprintf("%v %s@%d", e.Type, e.Key, e.Version)
	case clients.EventAdd:
		return fmt.Sprintf("%v %s%+d", e.Type, e.Key, e.Delta)
	default:
		return e.Type.String()
	}
}

func wantEvents(ctx context.Context, t *testing.T, w *clients.Watch, want ...string) {
	t.Helper()
	for _, one := range want {
		e, err := w.Next(ctx)
		if err != nil {
			t.Fatalf("want %q: %v", one, err)
		}
		if got := formatEvent(e); got != one {
			t.Fatalf("got %q, want %q", got, one)
		}
	}
}

func TestWatch(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, longtest.Pick(1, 3))
	client := c.Dial(ctx)
	must(client.Put(ctx, "a/1", []byte("x")))(t)
	must(client.Put(ctx, "b", []byte("other")))(t)
	w := must(client.Watch(ctx, clients.Prefix("a/"), clients.WithState()))(t)
	wantEvents(ctx, t, w, "state a/1=x@1", "current")
	point := must(client.Watch(ctx, clients.SingleKey("a/2")))(t)
	must(client.Put(ctx, "a/2", []byte("y")))(t)
	must(client.Put(ctx, "b", []byte("unseen")))(t)
	must(client.Delete(ctx, "a/1"))(t)
	wantEvents(ctx, t, w, "put a/2=y@1", "delete a/1@2")
	wantEvents(ctx, t, point, "put a/2=y@1")
	token := w.Token()
	must(client.Txn(ctx).Then(
		clients.OpPut("a/3", []byte("1")), clients.OpPut("a/4", []byte("1")), clients.OpPut("a/3", []byte("2")),
	).Commit())(t)
	must(client.Add(ctx, "a/3", 5))(t)
	wantEvents(ctx, t, w, "put a/3=1@1", "put a/4=1@1", "put a/3=2@2", "add a/3+5")
	other := c.Dial(ctx)
	again := must(other.Watch(ctx, clients.Prefix("a/"), clients.FromToken(token)))(t)
	wantEvents(ctx, t, again, "put a/3=1@1", "put a/4=1@1")
	text := again.Token().String()
	third := must(clients.ParseWatchToken(text))(t)
	last := must(client.Watch(ctx, clients.Prefix("a/"), clients.FromToken(third)))(t)
	wantEvents(ctx, t, last, "put a/3=2@2", "add a/3+5")
}

// TestWatchKeepsACopyCurrent checks that a copy can be kept up to date by following a watch with values. Several
// clients add to the same keys, write and delete them, and a replica crashes.
func TestWatchKeepsACopyCurrent(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	reader := c.Dial(ctx)
	watch := must(reader.Watch(ctx, clients.Prefix("n/"), clients.WithState(), clients.WithValues()))(t)
	writes := longtest.Pick(45, 150)
	var writing sync.WaitGroup
	for i := range 3 {
		writer, random := c.Dial(ctx), rand.New(rand.NewPCG(*seedFlag, uint64(i)))
		writing.Go(func() {
			for n := range writes {
				key, err := fmt.Sprintf("n/%d", random.IntN(3)), error(nil)
				switch random.IntN(8) {
				case 0:
					_, err = writer.Put(ctx, key, []byte("1000"))
				case 1:
					_, err = writer.Delete(ctx, key)
				default:
					_, err = writer.Add(ctx, key, 1)
				}
				if err != nil {
					t.Error(err)
				}
				if i == 0 && n == writes/2 {
					c.Crash(2)
				}
			}
		})
	}
	type value struct {
		text    string
		version uint64
	}
	followed := map[string]value{}
	follow := func() {
		e := must(watch.Next(ctx))(t)
		switch e.Type {
		case clients.EventState, clients.EventPut:
			if e.Version < followed[e.Key].version {
				t.Errorf("violation of order: %s after version %d", formatEvent(e), followed[e.Key].version)
			}
			followed[e.Key] = value{string(e.Value), e.Version}
		case clients.EventDelete:
			delete(followed, e.Key)
		case clients.EventResync:
			clear(followed)
		case clients.EventAdd:
			t.Errorf("%s", formatEvent(e))
		}
	}
	for range writes / 3 {
		follow()
	}
	writing.Wait()
	want := map[string]value{}
	for pair, err := range reader.Scan(ctx, clients.Prefix("n/")) {
		require.NoError(t, err)
		want[pair.Key] = value{string(pair.Value), pair.Version}
	}
	for !maps.Equal(followed, want) { // otherwise the test times out
		follow()
	}
}

// watchChecker follows a watch and checks each event.
type watchChecker struct {
	versions     map[string]uint64
	maybeDeleted map[string]bool // may have been deleted before a resync
	eventCount   int
	resyncCount  int
}

// checkEvent returns an error if the event cannot be the next one.
func (wc *watchChecker) checkEvent(e clients.Event) error {
	wc.eventCount++
	before := wc.versions[e.Key]
	switch e.Type {
	case clients.EventResync:
		wc.resyncCount++
		for key := range wc.versions {
			wc.maybeDeleted[key] = true
		}
	case clients.EventState:
		if e.Version < before {
			return fmt.Errorf("violation of watch: %s goes back from version %d to %d", e.Key, before, e.Version)
		}
		wc.versions[e.Key] = e.Version
		delete(wc.maybeDeleted, e.Key)
	case clients.EventAdd:
		wc.versions[e.Key]++
	case clients.EventPut, clients.EventDelete:
		follows := e.Version == before+1 || wc.maybeDeleted[e.Key] && e.Version > before
		delete(wc.maybeDeleted, e.Key)
		if !follows {
			return fmt.Errorf("violation of watch: %s: version %d after %d", e.Key, e.Version, before)
		}
		wc.versions[e.Key] = e.Version
	default:
	}
	return nil
}

// watch follows a watch until it has seen all changes. From time to time it is stopped, and another client continues
// with its token.
func (wc *watchChecker) watch(ctx context.Context, c *cluster, random *rand.Rand, done func(map[string]uint64) bool) error {
	client := c.Dial(ctx, clients.WithPolicy(clients.Policy{StallAfter: 300 * time.Millisecond}))
	w, err := client.Watch(ctx, clients.Prefix("k"), clients.WithState())
	for err == nil && !done(wc.versions) {
		nextCtx, cancel := context.WithTimeout(ctx, 100*time.Millisecond)
		var e clients.Event
		e, err = w.Next(nextCtx)
		cancel()
		switch {
		case err == nil:
			err = wc.checkEvent(e)
		case ctx.Err() == nil && clients.IsRetryable(err):
			err = nil
		}
		if err == nil && random.IntN(200) == 0 {
			w, err = client.Watch(ctx, clients.Prefix("k"), clients.FromToken(w.Token()))
		}
	}
	return err
}

// TestWatchersMissNothing checks that watches return every change while replicas crash and are restarted.
func TestWatchersMissNothing(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "many watches through restarts")
	ctx := testContext(t)
	c := startCluster(t, 3)
	writing, stop := context.WithTimeout(ctx, 3*time.Second)
	defer stop()
	var writers, watchers sync.WaitGroup
	for i := range 4 {
		client := c.Dial(ctx, clients.WithPolicy(clients.Policy{StallAfter: 300 * time.Millisecond}))
		random := rand.New(rand.NewPCG(*seedFlag, uint64(i)))
		writers.Go(func() {
			for writing.Err() == nil {
				key := fmt.Sprintf("k%d", random.IntN(5))
				switch random.IntN(4) { // the outcome does not matter
				case 0:
					_, _ = client.Delete(writing, key)
				case 1, 2:
					_, _ = client.Add(writing, key, 1)
				default:
					_, _ = client.Put(writing, key, []byte("0"))
				}
			}
		})
	}
	var final atomic.Pointer[map[string]uint64]
	done := func(seen map[string]uint64) bool {
		want := final.Load()
		return want != nil && maps.Equal(seen, *want)
	}
	checkers := make([]*watchChecker, 6)
	for i := range checkers {
		// The keys may have been deleted before the watch begins.
		o := &watchChecker{versions: map[string]uint64{}, maybeDeleted: map[string]bool{"k0": true, "k1": true, "k2": true, "k3": true, "k4": true}}
		checkers[i] = o
		random := rand.New(rand.NewPCG(*seedFlag+1, uint64(i)))
		watchers.Go(func() {
			if err := o.watch(ctx, c, random, done); err != nil {
				t.Errorf("watcher %d: %v, has seen %v", i, err, o.versions)
			}
		})
	}
	random := rand.New(rand.NewPCG(*seedFlag, 7))
	for writing.Err() == nil {
		victim := random.IntN(3)
		c.Crash(victim)
		sleep(writing, time.Duration(100+random.IntN(300))*time.Millisecond)
		c.Start(victim)
		sleep(writing, time.Second)
	}
	writers.Wait()
	c.awaitConvergence()
	client := c.Dial(ctx)
	want := map[string]uint64{}
	for i := range 5 { // a put returns the version, and is the last change
		key := fmt.Sprintf("k%d", i)
		want[key] = must(client.Put(ctx, key, nil))(t).Version
	}
	final.Store(&want)
	watchers.Wait()
	for i, o := range checkers {
		t.Logf("watcher %d: %d events, %d resyncs", i, o.eventCount, o.resyncCount)
	}
}

// TestWatchesLeaveADrainingReplica checks that a replica can be drained without having to wait for open polls.
func TestWatchesLeaveADrainingReplica(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	c := startCluster(t, 3)
	client := c.Dial(ctx)
	w := must(client.Watch(ctx, clients.SingleKey("k")))(t)
	delivered := make(chan string, 1)
	go func() {
		e, err := w.Next(ctx)
		delivered <- fmt.Sprint(formatEvent(e), err)
	}()
	poll.Until(t, "an open watch", func() (int, bool) {
		open := 0
		for _, s := range c.Servers {
			open += s.Status().Watches
		}
		return open, open > 0
	})
	for _, s := range c.Servers[:2] {
		draining, cancel := context.WithTimeout(ctx, 5*time.Second)
		if err := s.Drain(draining); err != nil {
			t.Error(err)
		}
		cancel()
	}
	must(client.Put(ctx, "k", []byte("v")))(t)
	if got := <-delivered; got != "put k=v@1<nil>" {
		t.Errorf("got %s", got)
	}
}

// The span of a single key ends one byte after it.
func TestWatchOfTheLongestKey(t *testing.T) {
	t.Parallel()
	ctx := testContext(t)
	client, key := startCluster(t, 1).Dial(ctx), strings.Repeat("k", wire.KeyBytesMax)
	w := must(client.Watch(ctx, clients.SingleKey(key)))(t)
	must(client.Put(ctx, key, []byte("v")))(t)
	wantEvents(ctx, t, w, "put "+key+"=v@1")
}
