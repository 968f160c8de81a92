package watch

import (
	"bytes"
	"cmp"
	"flag"
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage/memstore"
	"github.com/epaxos/epaxos/verification/longtest"
)

// In this test, several replicas execute the same instances: interfering ones in the same order, and the rest in any
// order. The replicas are restarted, install states and change epochs. Clients poll one replica after the other and
// check the changes that they receive.

// instance is a committed instance.
type instance struct {
	id        epaxos.InstanceID
	command   *epaxos.Command // nil for a no-op
	endsEpoch bool            // whether it ends its epoch
	aborted   bool            // ordered after the end of its epoch, so it is never executed
}

// expectedChange is a change of a key, in execution order.
type expectedChange struct {
	id    epaxos.InstanceID
	index uint32
	event execution.Event
}

// model is the state of a test run.
type model struct {
	*rand.Rand
	t              *testing.T
	seed           uint64
	keys           []string
	instances      []instance // in a valid execution order
	lastSlots      [modelReplicas]epaxos.Slot
	epoch          epaxos.Epoch
	expected       map[string][]expectedChange
	referenceState *state.State
	replicas       []*modelReplica
	watchers       []*watcher
	trace          []string
	lastProposal   epaxos.ProposalID
	stats          modelStats
}

type modelStats struct{ events, resyncs, partialResponses, stateEvents, stalls, polls, timeouts int }

const modelReplicas = 3

// modelReplica executes the instances in its own order.
type modelReplica struct {
	model      *model
	index      int
	state      *state.State
	watches    *Watches
	executed   []int // indexes in model.instances, in the order of this replica
	savedCount int   // how many of them are saved
	isExecuted map[int]bool
	epoch      epaxos.Epoch
	polls      map[epaxos.ProposalID]*watcher
}

func (r *modelReplica) Event(c *execution.Change) (execution.Event, bool, error) {
	return kv.Machine{}.Event(c)
}

func (r *modelReplica) Visibility(string) (*state.Visibility, error) { return nil, nil }

func (r *modelReplica) Work() uint64 { return r.state.Work() }

// Scan sometimes stops at a key, whether it exists or not.
func (r *modelReplica) Scan(from, to string, visit func(key string, value []byte) bool) (rest string, err error) {
	if key := r.model.keys[r.model.IntN(len(r.model.keys))]; from < key && (to == "" || key < to) {
		rest, to = key, key
	}
	_, err = r.state.Scan(state.Scan{Space: epaxos.SpaceState, From: from, To: to}, func(key string, value []byte) bool {
		if !visit(key, value) {
			rest = ""
			return false
		}
		return true
	})
	return rest, err
}

func newModel(t *testing.T, seed uint64) *model {
	w := &model{
		Rand: rand.New(rand.NewPCG(seed, 1)), t: t, seed: seed, epoch: 1, expected: map[string][]expectedChange{},
		referenceState: newState(),
	}
	for i := range 2 + w.IntN(5) {
		w.keys = append(w.keys, fmt.Sprintf("k%d", i))
	}
	bytesMax := []int{1, 600, 1500, 3000, 6000, 1 << 20}[w.IntN(6)]
	tokens := []int{31, 50, TokenBytesMax}[w.IntN(3)] // the smallest has no room for a gap
	for i := range modelReplicas {
		r := &modelReplica{
			model: w, index: i, epoch: 1, isExecuted: map[int]bool{}, state: newState(), polls: map[epaxos.ProposalID]*watcher{},
		}
		r.watches = New(bytesMax, 1000)
		r.watches.recent.tokenBytesMax = tokens
		r.watches.Restart(wire.InstanceSet{Epoch: 1})
		w.replicas = append(w.replicas, r)
	}
	for i := range 4 {
		w.watchers = append(w.watchers, newWatcher(w, i))
	}
	return w
}

func newState() *state.State {
	s := state.New(memstore.New(memstore.Options{}))
	s.RecordChanges()
	return s
}

func (w *model) tracef(format string, args ...any) {
	w.trace = append(w.trace, fmt.Sprintf(format, args...))
}

