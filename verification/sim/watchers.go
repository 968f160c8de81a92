package sim

import (
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/wire"
)

// Watchers are clients that watch keys (docs/internals/protocol, H). They send their token to any replica, lose some
// of the responses, and use only a part of the rest. A watcher must still receive each change exactly once, in the
// order of its key, unless it has to resync.

type watcher struct {
	sim        *simulator
	number     int
	rand       *rand.Rand
	from, end  string
	withValues bool // whether the watch begins with the current values

	token            []byte // empty before the first response
	lastHost         int
	askedHosts       uint64 // bit set of those that have answered the token with a resync
	connID           int    // the last replica and its boot count, to count reconnects
	pendingPoll      epaxos.ProposalID
	begun            bool
	readingState     bool   // whether it receives the current values
	cursor           string // all keys before this one are complete
	positions        map[string]*historyPosition
	requiredVersions map[string]uint64 // versions that the first response must include
}

// watchingClients is the number of watchers with Options.WatchWorkload.
const watchingClients = 24

func (sim *simulator) startWatchers() {
	r := randomStream(sim.options.Seed, streamWatchers, 0)
	count := r.IntN(4)
	if sim.options.WatchWorkload {
		count = watchingClients
	}
	for i := range count {
		w := &watcher{sim: sim, number: i, rand: randomStream(sim.options.Seed, streamWatchers, i+1)}
		w.drawRange()
		sim.watchers = append(sim.watchers, w)
		sim.schedule(randomDuration(w.rand, 0, sim.options.FaultDuration/2), w.pollAnyReplica)
	}
}

// drawRange selects the keys to watch.
func (w *watcher) drawRange() {
	prefix := []string{"", "", "hot", "many", deletableKey, counterPrefix, "own"}[w.rand.IntN(7)]
	w.from = prefix
	if prefix != "" {
		w.end = prefix + "~"
	}
	if w.rand.IntN(4) == 0 {
		w.from = []string{"hot0", "count", sumKey, "log", deletableKey, counterPrefix + ".sum", "own0"}[w.rand.IntN(7)]
		w.end = w.from + "\x00"
	}
	w.withValues = w.rand.IntN(2) == 0
	w.lastHost = w.rand.IntN(len(w.sim.hosts))
	w.reset()
}

func (w *watcher) reset() { w.positions, w.cursor = map[string]*historyPosition{}, "" }

func (w *watcher) watches(key string) bool { return key >= w.from && (w.end == "" || key < w.end) }

// pollPause returns the pause before the next poll.
func (w *watcher) pollPause() time.Duration {
	if w.sim.options.WatchWorkload {
		return randomDuration(w.rand, 0, 30*time.Millisecond)
	}
	return randomDuration(w.rand, 0, 200*time.Millisecond)
}

// pollAnyReplica polls a replica, often another one than before.
func (w *watcher) pollAnyReplica() {
	sim := w.sim
	if w.pendingPoll != 0 || sim.err != nil || sim.watchingDone {
		return
	}
	if w.rand.IntN(3) == 0 && w.askedHosts == 0 || !sim.acceptsRequests(w.lastHost) {
		w.lastHost = w.rand.IntN(len(sim.hosts))
	}
	i := w.lastHost
	if !sim.acceptsRequests(i) || !w.poll(i) {
		sim.schedule(randomDuration(w.rand, 5*time.Millisecond, 60*time.Millisecond), w.pollAnyReplica)
		w.lastHost = w.rand.IntN(len(sim.hosts))
		return
	}
	sim.turn(i)
	pollID := w.pendingPoll
	sim.schedule(randomDuration(w.rand, 10*time.Millisecond, 400*time.Millisecond), func() { w.onTimeout(i, pollID) })
}

