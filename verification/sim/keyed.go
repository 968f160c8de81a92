package sim

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/internal/replica/sessions"
	"github.com/epaxos/epaxos/internal/wire"
)

// In some runs, two users send requests with a few idempotency keys, again and again, to any replica (rules O11 to
// O14). The keys count for so short a time that copies meet the sweeps of their records. All copies of a request
// interfere, so we check them in the order in which any replica first executes them.

const (
	keyLifetime = 1200 * time.Millisecond
	keyedShards = 2
	// keyedBytesMax is the limit of rule O14 in half of these runs, which about five records reach.
	keyedBytesMax = 450
)

// keyedModel knows which requests with an idempotency key have taken effect.
type keyedModel struct {
	effects     map[userKey][]keyedEffect // oldest first
	takesEffect map[requestPosition]bool
	floors      [keyedShards]uint64 // the highest of any sweep
	wasWrong    bool                // whether a sweep has lowered a floor
}

type userKey struct {
	user string
	hash epaxos.SessionID
}

type keyedEffect struct {
	*epaxos.Request
	result []byte
}

func newKeyedModel() keyedModel {
	return keyedModel{effects: map[userKey][]keyedEffect{}, takesEffect: map[requestPosition]bool{}}
}

// keyLifetime returns 0 in runs without keys, whose rounds of sweeps would only cost time.
func (sim *simulator) keyLifetime() time.Duration {
	if !sim.setup.withKeys {
		return 0
	}
	return keyLifetime
}

// maybeSendKeyed sometimes sends a request with an idempotency key. One in four has another payload, which uses
// another key, so that only the record orders it.
func (c *client) maybeSendKeyed(i int) {
	sim := c.sim
	if !sim.setup.withKeys || sim.checker.sessions.format < wire.FormatOfIdempotency || c.rand.IntN(3) == 0 {
		return
	}
	if !sim.faultsActive || sim.setup.limits.InFlight == 1 { // a slow cluster needs all its time for the other requests
		return
	}
	number := c.rand.IntN(12)
	key := fmt.Append(nil, "~keyed/", number, c.rand.IntN(4) == 0)
	request := epaxos.Request{
		Session: epaxos.SessionID{byte(number % keyedShards), byte(number), 1}, Number: wire.KeyedRequestNumber,
		User: []string{"", wire.FirstUser}[c.rand.IntN(2)], UnixMillis: sim.clientUnixMillis(),
		Payload: wire.AppendOp(nil, &wire.Op{Kind: wire.OpIncrement, Key: key, Delta: 1}),
	}
	own, _ := kv.Machine{}.Footprint(request.Payload)
	sim.seq++
	h, id := sim.hosts[i], epaxos.ProposalID(sim.seq)
	err := h.node.Propose(sim.localTime(i), newRequest(id, request, state.SessionFootprint(&request, own)))
	sim.checkKeyedLimit(i, &request, err)
	if err == nil {
		h.tenantRequests[id] = func(a *replica.Answer) { sim.checker.checkKeyedAnswer(i, &request, a) }
	}
}

// checkKeyedLimit compares the response to a proposal with the records in the state of the replica.
func (sim *simulator) checkKeyedLimit(i int, r *epaxos.Request, err error) {
	refused := errors.Is(err, sessions.ErrTooManyKeyedRecords)
	if sim.setup.recordedResultBytesMax == 0 || err != nil && !refused {
		return
	}
	st := sim.hosts[i].node.State()
	recorded := keyedBytesByUser(st)[r.User]
	isRetry, _ := st.IsRecorded(r) // a memory store does not fail
	if refused != (recorded >= sim.setup.recordedResultBytesMax && !isRetry) {
		sim.failf("boundedness", "r%d has %d bytes for the keys of %q, and responds: %v", replicaOf(i), recorded, r.User, err)
	}
}

