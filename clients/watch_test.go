package clients_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/replica/watch"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// watchCluster is a cluster with one state machine. Each replica has its own recent changes, and usually executes
// commands immediately.
type watchCluster struct {
	*fakeCluster
	machine       *machine
	mu            sync.Mutex
	watchReplicas map[epaxos.ReplicaID]*watchReplica
	changesBySlot [][]execution.Change // the changes of each command, indexed by slot - 1
}

// watchReplica has the recent changes of one replica.
type watchReplica struct {
	cluster       *watchCluster
	watches       *watch.Watches
	openPolls     map[epaxos.ProposalID]func(wire.ClientResponse)
	executedCount int  // number of commands that it has executed
	lagging       bool // whether the replica has stopped executing commands
	lastPollID    epaxos.ProposalID
	pollCount     int
	refuses       bool
}

func newWatchCluster(t *testing.T, rtts ...time.Duration) *watchCluster {
	wc := &watchCluster{fakeCluster: newFakeCluster(t, rtts...), machine: newMachine(), watchReplicas: map[epaxos.ReplicaID]*watchReplica{}}
	wc.machine.state.RecordChanges()
	for id, r := range wc.replicas {
		s := &watchReplica{cluster: wc, openPolls: map[epaxos.ProposalID]func(wire.ClientResponse){}}
		wc.watchReplicas[id] = s
		s.restart(0)
		r.proposer.setHandler(s.propose)
	}
	return wc
}

// restart clears the recent changes, which then begin after the slot behind.
func (wr *watchReplica) restart(behind epaxos.Slot) {
	wr.watches = watch.New(1<<20, 100)
	executed := wire.InstanceSet{Epoch: 1}
	if behind > 0 {
		executed.AddRange(1, 1, behind)
	}
	wr.watches.Restart(executed)
	wr.executedCount = int(behind)
	wr.execute()
}

// execute adds the commands that this replica has not executed yet to its recent changes, unless it is lagging.
func (wr *watchReplica) execute() {
	for ; !wr.lagging && wr.executedCount < len(wr.cluster.changesBySlot); wr.executedCount++ {
		wr.watches.NoteExecuted(1, epaxos.Slot(wr.executedCount)+1, wr.cluster.changesBySlot[wr.executedCount])
	}
}

func (wr *watchReplica) Event(c *execution.Change) (execution.Event, bool, error) {
	return kv.Machine{}.Event(c)
}

func (wr *watchReplica) Scan(from, to string, visit func(key string, value []byte) bool) (string, error) {
	return wr.cluster.machine.state.Scan(state.Scan{Space: epaxos.SpaceState, From: from, To: to}, visit)
}

func (wr *watchReplica) Visibility(string) (*state.Visibility, error) { return nil, nil }

func (wr *watchReplica) Work() uint64 { return wr.cluster.machine.state.Work() }

func (wr *watchReplica) propose(request gateway.Request, done func(wire.ClientResponse)) {
	wc := wr.cluster
	wc.mu.Lock()
	defer wc.mu.Unlock()
	switch {
	case request.Kind != wire.RequestWatch:
		answer := wc.machine.execute(&request)
		for len(wc.changesBySlot) < int(wc.machine.slot) {
			wc.changesBySlot = append(wc.changesBySlot, wc.machine.state.TakeChanges())
			for _, one := range wc.watchReplicas {
				one.execute()
			}
		}
		done(answer)
	case wr.refuses:
		done(wire.ClientResponse{Code: wire.CodeUnavailable, Outcome: wire.OutcomeNotApplied, Retryable: true})
	default:
		wr.poll(request, done)
	}
	for _, one := range wc.watchReplicas {
		one.servePolls()
	}
}

func (wr *watchReplica) poll(request gateway.Request, done func(wire.ClientResponse)) {
	r, err := wire.DecodeWatchRequest(request.Payload)
	poll := watch.Poll{From: string(r.From), End: string(r.End), WithState: r.WithState, BytesMax: 1 << 10}
	if len(r.Token) > 0 && err == nil {
		var token wire.WatchToken
		token, err = wire.DecodeWatchToken(r.Token)
		poll.Token = &token
	} else if after, wrong := wire.DecodeReadToken(request.Token); wrong == nil && len(after.Deps) > 0 {
		poll.CanBegin = func() bool { return int(after.Deps[0]) <= wr.executedCount }
	}
	wr.lastPollID++
	wr.pollCount++
	poll.ID = wr.lastPollID
	if err == nil {
		err = wr.watches.Open(poll)
	}
	if err != nil {
		done(wire.ClientResponse{Code: wire.CodeInvalid, Outcome: wire.OutcomeNotApplied, Detail: err.Error()})
		return
	}
	wr.openPolls[poll.ID] = done
	time.AfterFunc(time.Duration(r.WaitMillis)*time.Millisecond, func() {
		wr.cluster.mu.Lock()
		defer wr.cluster.mu.Unlock()
		wr.finishPoll(poll.ID, wr.watches.Expire(poll.ID))
	})
}