func (w *model) fail(format string, args ...any) {
	w.t.Helper()
	tail := w.trace[max(0, len(w.trace)-60):]
	w.t.Fatalf("seed %d: violation of watch: %s\n%s", w.seed, fmt.Sprintf(format, args...), strings.Join(tail, "\n"))
}

// randomOp returns a random write.
func (w *model) randomOp() wire.Op {
	key := []byte(w.keys[w.IntN(len(w.keys))])
	switch w.IntN(8) {
	case 0, 1:
		return wire.Op{Kind: wire.OpDelete, Key: key}
	case 2, 3, 4:
		return wire.Op{Kind: wire.OpAdd, Key: key, Delta: int64(w.IntN(9)) - 4}
	case 5:
		return wire.Op{Kind: wire.OpPut, Key: key, Value: bytes.Repeat([]byte("no number"), 1+w.IntN(2)*w.IntN(100))}
	default:
		return wire.Op{Kind: wire.OpPut, Key: key, Value: strconv.AppendInt(nil, w.Int64N(100), 10)}
	}
}

// commitRandom appends a random committed instance to the model.
func (w *model) commitRandom() {
	column := w.IntN(modelReplicas)
	w.lastSlots[column]++
	item := instance{id: epaxos.InstanceID{Epoch: w.epoch, Replica: epaxos.ReplicaID(column + 1), Slot: w.lastSlots[column]}}
	switch kind := w.IntN(40); {
	case kind == 0:
		item.endsEpoch = true
		item.command = &epaxos.Command{Footprint: epaxos.Footprint{{Mode: epaxos.Everything, Space: epaxos.SpaceEpoch}}}
	case kind < 4:
	default:
		op := w.randomOp()
		if w.IntN(3) == 0 {
			op = wire.Op{Kind: wire.OpTxn, Then: []wire.Op{op}}
			for range 1 + w.IntN(4) {
				op.Then = append(op.Then, w.randomOp())
			}
		}
		payload, err := wire.AppendOp(nil, &op), error(nil)
		item.command = &epaxos.Command{Requests: []epaxos.Request{{Payload: payload}}}
		item.command.Footprint, err = (kv.Machine{}).Footprint(payload)
		require.NoError(w.t, err)
	}
	w.instances = append(w.instances, item)
	if item.endsEpoch {
		for range w.IntN(4) { // instances after the end are aborted
			column := w.IntN(modelReplicas)
			w.lastSlots[column]++
			id := epaxos.InstanceID{Epoch: w.epoch, Replica: epaxos.ReplicaID(column + 1), Slot: w.lastSlots[column]}
			w.instances = append(w.instances, instance{id: id, aborted: true})
		}
		w.epoch, w.lastSlots = w.epoch+1, [modelReplicas]epaxos.Slot{}
		return
	}
	for i, c := range w.execute(w.referenceState, &item) {
		e, ok, err := (kv.Machine{}).Event(&c)
		if err != nil || !ok {
			w.t.Fatal(err, ok)
		}
		w.expected[c.Key] = append(w.expected[c.Key], expectedChange{item.id, uint32(i), e})
	}
}

func (w *model) execute(s *state.State, item *instance) []execution.Change {
	if item.command == nil || item.endsEpoch {
		return nil
	}
	_, err := s.Execute(state.NewMachine(kv.Machine{}), &graph.Vertex{ID: item.id, Command: item.command})
	require.NoError(w.t, err)
	return s.TakeChanges()
}

// canExecute reports whether everything that must come before an instance has been executed by a replica.
func (r *modelReplica) canExecute(at int) bool {
	item := &r.model.instances[at]
	if r.isExecuted[at] || item.aborted || item.id.Epoch != r.epoch {
		return false
	}
	if item.command == nil {
		return true
	}
	for i := range at {
		other := &r.model.instances[i]
		if other.id.Epoch != r.epoch || r.isExecuted[i] || other.aborted {
			continue
		}
		if item.endsEpoch || other.command != nil && other.command.Footprint.Interferes(item.command.Footprint) {
			return false
		}
	}
	return true
}