// poll sends a request. It returns false if the replica rejects it.
func (w *watcher) poll(i int) bool {
	sim, h := w.sim, w.sim.hosts[i]
	request := wire.WatchRequest{
		From: []byte(w.from), End: []byte(w.end), Token: w.token, WithState: w.withValues,
		BytesMax: []uint64{1, 60, 400, 1 << 16}[w.rand.IntN(4)],
	}
	request, err := wire.DecodeWatchRequest(wire.AppendWatchRequest(nil, &request))
	if err != nil {
		sim.failf("integrity", "a request to watch does not decode: %v", err)
		return false
	}
	sim.seq++
	p := replica.Poll{Proposal: epaxos.ProposalID(sim.seq), Request: request}
	if len(w.token) == 0 {
		w.requiredVersions = map[string]uint64{}
		if w.rand.IntN(2) == 0 {
			other := sim.clients[w.rand.IntN(len(sim.clients))]
			p.ReadToken = other.token
			for key, version := range other.tokenVersions { // the order does not matter
				w.requiredVersions[key] = version
			}
		}
	}
	if h.node.Watch(sim.localTime(i), p) != nil {
		return false
	}
	if w.connID != h.bootCount<<8|i {
		w.connID = h.bootCount<<8 | i
		sim.report.WatchReconnects++
	}
	h.polls[p.Proposal] = w
	w.pendingPoll = p.Proposal
	return true
}

// onTimeout ends a poll after a timeout.
func (w *watcher) onTimeout(i int, pollID epaxos.ProposalID) {
	sim, h := w.sim, w.sim.hosts[i]
	if w.pendingPoll != pollID || h.node == nil || h.polls[pollID] != w {
		return
	}
	delete(h.polls, pollID)
	w.pendingPoll = 0
	if result := h.node.ExpirePoll(pollID); result != nil {
		w.handleResult(i, result)
	}
	sim.schedule(w.pollPause(), w.pollAnyReplica)
}

// retry polls again after an error or a crash of the replica.
func (w *watcher) retry() {
	w.pendingPoll = 0
	w.sim.schedule(w.pollPause(), w.pollAnyReplica)
}

// handleAnswer processes the response to a poll.
func (w *watcher) handleAnswer(i int, a *replica.Answer) {
	if read, boot := a.Read, w.sim.hosts[i].bootCount; read != nil {
		w.sim.report.WatchFileReads++
		w.sim.schedule(randomDuration(w.rand, 0, 20*time.Millisecond), func() {
			h := w.sim.hosts[i]
			result, err := read()
			w.handleAnswer(i, &replica.Answer{Result: result, Aborted: err != nil || h.node == nil || h.bootCount != boot})
		})
		return
	}
	w.pendingPoll = 0
	w.sim.schedule(w.pollPause(), w.pollAnyReplica)
	if a.Aborted {
		return
	}
	w.handleResult(i, a.Result)
}

// handleResult applies all events of a result, some of them, or none.
func (w *watcher) handleResult(i int, body []byte) {
	sim := w.sim
	sim.hashEvent(eventAnswer, i, body)
	result, err := wire.DecodeWatchResult(body)
	if err != nil {
		sim.failf("integrity", "an answer to a watcher does not decode: %v", err)
		return
	}
	if sim.faultsActive && w.rand.IntN(12) == 0 {
		sim.report.WatchReconnects++ // the response was lost with its connection
		w.connID = 0
		return
	}
	if result.Resync && w.triesAnotherVoter(i) {
		return
	}
	w.askedHosts = 0
	if result.Resync {
		sim.report.WatchResyncs++
		w.reset()
		w.readingState = true
		w.token = result.Token
		return
	}
	begins := len(w.token) == 0
	if begins && w.withValues {
		w.readingState = true
	}
	if begins {
		sim.report.Watches++
		w.begin(i)
	}
	if sim.faultsActive && len(result.Events) > 1 && !begins && w.rand.IntN(6) == 0 {
		w.applyPart(i, &result)
		return
	}
	for n := range result.Events {
		w.apply(i, &result.Events[n])
	}
	w.token = result.Token
	switch {
	case result.StateComplete:
		w.finishCurrentValues(i)
	case w.readingState:
		w.checkAbsentKeys(i)
	case !result.More && !w.readingState:
		w.checkAllChangesReceived(i)
	}
}

// triesAnotherVoter reports whether a watcher ignores a resync, as a client does until it has asked all voters.
func (w *watcher) triesAnotherVoter(i int) bool {
	w.sim.checkResync(i, w)
	w.askedHosts |= 1 << i
	for other := range w.sim.hosts {
		if w.askedHosts&(1<<other) == 0 && w.sim.acceptsRequests(other) {
			w.lastHost = other
			return true
		}
	}
	return false
}