func (wr *watchReplica) servePolls() {
	answers, err := wr.watches.Serve(wr, share.TurnBudget{})
	if err != nil {
		panic(err)
	}
	for _, a := range answers {
		wr.finishPoll(a.ID, a.Result)
	}
}

func (wr *watchReplica) finishPoll(id epaxos.ProposalID, result []byte) {
	done := wr.openPolls[id]
	delete(wr.openPolls, id)
	switch {
	case done == nil:
	case result == nil:
		done(wire.ClientResponse{Code: wire.CodeUnavailable, Outcome: wire.OutcomeNotApplied, Retryable: true})
	default:
		done(wire.ClientResponse{Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: result})
	}
}

// put writes a key as another client.
func (wc *watchCluster) put(key, value string) {
	op := wire.Op{Kind: wire.OpPut, Key: []byte(key), Value: []byte(value)}
	wc.watchReplicas[1].propose(
		gateway.Request{Kind: wire.RequestCommand, Payload: wire.AppendOp(nil, &op)}, func(wire.ClientResponse) {})
}

// restartReplica restarts a replica. Its recent changes and its polls are then lost.
func (wc *watchCluster) restartReplica(id epaxos.ReplicaID) {
	wc.mu.Lock()
	defer wc.mu.Unlock()
	s := wc.watchReplicas[id]
	for id := range s.openPolls {
		s.finishPoll(id, nil)
	}
	s.restart(epaxos.Slot(len(wc.changesBySlot)))
}

func (wc *watchCluster) pollCount() (all int) {
	wc.mu.Lock()
	defer wc.mu.Unlock()
	for _, s := range wc.watchReplicas {
		all += s.pollCount
	}
	return all
}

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

func wantEvents(t *testing.T, w *clients.Watch, want ...string) {
	t.Helper()
	for _, one := range want {
		e, err := w.Next(t.Context())
		if err != nil {
			t.Fatalf("want %q: %v", one, err)
		}
		if got := formatEvent(e); got != one {
			t.Fatalf("got %q, want %q", got, one)
		}
	}
}

// wantNoEvent checks that no event is returned for a while.
func wantNoEvent(t *testing.T, w *clients.Watch, d time.Duration) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), d)
	defer cancel()
	e, err := w.Next(ctx)
	if !errors.Is(err, context.DeadlineExceeded) {
		t.Fatalf("%v, %v: want nothing", e, err)
	}
}

func put(t *testing.T, c *clients.Client, key, value string) {
	t.Helper()
	_, err := c.Put(t.Context(), key, []byte(value))
	require.NoError(t, err)
}

func startWatch(t *testing.T, c *clients.Client, span clients.Span, options ...clients.WatchOption) *clients.Watch {
	t.Helper()
	w, err := c.Watch(t.Context(), span, options...)
	require.NoError(t, err)
	return w
}

func TestWatchReturnsEachChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms, 30*ms)
		c := wc.dial()
		put(t, c, "a", "before")
		all := startWatch(t, c, clients.Span{}, clients.WithState())
		later := startWatch(t, c, clients.SingleKey("a"))
		wantEvents(t, all, "state a=before@1", "current")
		put(t, c, "a", "1")
		put(t, c, "b", "2")
		_, err := c.Delete(t.Context(), "a")
		require.NoError(t, err)
		_, err = c.Add(t.Context(), "n", -7)
		require.NoError(t, err)
		if _, err := c.Delete(t.Context(), "absent"); err != nil { // changes nothing
			t.Fatal(err)
		}
		put(t, c, "z", "")
		wantEvents(t, all, "put a=1@2", "put b=2@1", "delete a@3", "add n-7", "put z=@1")
		wantEvents(t, later, "put a=1@2", "delete a@3")
		wantNoEvent(t, all, time.Minute)
		put(t, c, "a", "again")
		wantEvents(t, all, "put a=again@4")
	})
}

// TestIdleWatch checks that an idle watch sends few requests, does not affect other operations, and does not make its
// replica look stalled.
func TestIdleWatch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms, 11*ms)
		c := wc.dial()
		w := startWatch(t, c, clients.SingleKey("k"))
		before := wc.pollCount()
		wantNoEvent(t, w, 5*time.Minute)
		if polls := wc.pollCount() - before; polls > 40 {
			t.Errorf("%d polls in 5 minutes", polls)
		}
		if got := currentReplica(c); got != 1 {
			t.Errorf("the client has moved to replica %d", got)
		}
		put(t, c, "k", "v")
		wantEvents(t, w, "put k=v@1")
	})
}