// executeRandom executes a random instance for which canExecute is true. It returns false if there is none.
func (r *modelReplica) executeRandom() bool {
	var ready []int
	for at := range r.model.instances {
		if r.canExecute(at) {
			ready = append(ready, at)
		}
	}
	if len(ready) == 0 {
		return false
	}
	r.execute(ready[r.model.IntN(len(ready))])
	return true
}

func (r *modelReplica) execute(at int) {
	item := &r.model.instances[at]
	r.watches.NoteExecuted(item.id.Replica, item.id.Slot, r.model.execute(r.state, item))
	checkSizes(r.model.t, &r.watches.recent)
	r.isExecuted[at] = true
	r.executed = append(r.executed, at)
	r.model.tracef("replica %d executes %v", r.index, item.id)
	if item.endsEpoch {
		r.epoch++
		r.watches.BeginEpoch(r.epoch)
		r.savedCount = len(r.executed) // the end of an epoch is always saved
	}
}

// executedSet returns the executed instances of the current epoch.
func (r *modelReplica) executedSet() wire.InstanceSet {
	s := wire.InstanceSet{Epoch: r.epoch}
	for at := range r.isExecuted {
		if id := r.model.instances[at].id; id.Epoch == r.epoch {
			s.Add(id.Replica, id.Slot)
		}
	}
	return s
}

// restart restarts a replica. The polls and all unsaved changes are lost.
func (r *modelReplica) restart() {
	kept := r.executed[:r.savedCount:r.savedCount]
	r.state, r.executed, r.isExecuted = newState(), nil, map[int]bool{}
	for _, at := range kept {
		r.model.execute(r.state, &r.model.instances[at])
		r.executed, r.isExecuted[at] = append(r.executed, at), true
	}
	r.model.tracef("replica %d restarts with %d", r.index, len(kept))
	r.restartRecent()
}

// restartRecent clears the recent changes. The open polls are aborted.
func (r *modelReplica) restartRecent() {
	for _, id := range r.watches.Restart(r.executedSet()) {
		r.polls[id].handleResponse(nil)
		delete(r.polls, id)
	}
	if len(r.polls) > 0 {
		r.model.fail("%d polls are forgotten", len(r.polls))
	}
}

// install installs the state of another replica at the beginning of its epoch.
func (r *modelReplica) install(from *modelReplica) {
	if from.epoch <= r.epoch {
		return
	}
	r.epoch = from.epoch
	r.state, r.executed, r.isExecuted = newState(), nil, map[int]bool{}
	for at := range r.model.instances {
		if item := &r.model.instances[at]; item.id.Epoch < r.epoch && !item.aborted {
			r.model.execute(r.state, item)
			r.executed, r.isExecuted[at] = append(r.executed, at), true
		}
	}
	r.savedCount = len(r.executed)
	r.model.tracef("replica %d takes over the state of epoch %d", r.index, r.epoch)
	r.restartRecent()
}

func (r *modelReplica) serve() {
	responses, err := r.watches.Serve(r, share.TurnBudget{})
	require.NoError(r.model.t, err)
	for _, a := range responses {
		result, err := wire.DecodeWatchResult(a.Result)
		require.NoError(r.model.t, err)
		client := r.polls[a.ID]
		delete(r.polls, a.ID)
		client.handleResponse(&result)
	}
}

// watcher is a client that watches a range. It keeps track of the changes that it must receive.
type watcher struct {
	model         *model
	index         int
	from, end     string
	withState     bool
	begun         bool
	token         wire.WatchToken
	polledReplica *modelReplica
	poll          epaxos.ProposalID
	delivered     map[string]map[changeID]bool
	view          map[string]versionedValue
	synced        bool // whether the client knows the values of the whole range
}

// changeID identifies a change.
type changeID struct {
	id    epaxos.InstanceID
	index uint32
}

type versionedValue struct {
	value   string
	version uint64
}

func newWatcher(w *model, index int) *watcher {
	client := &watcher{model: w, index: index, withState: w.IntN(2) == 0}
	switch w.IntN(3) {
	case 0:
		client.from = w.keys[w.IntN(len(w.keys))]
		client.end = client.from + "\x00"
	case 1:
		client.from, client.end = w.keys[0], w.keys[len(w.keys)/2]+"\x00"
	default:
	}
	return client
}