// applyPart applies only the first events, as if the connection had been closed. We then create a token for these
// events, so that the watcher can continue from there.
func (w *watcher) applyPart(i int, result *wire.WatchResult) {
	token, err := wire.DecodeWatchToken(w.token)
	after, other := wire.DecodeWatchToken(result.Token)
	if err != nil || other != nil {
		w.sim.failf("integrity", "a token does not decode: %v, %v", err, other)
		return
	}
	for n := range 1 + w.rand.IntN(len(result.Events)-1) {
		w.apply(i, &result.Events[n])
		token.Advance(&result.Events[n], result.Events[n+1:], &after)
	}
	w.token = wire.AppendWatchToken(nil, &token)
	if w.readingState {
		w.checkAbsentKeys(i)
	}
	w.connID = 0
	w.sim.report.WatchReconnects++
}

// checkAbsentKeys checks the keys that the replica skipped when it sent the current values. If a key was skipped, it
// must not exist.
func (w *watcher) checkAbsentKeys(i int) {
	token, err := wire.DecodeWatchToken(w.token)
	if err != nil {
		w.sim.failf("integrity", "a token does not decode: %v", err)
		return
	}
	has := w.sim.executedOnHost(i)
	for _, key := range w.sim.checker.keyHistories.keysInOrder {
		if w.watches(key) && w.cursor <= key && key < string(token.Cursor) && w.positions[key] == nil {
			w.checkKeyAbsent(i, key, has)
		}
	}
	w.cursor = string(token.Cursor)
}

// checkKeyAbsent checks that a key does not exist.
func (w *watcher) checkKeyAbsent(i int, key string, has func(epaxos.InstanceID) bool) {
	history := w.sim.checker.keyHistories.keys[key]
	at := history.positionOf(has)
	if value, version, found := history.valueAt(&at); found {
		w.sim.failf("watch", "r%d does not send watcher %d that %q is %q at version %d", replicaOf(i), w.number, key,
			value, version)
	}
	w.positions[key] = &at
}

// executedOnHost returns a function that reports whether a host has executed an instance.
func (sim *simulator) executedOnHost(i int) func(epaxos.InstanceID) bool {
	epoch := sim.hosts[i].order.epoch
	done := sim.checker.epoch(epoch).orderChecker.forHost(i).executed
	return func(id epaxos.InstanceID) bool { return id.Epoch < epoch || id.Epoch == epoch && done[id] }
}

// begin records the start of a watch, which is the current state of the replica.
func (w *watcher) begin(i int) {
	has := w.sim.executedOnHost(i)
	for _, key := range w.sim.checker.keyHistories.keysInOrder {
		if !w.watches(key) {
			continue
		}
		history := w.sim.checker.keyHistories.keys[key]
		p := history.positionOf(has)
		// If tombstones are collected, we do not know the version of a key that only additions have changed (see apply).
		known := neverDeleted(key) && w.sim.setup.tombstonesMax == 0
		if _, version, _ := history.valueAt(&p); known && version < w.requiredVersions[key] {
			w.sim.failf("linearizability", "watcher %d begins at r%d with %q at version %d, but must begin at %d or later",
				w.number,
				replicaOf(i), key, version, w.requiredVersions[key])
		}
		if !w.readingState {
			w.positions[key] = &p
		}
	}
	w.begun = true
}

// apply checks an event against the history of its key, and advances the position of the watcher in this history.
func (w *watcher) apply(i int, e *wire.WatchEvent) {
	sim := w.sim
	sim.report.WatchEvents++
	key := string(e.Key)
	history, p := sim.checker.keyHistories.keys[key], w.positions[key]
	if history == nil || !w.watches(key) {
		sim.failf("watch", "r%d sends watcher %d an event of %q, which has no writes or is not watched", replicaOf(i),
			w.number, key)
		return
	}
	if e.Kind == wire.WatchState {
		at := history.positionOf(sim.executedOnHost(i))
		value, version, found := history.valueAt(&at)
		// An add to a missing key continues at the tombstone floor, which we do not track, so accept a higher version.
		if sim.setup.tombstonesMax > 0 {
			version = max(version, e.Version)
		}
		if !w.readingState || p != nil || !found || value != string(e.Value) || version != e.Version {
			sim.failf("watch", "r%d sends watcher %d that %q is %q at version %d; it is %q at %d there, sent before: %v",
				replicaOf(i), w.number, key, e.Value, e.Version, value, version, p != nil)
		}
		w.positions[key] = &at
		return
	}
	if p == nil {
		if w.readingState && key >= w.cursor {
			sim.failf("watch", "r%d sends watcher %d a change of %q before its value", replicaOf(i), w.number, key)
		}
		p = &historyPosition{lastOverwrite: -1, includedAdds: map[int]bool{}}
		w.positions[key] = p
	}
	if reason := history.apply(p, e); reason != "" {
		sim.failf("watch", "r%d sends watcher %d %+v: %s; it has received %d of %d writes, and then %v adds", replicaOf(i),
			w.number,
			*e, reason, p.lastOverwrite+1, len(history.writes), len(p.includedAdds))
	}
}