func TestWatchFailsOver(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms, 30*ms, 50*ms)
		c := wc.dial()
		w := startWatch(t, c, clients.Prefix("k"))
		put(t, c, "k1", "1")
		wantEvents(t, w, "put k1=1@1")
		waiting := make(chan string, 1)
		go func() {
			e, err := w.Next(t.Context())
			waiting <- fmt.Sprint(formatEvent(e), err)
		}()
		synctest.Wait()
		wc.replicas[1].socket.setPlugged(false)
		wc.put("k2", "2")
		if got := <-waiting; got != "put k2=2@1<nil>" {
			t.Errorf("got %s", got)
		}
		wc.watchReplicas[2].refuses = true
		wc.put("k3", "3")
		wantEvents(t, w, "put k3=3@1")
	})
}

// TestWatchResync checks that a watch tries the other replicas if one of them has forgotten the changes, and only
// returns EventResync if all have forgotten them.
func TestWatchResync(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms, 30*ms)
		c := wc.dial()
		put(t, c, "k1", "1")
		put(t, c, "k2", "1")
		w := startWatch(t, c, clients.Prefix("k"))
		time.Sleep(time.Second) // until both replicas are connected
		put(t, c, "k1", "2")
		wc.restartReplica(1)
		wantEvents(t, w, "put k1=2@2")
		put(t, c, "k1", "3")
		_, err := c.Delete(t.Context(), "k2")
		require.NoError(t, err)
		wc.restartReplica(1)
		wc.restartReplica(2)
		put(t, c, "k3", "1")
		wantEvents(t, w, "resync", "state k1=3@3", "state k3=1@1", "current")
		put(t, c, "k2", "5")
		wantEvents(t, w, "put k2=5@3")
	})
}

// TestWatchTokens checks that a token covers exactly the events that Next has returned, even in the middle of a
// response, a command or the state.
func TestWatchTokens(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms)
		c := wc.dial()
		for i := range 3 {
			put(t, c, fmt.Sprintf("s%d", i), "0")
		}
		w := startWatch(t, c, clients.Span{}, clients.WithState())
		want := []string{"state s0=0@1", "state s1=0@1", "state s2=0@1", "current"}
		wantEvents(t, w, want[:2]...)
		put(t, c, "s0", "1")
		put(t, c, "s2", "2")
		_, err := c.Txn(t.Context()).Then(
			clients.OpPut("t1", nil), clients.OpPut("t2", nil), clients.OpPut("t1", []byte("x")),
		).Commit()
		require.NoError(t, err)
		put(t, c, "u", "1")
		wantEvents(t, w, want[2:]...)
		changes := []string{"put s0=1@2", "put s2=2@2", "put t1=@1", "put t2=@1", "put t1=x@2", "put u=1@1"}
		for i, one := range changes {
			text := w.Token().String()
			token, err := clients.ParseWatchToken(text)
			if err != nil || token.String() != text {
				t.Fatalf("%q is read as %q, %v", text, token, err)
			}
			resumed := startWatch(t, c, clients.Span{}, clients.FromToken(token))
			wantEvents(t, resumed, changes[i:]...)
			wantEvents(t, w, one)
		}
		wantNoEvent(t, w, time.Second)
	})
}

func TestWatchResumesDuringInitialState(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms)
		c := wc.dial()
		for i := range 3 {
			put(t, c, fmt.Sprintf("s%d", i), "0")
		}
		w := startWatch(t, c, clients.Span{}, clients.WithState())
		wantEvents(t, w, "state s0=0@1")
		put(t, c, "s0", "1")
		put(t, c, "s2", "2")
		resumed := startWatch(t, c, clients.Span{}, clients.FromToken(w.Token()))
		wantEvents(t, resumed, "put s0=1@2", "state s1=0@1", "state s2=2@2", "current")
	})
}

func TestCancelledNextLosesNoEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 100*ms)
		c := wc.dial()
		w := startWatch(t, c, clients.SingleKey("k"))
		for i := range 20 {
			waiting := make(chan error, 1)
			ctx, cancel := context.WithCancel(t.Context())
			go func() {
				_, err := w.Next(ctx)
				waiting <- err
			}()
			go cancel() // a response may be in flight
			put(t, c, "k", fmt.Sprint(i))
			if err := <-waiting; err != nil {
				if e, ok := errors.AsType[*clients.Error](err); !ok || !e.Retryable || !errors.Is(err, context.Canceled) {
					t.Fatal(err)
				}
				wantEvents(t, w, fmt.Sprintf("put k=%d@%d", i, i+1))
			}
		}
	})
}