func (c *watcher) watches(key string) bool { return inRange(key, c.from, c.end) }

// openPoll opens a poll at a replica.
func (c *watcher) openPoll(r *modelReplica) {
	c.model.lastProposal++
	p := Poll{
		ID: c.model.lastProposal, From: c.from, End: c.end, WithState: c.withState, BytesMax: []int{1, 60, 0}[c.model.IntN(3)],
	}
	if c.begun {
		token, err := wire.DecodeWatchToken(wire.AppendWatchToken(nil, &c.token))
		require.NoError(c.model.t, err)
		p.Token = &token
	}
	require.NoError(c.model.t, r.watches.Open(p))
	c.polledReplica, c.poll = r, p.ID
	r.polls[p.ID] = c
	c.model.stats.polls++
	c.model.tracef("watcher %d asks replica %d with %+v", c.index, r.index, p.Token)
}

// expirePoll ends the poll, and processes the result.
func (c *watcher) expirePoll() {
	r := c.polledReplica
	delete(r.polls, c.poll)
	result := r.watches.Expire(c.poll)
	if result == nil {
		c.model.stats.stalls++
		c.handleResponse(nil)
		return
	}
	c.model.stats.timeouts++
	decoded, err := wire.DecodeWatchResult(result)
	if err != nil || len(decoded.Events) > 0 {
		c.model.fail("an idle answer %+v, %v", decoded, err)
	}
	c.handleResponse(&decoded)
}

// handleResponse processes a response. The last part of it may be lost.
func (c *watcher) handleResponse(result *wire.WatchResult) {
	c.polledReplica = nil
	c.model.tracef("watcher %d receives %+v", c.index, result)
	if result == nil || c.model.IntN(5) == 0 {
		return // the response is lost
	}
	after, err := wire.DecodeWatchToken(result.Token)
	require.NoError(c.model.t, err)
	if !c.begun {
		c.begin(&after, len(result.Events) == 0 && !result.StateComplete)
	}
	take, cursor := len(result.Events), c.token.Cursor
	if take > 0 && c.model.IntN(3) == 0 {
		take = c.model.IntN(take)
	}
	for i := range take {
		e := &result.Events[i]
		c.model.stats.events++
		if e.Kind == wire.WatchState {
			next := append(bytes.Clone(e.Key), 0)
			c.handleCurrentValues(cursor, next, &after, e)
			cursor = next
		} else {
			c.handleChange(e)
		}
		c.token.Advance(e, result.Events[i+1:], &after)
	}
	if take < len(result.Events) {
		c.checkToken()
		return
	}
	c.token = after
	switch {
	case result.Resync:
		c.model.stats.resyncs++
		c.synced = false
	case result.StateComplete:
		c.handleCurrentValues(cursor, nil, &after, nil)
		c.synced = true
		c.checkView()
	case cursor != nil && after.Cursor != nil && !bytes.Equal(cursor, after.Cursor):
		c.handleCurrentValues(cursor, after.Cursor, &after, nil)
	}
	if after.Partial != nil {
		c.model.stats.partialResponses++
	}
	c.checkToken()
}

// checkToken checks that the token covers exactly the changes that have been received.
func (c *watcher) checkToken() {
	for _, key := range c.model.keys {
		if !c.watches(key) || c.token.Cursor != nil && key >= string(c.token.Cursor) {
			continue
		}
		for _, item := range c.model.expected[key] {
			covered := c.token.Delivered.Has(item.id)
			if p := c.token.Partial; p != nil && (epaxos.InstanceID{Epoch: c.token.Delivered.Epoch, Replica: p.Replica,
				Slot: p.Slot}) == item.id {
				covered = covered || item.index < p.NextChange
			}
			if delivered := c.delivered[key][changeID{item.id, item.index}]; delivered != covered {
				c.model.fail("watcher %d: %v/%d of %s delivered %v, covered %v by %+v",
					c.index, item.id, item.index, key, delivered, covered, c.token)
			}
		}
	}
}