// apply moves a position past one event. It returns an error message if the event is wrong.
func (l *keyHistory) apply(p *historyPosition, e *wire.WatchEvent) string {
	next := l.nextOverwrite(p)
	if e.Kind == wire.WatchAdd {
		for i := p.lastOverwrite + 1; i < next; i++ {
			if d := &l.writes[i]; !p.includedAdds[i] && d.id == e.Instance && d.delta == e.Delta {
				p.includedAdds[i] = true
				return ""
			}
		}
		return "there is no such add at this position"
	}
	if next == len(l.writes) {
		return "only adds are left"
	}
	d := &l.writes[next]
	kind := map[writeKind]wire.WatchEventKind{writePut: wire.WatchPut, writeDelete: wire.WatchDelete}[d.kind]
	if d.id != e.Instance || kind != e.Kind || d.version != e.Version || d.value != string(e.Value) {
		return "the next write is " + d.id.String()
	}
	for i := p.lastOverwrite + 1; i < next; i++ {
		if !p.includedAdds[i] {
			return "an add of " + l.writes[i].id.String() + " is missing before it"
		}
	}
	*p = historyPosition{lastOverwrite: next, includedAdds: map[int]bool{}}
	return ""
}

// checkAllChangesReceived checks that a watcher has received all changes that its replica has executed.
func (w *watcher) checkAllChangesReceived(i int) {
	has := w.sim.executedOnHost(i)
	for _, key := range w.sim.checker.keyHistories.keysInOrder {
		if !w.watches(key) {
			continue
		}
		history, p := w.sim.checker.keyHistories.keys[key], w.positions[key]
		if p == nil {
			p = &historyPosition{lastOverwrite: -1}
		}
		for n := p.lastOverwrite + 1; n < len(history.writes); n++ {
			if d := &history.writes[n]; has(d.id) && !p.has(n) {
				w.sim.failf("watch", "r%d has executed %v, but does not send watcher %d its change of %q", replicaOf(i),
					d.id, w.number, key)
				return
			}
		}
	}
}

// finishCurrentValues ends the phase in which a watcher receives the current values. It checks that for each key, the
// watcher has received exactly the writes that the host has executed.
func (w *watcher) finishCurrentValues(i int) {
	has := w.sim.executedOnHost(i)
	for _, key := range w.sim.checker.keyHistories.keysInOrder {
		if !w.watches(key) {
			continue
		}
		history := w.sim.checker.keyHistories.keys[key]
		at := history.positionOf(has)
		p := w.positions[key]
		if p == nil && key >= w.cursor {
			w.checkKeyAbsent(i, key, has)
			continue
		}
		if p == nil {
			p = &historyPosition{lastOverwrite: -1}
		}
		same := p.lastOverwrite == at.lastOverwrite && len(p.includedAdds) == len(at.includedAdds)
		for n := range p.includedAdds {
			same = same && at.includedAdds[n]
		}
		if !same {
			w.sim.failf("watch", "r%d sends watcher %d that its values are complete; of %q it has received %d writes "+
				"and %d adds, but "+
				"%d and %d are executed", replicaOf(i), w.number, key, p.lastOverwrite+1, len(p.includedAdds),
				at.lastOverwrite+1, len(at.includedAdds))
		}
	}
	w.readingState = false
}

// isBehind reports whether a watcher has not received all changes yet.
func (w *watcher) isBehind() bool {
	if !w.begun || w.readingState {
		return true
	}
	for _, key := range w.sim.checker.keyHistories.keysInOrder {
		if !w.watches(key) {
			continue
		}
		history, p := w.sim.checker.keyHistories.keys[key], w.positions[key]
		if p == nil || p.lastOverwrite+len(p.includedAdds)+1 < len(history.writes) {
			return true
		}
	}
	return false
}

// failWatchers ends the polls at a host that has crashed.
func (h *host) failWatchers(sim *simulator) {
	for _, w := range sim.watchers {
		if w.pendingPoll != 0 && h.polls[w.pendingPoll] == w {
			w.retry()
		}
	}
	clear(h.polls)
}
