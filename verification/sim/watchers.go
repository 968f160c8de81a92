package sim

import (
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// Watchers are clients that watch keys (docs/protocol.md, H). They send their token to any replica, lose some of the
// responses, and use only a part of the rest. A watcher should still receive each change exactly once, in the order
// of its key, unless it has to resync.

type watcher struct {
	sim        *simulator
	number     int
	rand       *rand.Rand
	from, end  string
	withValues bool // the watch begins with the current values

	token        []byte // empty before the first response
	lastHost     int
	connID       int // start count of the last replica, to count reconnects
	pending      epaxos.ProposalID
	begun        bool
	readingState bool   // it receives the current values
	cursor       string // all keys before this one are complete
	positions    map[string]*historyPosition
	seen         map[string]uint64 // versions that the first response must include
}

// watchingClients is the number of watchers with Options.Watching.
const watchingClients = 24

func (sim *simulator) startWatchers() {
	r := randomStream(sim.options.Seed, streamWatchers, 0)
	count := r.IntN(4)
	if sim.options.Watching {
		count = watchingClients
	}
	for i := range count {
		one := &watcher{sim: sim, number: i, rand: randomStream(sim.options.Seed, streamWatchers, i+1)}
		one.drawRange()
		sim.watchers = append(sim.watchers, one)
		sim.schedule(randomDuration(one.rand, 0, sim.options.FaultDuration/2), one.pollAnyReplica)
	}
}

// drawRange selects the keys to watch.
func (c *watcher) drawRange() {
	prefix := []string{"", "", "hot", "many", deletedKey, counterPrefix, "own"}[c.rand.IntN(7)]
	c.from = prefix
	if prefix != "" {
		c.end = prefix + "~"
	}
	if c.rand.IntN(4) == 0 {
		c.from = []string{"hot0", "count", sumKey, "log", deletedKey, counterPrefix + ".sum", "own0"}[c.rand.IntN(7)]
		c.end = c.from + "\x00"
	}
	c.withValues = c.rand.IntN(2) == 0
	c.lastHost = c.rand.IntN(len(c.sim.hosts))
	c.reset()
}

func (c *watcher) reset() { c.positions, c.cursor = map[string]*historyPosition{}, "" }

func (c *watcher) watches(key string) bool { return key >= c.from && (c.end == "" || key < c.end) }

// pollPause returns the pause before the next poll.
func (c *watcher) pollPause() time.Duration {
	if c.sim.options.Watching {
		return randomDuration(c.rand, 0, 30*time.Millisecond)
	}
	return randomDuration(c.rand, 0, 200*time.Millisecond)
}

// pollAnyReplica polls a replica, often another one than before.
func (c *watcher) pollAnyReplica() {
	sim := c.sim
	if c.pending != 0 || sim.err != nil || sim.watchingDone {
		return
	}
	if c.rand.IntN(3) == 0 || !sim.acceptsRequests(c.lastHost) {
		c.lastHost = c.rand.IntN(len(sim.hosts))
	}
	i := c.lastHost
	if !sim.acceptsRequests(i) || !c.poll(i) {
		sim.schedule(randomDuration(c.rand, 5*time.Millisecond, 60*time.Millisecond), c.pollAnyReplica)
		c.lastHost = c.rand.IntN(len(sim.hosts))
		return
	}
	sim.turn(i)
	pollID := c.pending
	sim.schedule(randomDuration(c.rand, 10*time.Millisecond, 400*time.Millisecond), func() { c.onTimeout(i, pollID) })
}

// poll sends a request. It returns false if the replica rejects it.
func (c *watcher) poll(i int) bool {
	sim, h := c.sim, c.sim.hosts[i]
	request := wire.WatchRequest{
		From: []byte(c.from), End: []byte(c.end), Token: c.token, State: c.withValues,
		BytesMax: []uint64{1, 60, 400, 1 << 16}[c.rand.IntN(4)],
	}
	request, err := wire.DecodeWatchRequest(wire.AppendWatchRequest(nil, &request))
	if err != nil {
		sim.failf("integrity", "a request to watch does not decode: %v", err)
		return false
	}
	sim.seq++
	p := replica.Poll{Proposal: epaxos.ProposalID(sim.seq), Request: request}
	if len(c.token) == 0 {
		c.seen = map[string]uint64{}
		if c.rand.IntN(2) == 0 {
			other := sim.clients[c.rand.IntN(len(sim.clients))]
			p.After = other.token
			for key, version := range other.seen { // the order does not matter
				c.seen[key] = version
			}
		}
	}
	if h.node.Watch(sim.localTime(i), p) != nil {
		return false
	}
	if c.connID != h.bootCount<<8|i {
		c.connID = h.bootCount<<8 | i
		sim.report.Reconnects++
	}
	h.polls[p.Proposal] = c
	c.pending = p.Proposal
	return true
}

// onTimeout ends a poll after a timeout.
func (c *watcher) onTimeout(i int, pollID epaxos.ProposalID) {
	sim, h := c.sim, c.sim.hosts[i]
	if c.pending != pollID || h.node == nil || h.polls[pollID] != c {
		return
	}
	delete(h.polls, pollID)
	c.pending = 0
	if result := h.node.EndWatch(pollID); result != nil {
		c.handleResult(i, result)
	}
	sim.schedule(c.pollPause(), c.pollAnyReplica)
}

// retry polls again after an error or a crash of the replica.
func (c *watcher) retry() {
	c.pending = 0
	c.sim.schedule(c.pollPause(), c.pollAnyReplica)
}

// handleAnswer processes the response to a poll.
func (c *watcher) handleAnswer(i int, a *replica.Answer) {
	c.pending = 0
	c.sim.schedule(c.pollPause(), c.pollAnyReplica)
	if a.Aborted {
		return
	}
	c.handleResult(i, a.Result)
}

// handleResult applies all events of a result, some of them, or none.
func (c *watcher) handleResult(i int, body []byte) {
	sim := c.sim
	sim.hashEvent(eventAnswer, i, body)
	result, err := wire.DecodeWatchResult(body)
	if err != nil {
		sim.failf("integrity", "an answer to a watcher does not decode: %v", err)
		return
	}
	if sim.faultsActive && c.rand.IntN(12) == 0 {
		sim.report.Reconnects++ // the response was lost with its connection
		c.connID = 0
		return
	}
	if result.Resync {
		sim.report.Resyncs++
		c.reset()
		c.readingState = true
		c.token = result.Token
		return
	}
	begins := len(c.token) == 0
	if begins && c.withValues {
		c.readingState = true
	}
	if begins {
		sim.report.Watches++
		c.begin(i)
	}
	if sim.faultsActive && len(result.Events) > 1 && !begins && c.rand.IntN(6) == 0 {
		c.applyPart(i, &result)
		return
	}
	for n := range result.Events {
		c.apply(i, &result.Events[n])
	}
	c.token = result.Token
	switch {
	case result.Current:
		c.checkState(i)
	case c.readingState:
		c.checkAbsentKeys(i)
	case !result.More && !c.readingState:
		c.checkComplete(i)
	}
}

// applyPart applies only the first events, as if the connection had been closed. We then create a token for these
// events, so that the watcher can continue from there.
func (c *watcher) applyPart(i int, result *wire.WatchResult) {
	token, err := wire.DecodeWatchToken(c.token)
	after, other := wire.DecodeWatchToken(result.Token)
	if err != nil || other != nil {
		c.sim.failf("integrity", "a token does not decode: %v, %v", err, other)
		return
	}
	for n := range 1 + c.rand.IntN(len(result.Events)-1) {
		c.apply(i, &result.Events[n])
		token.Pass(&result.Events[n], result.Events[n+1:], &after)
	}
	c.token = wire.AppendWatchToken(nil, &token)
	if c.readingState {
		c.checkAbsentKeys(i)
	}
	c.connID = 0
	c.sim.report.Reconnects++
}

// checkAbsentKeys checks the keys that the replica skipped when it sent the current values. If a key was skipped, it
// should not exist.
func (c *watcher) checkAbsentKeys(i int) {
	token, err := wire.DecodeWatchToken(c.token)
	if err != nil {
		c.sim.failf("integrity", "a token does not decode: %v", err)
		return
	}
	has := c.sim.executedAt(i)
	for _, key := range c.sim.checker.keys.names {
		if c.watches(key) && c.cursor <= key && key < string(token.Cursor) && c.positions[key] == nil {
			c.checkAbsent(i, key, has)
		}
	}
	c.cursor = string(token.Cursor)
}

// checkAbsent checks that a key does not exist.
func (c *watcher) checkAbsent(i int, key string, has func(epaxos.InstanceID) bool) {
	history := c.sim.checker.keys.keys[key]
	at := history.positionOf(has)
	if value, version, found := history.valueAt(&at); found {
		c.sim.failf("watch", "r%d does not send watcher %d that %q is %q at version %d", replicaOf(i), c.number, key,
			value, version)
	}
	c.positions[key] = &at
}

// executedAt returns a function that reports whether a host has executed an instance.
func (sim *simulator) executedAt(i int) func(epaxos.InstanceID) bool {
	epoch := sim.hosts[i].order.epoch
	done := sim.checker.epoch(epoch).orders.forHost(i).executed
	return func(id epaxos.InstanceID) bool { return id.Epoch < epoch || id.Epoch == epoch && done[id] }
}

// begin records the start of a watch, which is the current state of the replica.
func (c *watcher) begin(i int) {
	has := c.sim.executedAt(i)
	for _, key := range c.sim.checker.keys.names {
		if !c.watches(key) {
			continue
		}
		history := c.sim.checker.keys.keys[key]
		p := history.positionOf(has)
		// With a floor, we do not know the version of a key that only additions have changed (see apply).
		known := neverDeleted(key) && c.sim.setup.tombstonesMax == 0
		if _, version, _ := history.valueAt(&p); known && version < c.seen[key] {
			c.sim.failf("linearizability", "watcher %d begins at r%d with %q at version %d, but must begin at %d or later",
				c.number,
				replicaOf(i), key, version, c.seen[key])
		}
		if !c.readingState {
			c.positions[key] = &p
		}
	}
	c.begun = true
}

// apply checks one event.
func (c *watcher) apply(i int, e *wire.WatchEvent) {
	sim := c.sim
	sim.report.Events++
	key := string(e.Key)
	history, p := sim.checker.keys.keys[key], c.positions[key]
	if history == nil || !c.watches(key) {
		sim.failf("watch", "r%d sends watcher %d an event of %q, which has no writes or is not watched", replicaOf(i),
			c.number, key)
		return
	}
	if e.Kind == wire.WatchState {
		at := history.positionOf(sim.executedAt(i))
		value, version, found := history.valueAt(&at)
		if sim.setup.tombstonesMax > 0 { // adds to a missing key do not record a version, so the floor determines it
			version = max(version, e.Version)
		}
		if !c.readingState || p != nil || !found || value != string(e.Value) || version != e.Version {
			sim.failf("watch", "r%d sends watcher %d that %q is %q at version %d; it is %q at %d there, sent before: %v",
				replicaOf(i), c.number, key, e.Value, e.Version, value, version, p != nil)
		}
		c.positions[key] = &at
		return
	}
	if p == nil {
		if c.readingState && key >= c.cursor {
			sim.failf("watch", "r%d sends watcher %d a change of %q before its value", replicaOf(i), c.number, key)
		}
		p = &historyPosition{last: -1, adds: map[int]bool{}}
		c.positions[key] = p
	}
	if reason := history.apply(p, e); reason != "" {
		sim.failf("watch", "r%d sends watcher %d %+v: %s; it has received %d of %d writes, and then %v adds", replicaOf(i),
			c.number,
			*e, reason, p.last+1, len(history.writes), len(p.adds))
	}
}

// apply moves a position past one event. It returns an error message if the event is wrong.
func (l *keyHistory) apply(p *historyPosition, e *wire.WatchEvent) string {
	next := l.nextOverwrite(p)
	if e.Kind == wire.WatchAdd {
		for i := p.last + 1; i < next; i++ {
			if d := &l.writes[i]; !p.adds[i] && d.id == e.Instance && d.delta == e.Delta {
				p.adds[i] = true
				return ""
			}
		}
		return "there is no such add at this position"
	}
	if next == len(l.writes) {
		return "only adds are left"
	}
	d := &l.writes[next]
	kind := map[writeKind]wire.WatchKind{writePut: wire.WatchPut, writeDelete: wire.WatchDelete}[d.kind]
	if d.id != e.Instance || kind != e.Kind || d.version != e.Version || d.value != string(e.Value) {
		return "the next write is " + d.id.String()
	}
	for i := p.last + 1; i < next; i++ {
		if !p.adds[i] {
			return "an add of " + l.writes[i].id.String() + " is missing before it"
		}
	}
	*p = historyPosition{last: next, adds: map[int]bool{}}
	return ""
}

// checkComplete checks that a watcher has received all changes that its replica has executed.
func (c *watcher) checkComplete(i int) {
	has := c.sim.executedAt(i)
	for _, key := range c.sim.checker.keys.names {
		if !c.watches(key) {
			continue
		}
		history, p := c.sim.checker.keys.keys[key], c.positions[key]
		if p == nil {
			p = &historyPosition{last: -1}
		}
		for n := p.last + 1; n < len(history.writes); n++ {
			if d := &history.writes[n]; has(d.id) && !p.has(n) {
				c.sim.failf("watch", "r%d has executed %v, but does not send watcher %d its change of %q", replicaOf(i),
					d.id, c.number, key)
				return
			}
		}
	}
}

// checkState checks that all current values belong to the same point in time.
func (c *watcher) checkState(i int) {
	has := c.sim.executedAt(i)
	for _, key := range c.sim.checker.keys.names {
		if !c.watches(key) {
			continue
		}
		history := c.sim.checker.keys.keys[key]
		at := history.positionOf(has)
		p := c.positions[key]
		if p == nil && key >= c.cursor {
			c.checkAbsent(i, key, has)
			continue
		}
		if p == nil {
			p = &historyPosition{last: -1}
		}
		same := p.last == at.last && len(p.adds) == len(at.adds)
		for n := range p.adds {
			same = same && at.adds[n]
		}
		if !same {
			c.sim.failf("watch", "r%d sends watcher %d that its values are complete; of %q it has received %d writes "+
				"and %d adds, but "+
				"%d and %d are executed", replicaOf(i), c.number, key, p.last+1, len(p.adds), at.last+1, len(at.adds))
		}
	}
	c.readingState = false
}

// isBehind reports whether a watcher has not received all changes yet.
func (c *watcher) isBehind() bool {
	if !c.begun || c.readingState {
		return true
	}
	for _, key := range c.sim.checker.keys.names {
		if !c.watches(key) {
			continue
		}
		history, p := c.sim.checker.keys.keys[key], c.positions[key]
		if p == nil || p.last+len(p.adds)+1 < len(history.writes) {
			return true
		}
	}
	return false
}

// failWatchers ends the polls at a host that has crashed.
func (h *host) failWatchers(sim *simulator) {
	for _, c := range sim.watchers {
		if c.pending != 0 && h.polls[c.pending] == c {
			c.retry()
		}
	}
	clear(h.polls)
}