// begin sets the start of the watch.
func (c *watcher) begin(after *wire.WatchToken, now bool) {
	c.begun = true
	c.delivered, c.view = map[string]map[changeID]bool{}, map[string]versionedValue{}
	if now {
		c.token, c.synced = *after, true
		for _, key := range c.model.keys {
			if c.watches(key) {
				c.markDelivered(key, after)
			}
		}
		return
	}
	c.token = wire.WatchToken{RangeHash: after.RangeHash, Cursor: []byte(c.from)}
}

// markDelivered marks all changes of a key that a token covers as received.
func (c *watcher) markDelivered(key string, token *wire.WatchToken) {
	before := c.delivered[key]
	c.delivered[key] = map[changeID]bool{}
	for _, item := range c.model.expected[key] {
		if token.Delivered.Has(item.id) {
			c.delivered[key][changeID{item.id, item.index}] = true
		}
	}
	for item := range before {
		if !c.delivered[key][item] {
			c.model.fail("watcher %d: the state of %s goes back behind %v", c.index, key, item)
		}
	}
	if state, found := c.expectedValue(key); found {
		c.view[key] = state
	} else {
		delete(c.view, key)
	}
}

// expectedValue returns the value of a key after all received changes.
func (c *watcher) expectedValue(key string) (state versionedValue, found bool) {
	version := uint64(0)
	for _, item := range c.model.expected[key] {
		if !c.delivered[key][changeID{item.id, item.index}] {
			continue
		}
		version++
		state, found = applyEvent(state, found, &item.event, version)
	}
	return state, found
}

func applyEvent(state versionedValue, found bool, e *execution.Event, version uint64) (versionedValue, bool) {
	switch e.Kind {
	case execution.EventPut:
		return versionedValue{string(e.Value), e.Version}, true
	case execution.EventDelete:
		return versionedValue{"", e.Version}, false
	default:
		sum := int64(0)
		if found {
			sum, _ = strconv.ParseInt(state.value, 10, 64)
		}
		return versionedValue{strconv.FormatInt(sum+e.Delta, 10), version}, true
	}
}

// handleCurrentValues processes the current values of [from, to), which contain at most one key.
func (c *watcher) handleCurrentValues(from, to []byte, after *wire.WatchToken, e *wire.WatchEvent) {
	c.model.stats.stateEvents++
	for _, key := range c.model.keys {
		if !c.watches(key) || key < string(from) || to != nil && key >= string(to) {
			continue
		}
		c.markDelivered(key, after)
		state, found := c.view[key]
		switch {
		case e != nil && key == string(e.Key):
			if got := (versionedValue{string(e.Value), e.Version}); !found || got != state {
				c.model.fail("watcher %d: %s holds %+v, the token names %+v, %v", c.index, key, got, state, found)
			}
		case found:
			c.model.fail("watcher %d: %s is not delivered, the token names %+v", c.index, key, state)
		}
	}
}

// handleChange checks a change against the expected ones of its key, and applies it to the view of the watcher.
func (c *watcher) handleChange(e *wire.WatchEvent) {
	key, name := string(e.Key), changeID{e.Instance, e.Index}
	if !c.watches(key) {
		c.model.fail("watcher %d does not watch %s", c.index, key)
	}
	if c.delivered[key] == nil {
		c.delivered[key] = map[changeID]bool{}
	}
	if c.delivered[key][name] {
		c.model.fail("watcher %d: %v of %s comes again", c.index, name, key)
	}
	for _, item := range c.model.expected[key] {
		if (changeID{item.id, item.index}) == name {
			c.checkEvent(e, &item.event)
			c.delivered[key][name] = true
			if state, found := c.expectedValue(key); found {
				c.view[key] = state
			} else {
				delete(c.view, key)
			}
			return
		}
		commutes := item.event.Kind == execution.EventAdd && e.Kind == wire.WatchAdd
		if !commutes && !c.delivered[key][changeID{item.id, item.index}] {
			c.model.fail("watcher %d: %v of %s comes before %v, or that is lost", c.index, name, key, item.id)
		}
	}
	c.model.fail("watcher %d: %s has no change %v", c.index, key, name)
}

