package sim

import (
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
)

// operation is one request of a client with its result.
type operation struct {
	client    *client
	host      *host // where it waits; nil afterwards
	op        wire.Op
	payload   []byte
	startedAt time.Duration
	footprint epaxos.Footprint     // for a read without an instance
	before    map[epaxos.Epoch]int // how many commands any replica had executed before, by epoch
	endedAt   time.Duration
	known     bool       // the result is known
	id        *requestID // nil without a session

	consistency wire.Consistency  // 0 unless it is a read without an instance
	required    []requiredVersion // for a read that may return old values
	result      wire.Result
}

// client sends requests one at a time or in small bursts, and sometimes changes its replica.
type client struct {
	sim      *simulator
	number   int
	rand     *rand.Rand
	home     int          // the last replica that it used
	rush     *activeFault // the client belongs to this episode and sends only one request; nil for other clients
	rank     int          // number within the episode
	open     int          // requests without a response
	done     bool         // there were no requests left
	values   int
	versions map[string]uint64 // by key: the last version in a result
	history  []*operation
	token    wire.Token        // covers everything that it has seen
	seen     map[string]uint64 // by key: the versions that the token covers
	session  *clientSession    // nil without a session
}

func (sim *simulator) newClient(random *rand.Rand) *client {
	c := &client{sim: sim, number: len(sim.clients), rand: random, versions: map[string]uint64{},
		seen: map[string]uint64{}}
	c.home = random.IntN(len(sim.hosts))
	sim.clients = append(sim.clients, c)
	return c
}

func (sim *simulator) startClients() {
	sim.mix = drawMix(stream(sim.options.Seed, streamWork, 0), &sim.setup)
	for i := range sim.setup.clients {
		c := sim.newClient(stream(sim.options.Seed, streamWork, i+1))
		c.newSession()
		sim.after(between(c.rand, 0, sim.setup.think), c.nextRequests)
	}
}

// nextRequests sends one or more requests, or ends the client if there are no more requests.
func (c *client) nextRequests() {
	sim := c.sim
	if sim.requestsLeft == 0 || c.rush != nil && len(c.history) > 0 {
		c.session.leave()
		c.done = true
		return
	}
	c.adoptToken()
	i := c.chooseReplica()
	if !sim.acceptsRequests(i) {
		sim.after(50*time.Millisecond, c.nextRequests)
		return
	}
	c.maybeSnapshot(i)
	c.maybeExceedBudget(i)
	count := 1
	if c.rush == nil && c.rand.Float64() < sim.mix.burst {
		count += 1 + c.rand.IntN(5)
	}
	for range min(count, sim.requestsLeft) {
		if !c.send(i, c.draw()) {
			break
		}
	}
	if c.open == 0 {
		sim.after(between(c.rand, 20*time.Millisecond, 300*time.Millisecond), c.nextRequests)
		return
	}
	sim.turn(i)
}

// replaceClients creates a new client if there are still requests to be sent after all other clients have ended.
func (sim *simulator) replaceClients() {
	if sim.requestsLeft > 0 && !slices.ContainsFunc(sim.clients, func(c *client) bool { return !c.done }) {
		sim.newClient(stream(sim.options.Seed, streamWork, 1<<16+len(sim.clients))).nextRequests()
	}
}

// send sends one request. It returns false if the replica rejects it.
func (c *client) send(i int, op wire.Op) bool {
	sim, h := c.sim, c.sim.hosts[i]
	o := &operation{client: c, op: op, startedAt: sim.now}
	o.payload = wire.AppendOp(nil, &o.op)
	footprint, err := kv.Machine{}.Footprint(o.payload)
	if err != nil {
		sim.violated("integrity", "the state machine rejects %+v: %v", o.op, err)
		return false
	}
	if c.session.wantsID(&o.op) {
		if c.session.request(i, o, c.widen(footprint)) {
			c.sent(o)
			return true
		}
		return false
	}
	sim.seq++
	id := epaxos.ProposalID(sim.seq)
	if o.consistency = sim.consistencyOf(o); o.mayBeStale() {
		i = c.chooseReader(i)
		h = sim.hosts[i]
	}
	if o.consistency != 0 {
		o.footprint, o.before = footprint, sim.check.executedSoFar()
		err = c.read(i, id, o, footprint)
	} else {
		err = h.node.Propose(sim.localTime(i), id, epaxos.Request{Payload: o.payload}, c.widen(footprint))
	}
	if err != nil {
		sim.report.Refused++
		return false
	}
	o.host, h.requests[id] = h, o
	c.sent(o)
	sim.maybeCancel(i, id, o)
	return true
}

// sent records a request that a replica has accepted.
func (c *client) sent(o *operation) {
	c.sim.requestsLeft--
	c.open++
	c.history = append(c.history, o)
	if unique(&o.op) {
		c.sim.check.executedAt[string(o.payload)] = place{}
	}
}

// finish ends a request. After the last open one, the client pauses.
func (c *client) finish(o *operation, rest time.Duration) {
	o.host = nil
	c.open--
	if c.open == 0 {
		c.sim.after(between(c.rand, 0, rest), c.nextRequests)
	}
}

// rush starts clients that send requests for the same key to different replicas.
func (sim *simulator) rush(fault *activeFault) {
	for i := range 2 + fault.Type%3 {
		c := sim.newClient(stream(sim.options.Seed, streamWork, (fault.index+1)<<8|i))
		c.rush, c.rank = fault, i
		sim.after(between(c.rand, 0, sim.setup.far), c.nextRequests)
	}
	sim.triggered(fault)
}