func keyedBytesByUser(st *state.State) map[string]int {
	byUser := map[string]int{}
	_, _ = st.Scan(state.Scan{Space: epaxos.SpaceSession}, func(key string, value []byte) bool { // never fails in memory
		if user, size, ok := state.KeyedRecordOwner(key, len(value)); ok {
			byUser[user] += size
		}
		return true
	})
	return byUser
}

// onKeyed checks a copy when any replica first executes it.
func (c *checker) onKeyed(at requestPosition, request *epaxos.Request, r *state.Result, takesEffect bool) {
	m, key := &c.keyed, userKey{request.User, request.Session}
	var last keyedEffect
	if all := m.effects[key]; len(all) > 0 {
		last = all[len(all)-1]
	}
	isSame, valid := last.Request != nil && bytes.Equal(last.Payload, request.Payload), false
	switch {
	case request.UnixMillis == 0:
	case r.Status == state.Deferred:
		return
	case takesEffect:
		valid = last.Request == nil || m.wasWrong || request.UnixMillis > last.UnixMillis+uint64(keyLifetime.Milliseconds())
		m.effects[key], m.takesEffect[at] = append(m.effects[key], keyedEffect{request, r.Value}), true
	case r.Status == state.Executed:
		valid = isSame && bytes.Equal(r.Value, last.result)
		c.sim.report.KeyedRepeats++
	case r.Status == state.RequestIDReused:
		valid = last.Request != nil && !isSame
	case r.Status == state.KeyTooLate:
		valid = request.UnixMillis < m.floors[request.Session[0]]
		c.sim.report.KeyedLateCopies++
	}
	if !valid {
		c.sim.failf("once", "%v executes %+v with status %d, taking effect: %v; the last effect of its key was %+v", at.id,
			*request, r.Status, takesEffect, last.Request)
	}
}

// onSweep follows a sweep. Only a voter that is alone may have set a wrong floor, and deleted records too early.
func (c *checker) onSweep(sweep *wire.Sweep) {
	if sweep == nil {
		return
	}
	m := &c.keyed
	m.floors[sweep.Shard] = max(m.floors[sweep.Shard], sweep.FloorMillis)
	m.wasWrong = m.wasWrong || sweep.WrongFloorMillis != 0
	if m.wasWrong && !c.hasHadSingleVoter() {
		c.sim.failf("once", "%+v lowers a floor, although a majority of the clocks is right", *sweep)
	}
}

func (c *checker) hasHadSingleVoter() bool {
	return slices.ContainsFunc(c.epochs, func(e *epochState) bool { return e.members.N() == 1 })
}

// checkKeyedAnswer checks that a result is that of the same request of the same user.
func (c *checker) checkKeyedAnswer(host int, request *epaxos.Request, a *replica.Answer) {
	matches := func(e keyedEffect) bool {
		return bytes.Equal(e.Payload, request.Payload) && bytes.Equal(e.result, a.Result)
	}
	effects := c.keyed.effects[userKey{request.User, request.Session}]
	if !a.Aborted && !a.Unknown && a.Status == state.Executed && !slices.ContainsFunc(effects, matches) {
		c.sim.failf("once", "r%d answers %+v with %x, which no copy has returned", replicaOf(host), *request, a.Result)
	}
}

// awaitsSweep reports whether a replica has records that must still be deleted. That needs an agreed time, which two
// voters may never have if one of their clocks is wrong. A single voter may have dated them an hour too late.
func (sim *simulator) awaitsSweep(i int) bool {
	return sim.setup.withKeys && sim.checker.newestEpoch().members.N() >= 3 && !sim.hasLostVoter() &&
		!sim.checker.hasHadSingleVoter() && len(keyedBytesByUser(sim.hosts[i].node.State())) > 0
}

func (sim *simulator) hasLostVoter() bool {
	isLost := func(id epaxos.ReplicaID) bool { return sim.hosts[hostOf(id)].lost }
	return slices.ContainsFunc(sim.checker.newestEpoch().members.Voters, isLost)
}