// TestWatchBeginsAfterWhatTheClientHasSeen checks that changes are not returned if the client has already seen them,
// even if its replica has not executed them yet.
func TestWatchBeginsAfterWhatTheClientHasSeen(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms)
		c := wc.dial()
		wc.setLagging(true)
		_, err := c.Put(t.Context(), "k", []byte("known"))
		require.NoError(t, err)
		time.AfterFunc(time.Second, func() { wc.setLagging(false) })
		w := startWatch(t, c, clients.SingleKey("k"))
		time.Sleep(2 * time.Second)
		_, err = c.Put(t.Context(), "k", []byte("new"))
		require.NoError(t, err)
		if e, err := w.Next(t.Context()); err != nil || string(e.Value) != "new" {
			t.Errorf("violation of watch: the first event is %+v, %v", e, err)
		}
	})
}

func (wc *watchCluster) setLagging(late bool) {
	wc.mu.Lock()
	defer wc.mu.Unlock()
	for _, s := range wc.watchReplicas {
		s.lagging = late
		s.execute()
		s.servePolls()
	}
}

func TestWatchErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms)
		c := wc.dial()
		if _, err := c.Watch(t.Context(), clients.Span{From: "b", End: "a"}); !errors.Is(err, clients.ErrInvalid) {
			t.Errorf("no keys: %v", err)
		}
		w := startWatch(t, c, clients.SingleKey("k"))
		if _, err := c.Watch(t.Context(), clients.SingleKey("l"), clients.FromToken(w.Token())); !errors.Is(err, clients.ErrInvalid) {
			t.Errorf("a token of other keys: %v", err)
		}
		for _, text := range []string{"", "?", "AAAA"} {
			if _, err := clients.ParseWatchToken(text); err == nil {
				t.Errorf("%q is a token", text)
			}
		}
		waiting := make(chan error, 1)
		go func() {
			for _, err := range w.Events(t.Context()) {
				waiting <- err
			}
		}()
		synctest.Wait()
		c.Close()
		if err := <-waiting; !errors.Is(err, clients.ErrClosed) {
			t.Errorf("the client was closed: %v", err)
		}
	})
}

// watchInBackground reads events from a watch of its own until ctx ends, and returns them one by one.
func watchInBackground(ctx context.Context, t *testing.T, c *clients.Client, span clients.Span) <-chan string {
	t.Helper()
	w, events := startWatch(t, c, span), make(chan string, 10)
	go func() {
		for e, err := range w.Events(ctx) {
			if err == nil {
				events <- formatEvent(e)
				clear(e.Value) // each watch owns its values
			}
		}
	}()
	synctest.Wait()
	return events
}

func TestWatchesOfTheSameKeysShareTheirPolls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms)
		c := wc.dial()
		ownerCtx, endOwner := context.WithCancel(t.Context())
		owner := watchInBackground(ownerCtx, t, c, clients.Prefix("a"))
		var others []<-chan string
		for range 5 {
			others = append(others, watchInBackground(t.Context(), t, c, clients.Prefix("a")))
		}
		unrelated := watchInBackground(t.Context(), t, c, clients.Prefix("b"))
		change := func(value, want string) (polls int) {
			synctest.Sleep(100 * ms)
			before := wc.pollCount()
			wc.put("a", value)
			for _, events := range others {
				require.Equal(t, want, <-events)
			}
			synctest.Sleep(100 * ms)
			return wc.pollCount() - before
		}
		endOwner() // its poll ends, but the other watches do not
		require.Equal(t, 1, change("x", "put a=x@1"))
		require.Equal(t, 1, change("y", "put a=y@2"))
		require.Empty(t, owner)
		require.Empty(t, unrelated)
	})
}

func TestWatchesOnlyShareValuesIfAsked(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		wc := newWatchCluster(t, 10*ms)
		c := wc.dial()
		firstByte := func(options ...clients.WatchOption) <-chan *byte {
			w, got := startWatch(t, c, clients.Prefix("a"), options...), make(chan *byte, 1)
			go func() {
				e, _ := w.Next(t.Context())
				got <- &e.Value[0]
			}()
			return got
		}
		one, other, own := firstByte(clients.WithSharedValues()), firstByte(clients.WithSharedValues()), firstByte()
		synctest.Sleep(100 * ms)
		wc.put("a", "x")
		shared := <-one
		require.Same(t, shared, <-other)
		require.NotSame(t, shared, <-own)
	})
}