// chooseReplica returns the replica for the next request.
func (c *client) chooseReplica() int {
	if i := c.rand.IntN(len(c.sim.hosts)); c.rand.Float64() < c.sim.mix.move || !c.sim.acceptsRequests(c.home) {
		c.home = i
	}
	switch {
	case !c.sim.faultsActive: // the replica of a rush may have been removed
		return c.home
	case c.rush != nil && c.rank == 0:
		return c.rush.A
	case c.rush != nil && c.rank == 1:
		return c.rush.B
	default:
		return c.home
	}
}

// maybeCancel tries to cancel a request from time to time. If the node confirms this, the request must not take
// effect.
func (sim *simulator) maybeCancel(i int, id epaxos.ProposalID, o *operation) {
	h, r := sim.hosts[i], o.client.rand
	if r.IntN(20) > 0 || !unique(&o.op) {
		return
	}
	boot := h.boot
	sim.after(between(r, 0, 500*time.Millisecond), func() {
		if !sim.ready(i) || h.boot != boot || h.requests[id] != o || !h.node.Cancel(id) {
			return
		}
		sim.check.cancelled[string(o.payload)] = true
		delete(h.requests, id)
		o.client.forget(o)
		sim.report.Refused++
		sim.requestsLeft++
		o.client.finish(o, 0)
	})
}

// forget removes an operation that never took effect.
func (c *client) forget(o *operation) {
	for i := range c.history {
		if c.history[i] == o {
			c.history = append(c.history[:i], c.history[i+1:]...)
			return
		}
	}
}

// handleAnswers processes the responses of a turn.
func (sim *simulator) handleAnswers(i int, answers []replica.Answer) {
	h := sim.hosts[i]
	for _, a := range answers {
		if sim.dispatchAnswer(i, &a) {
			continue
		}
		o := h.requests[a.Proposal]
		if o == nil { // it was already answered or cancelled
			sim.violated("once", "r%d answers proposal %d, which has no waiting client", replicaOf(i), a.Proposal)
			return
		}
		if a.Snapshot != nil {
			sim.runQuery(i, o, a)
			continue
		}
		delete(h.requests, a.Proposal)
		if a.Aborted {
			sim.voidRequest(i, o)
			continue
		}
		if a.Unknown {
			sim.report.Unknown++
			sim.requestsLeft++
			o.client.finish(o, sim.setup.think)
			continue
		}
		result, err := wire.DecodeResult(a.Result)
		if err != nil {
			sim.violated("integrity", "a result does not decode: %v", err)
			return
		}
		sim.note(noteAnswer, i, a.Result)
		if o.consistency == wire.Linearizable {
			epoch := sim.check.epoch(sim.check.diskEpoch[i])
			sim.failOn(epoch.orders.checkRead(i, o.footprint, o.before[epoch.record.Epoch]))
		}
		if o.consistency == wire.Stale && a.AsOf > 0 {
			o.required = sim.requiredVersions(&o.op, h.clock.when(a.AsOf))
		}
		o.client.observe(i, o, &result, a.Token)
		o.result, o.known, o.endedAt = result, true, sim.now
		if at, executed := sim.check.executedAt[string(o.payload)]; executed && at != (place{}) {
			sim.check.mustSurvive(at.id)
		}
		sim.report.Answered++
		o.client.learn(&o.op, &result)
		o.client.finish(o, sim.setup.think)
	}
}

// dispatchAnswer handles a response that does not belong to an operation in host.requests, and reports whether it has.
func (sim *simulator) dispatchAnswer(i int, a *replica.Answer) bool {
	h, id := sim.hosts[i], a.Proposal
	if c := h.changes[id]; c != nil {
		delete(h.changes, id)
		sim.reconfigured(i, c, a)
	} else if h.snapshots[id] {
		delete(h.snapshots, id)
		sim.answerSnapshot(i, a)
	} else if c := h.polls[id]; c != nil {
		delete(h.polls, id)
		c.handleAnswer(i, a)
	} else if e := h.sessionRequests[id]; e != nil {
		delete(h.sessionRequests, id)
		sim.answerSessionRequest(i, e, a)
	} else if answered := h.tenantRequests[id]; answered != nil {
		delete(h.tenantRequests, id)
		answered(a)
	} else {
		return h.abandoned[id]
	}
	return true
}

// learn records the versions in a result.
func (c *client) learn(op *wire.Op, result *wire.Result) {
	if op.Kind != wire.OpTxn {
		c.versions[string(op.Key)] = result.Version
		return
	}
	for i := range min(len(op.Then), len(result.Results)) {
		c.learn(&op.Then[i], &result.Results[i])
	}
}

// failRequests ends all requests at a crashed replica with an unknown outcome.
func (sim *simulator) failRequests(h *host) {
	sim.report.Unknown += len(h.requests)
	for _, c := range sim.clients {
		for _, o := range c.history {
			if o.host == h {
				c.finish(o, time.Second)
			}
		}
	}
	h.requests = map[epaxos.ProposalID]*operation{}
	clear(h.changes)
	for _, e := range h.sessionRequests {
		e.owner.opening = e.owner.opening && e.op.Kind != wire.SessionOpen
	}
	clear(h.sessionRequests)
	clear(h.snapshots)
	clear(h.tenantRequests)
	h.failWatchers(sim)
}