func (c *watcher) checkEvent(e *wire.WatchEvent, want *execution.Event) {
	if eventKinds[want.Kind] != e.Kind || want.Version != e.Version || want.Delta != e.Delta ||
		!bytes.Equal(want.Value, e.Value) {
		c.model.fail("watcher %d: got %+v, want %+v", c.index, e, want)
	}
}

// checkView checks that the client's values match the received changes.
func (c *watcher) checkView() {
	for _, key := range c.model.keys {
		if !c.watches(key) || !c.synced {
			continue
		}
		want, found := c.expectedValue(key)
		got, shown := c.view[key]
		if found != shown || found && want != got {
			c.model.fail("watcher %d: %s is %+v, %v, the changes make %+v, %v", c.index, key, got, shown, want, found)
		}
	}
}

// randomStep executes a random step.
func (w *model) randomStep() {
	r := w.replicas[w.IntN(len(w.replicas))]
	switch k := w.IntN(200); {
	case k < 40:
		w.commitRandom()
	case k < 110:
		r.executeRandom()
	case k < 112:
		r.restart()
	case k < 114:
		r.install(w.replicas[w.IntN(len(w.replicas))])
	case k < 125:
		r.savedCount = r.savedCount + w.IntN(len(r.executed)-r.savedCount+1)
	case k < 160:
		r.serve()
	case k < 190:
		if c := w.watchers[w.IntN(len(w.watchers))]; c.polledReplica == nil {
			c.openPoll(r)
		}
	default:
		if c := w.watchers[w.IntN(len(w.watchers))]; c.polledReplica != nil {
			c.expirePoll()
		}
	}
}

// finish executes the remaining instances on all replicas, and checks that each client receives all changes.
func (w *model) finish() {
	for _, r := range w.replicas {
		for r.executeRandom() {
		}
	}
	for _, c := range w.watchers {
		if c.polledReplica != nil {
			c.expirePoll()
		}
		for range 10 * (len(w.instances) + 10) {
			c.openPoll(w.replicas[w.IntN(len(w.replicas))])
			c.polledReplica.serve()
			if c.polledReplica == nil {
				continue
			}
			c.expirePoll()
			if c.done() {
				break
			}
		}
		c.checkNothingLost()
	}
}

// done reports whether the client has received all changes.
func (c *watcher) done() bool {
	if !c.begun || !c.synced {
		return false
	}
	for _, key := range c.model.keys {
		if c.watches(key) && len(c.delivered[key]) < len(c.model.expected[key]) {
			return false
		}
	}
	return true
}

func (c *watcher) checkNothingLost() {
	for _, key := range c.model.keys {
		for _, item := range c.model.expected[key] {
			if c.watches(key) && !c.delivered[key][changeID{item.id, item.index}] {
				c.model.fail("watcher %d: %v of %s is lost", c.index, item.id, key)
			}
		}
	}
	if !c.synced {
		c.model.fail("watcher %d never came to the end of the state", c.index)
	}
	c.checkView()
}

var (
	runsFlag = flag.Uint64("runs", 0, "how many seeds of the model to run; 0 is a few")
	seedFlag = flag.Uint64("seed", 1, "the first of them")
)

// runModel runs the test with a seed.
func runModel(t *testing.T, seed uint64) modelStats {
	w := newModel(t, seed)
	for range 600 {
		w.randomStep()
	}
	w.finish()
	return w.stats
}

func TestEveryChangeIsDeliveredOnce(t *testing.T) {
	runs := cmp.Or(*runsFlag, longtest.Pick[uint64](60, 300))
	var all modelStats
	for seed := *seedFlag; seed < *seedFlag+runs; seed++ {
		s := runModel(t, seed)
		all.events += s.events
		all.resyncs += s.resyncs
		all.partialResponses += s.partialResponses
		all.stateEvents += s.stateEvents
		all.stalls += s.stalls
		all.polls += s.polls
		all.timeouts += s.timeouts
	}
	t.Logf("%d runs: %+v", runs, all)
	for _, n := range []int{all.events, all.resyncs, all.partialResponses, all.stateEvents, all.stalls, all.polls, all.timeouts} {
		if n == 0 {
			t.Errorf("something never happened: %+v", all)
		}
	}
}
