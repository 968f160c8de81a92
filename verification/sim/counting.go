package sim

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// Only requests of sessions can change the exactly-once counters. At the end of a run, we know which increments were
// applied, so we can check that no increment was lost or applied twice.

// The size of a run with Options.CountingWorkload.
const (
	countingClients       = 60
	countingRequests      = 1500
	countingFaultDuration = 12 * time.Second
)

// counterPrefix is the prefix of the exactly-once counters: one for each client, one for all clients, and one with
// commuting increments.
const counterPrefix = "tally"

// isCounterKey reports whether a key is one of the exactly-once counters.
func isCounterKey(key string) bool { return strings.HasPrefix(key, counterPrefix) }

// needsEveryOutcome reports whether the client must learn every outcome. To do so, it must save its open requests and
// keep its session alive.
func (s *clientSession) needsEveryOutcome() bool { return s.client.sim.options.CountingWorkload }

// wantsIncrement reports whether the next request is an increment of the exactly-once counters.
func (s *clientSession) wantsIncrement() bool {
	return s != nil && (s.needsEveryOutcome() || s.rand.IntN(6) == 0)
}

// increment returns an increment of one of the exactly-once counters.
func (s *clientSession) increment() wire.Op {
	delta := int64(1 + s.rand.IntN(3))
	switch draw := s.rand.IntN(40); {
	case draw == 0: // these increments must wait for each other
		return wire.Op{Kind: wire.OpIncrement, Key: []byte(counterPrefix + ".all"), Delta: delta}
	case draw < 18:
		return wire.Op{Kind: wire.OpIncrement, Key: fmt.Appendf(nil, counterPrefix+".%d", s.client.number), Delta: delta}
	default:
		return wire.Op{Kind: wire.OpAdd, Key: []byte(counterPrefix + ".sum"), Delta: delta}
	}
}

// IncrementOutcomes counts the outcomes of increments of the exactly-once counters.
type IncrementOutcomes struct {
	Acknowledged int // confirmed by a response to one of the copies
	Resolved     int // found to be applied by a settlement
	NotApplied   int // found not to be applied by a settlement
	Unresolved   int // the client can never learn the outcome
	Commuting    int // increments that commute, among the applied ones
}

func (t *IncrementOutcomes) add(o IncrementOutcomes) {
	t.Acknowledged += o.Acknowledged
	t.Resolved += o.Resolved
	t.NotApplied += o.NotApplied
	t.Unresolved += o.Unresolved
	t.Commuting += o.Commuting
}

// checkCounters compares the counters with the outcomes that are known to the clients. If a client could not learn an
// outcome, we use the one of the session model.
func (sim *simulator) checkCounters(all []*operation) {
	sums := map[string]int64{}
	outcomes := &sim.report.Increments
	for _, o := range all {
		if o.id == nil || !isCounterKey(string(o.op.Key)) {
			continue
		}
		applied := o.hasResult
		switch {
		case o.id.resolved:
			outcomes.Resolved++
		case o.hasResult:
			outcomes.Acknowledged++
		default:
			outcomes.Unresolved++
			applied = sim.checker.sessions.byID[o.id.session].outcomes[o.id.number].applied
		}
		if applied {
			sums[string(o.op.Key)] += o.op.Delta
		}
		if applied && o.op.Kind == wire.OpAdd {
			outcomes.Commuting++
		}
	}
	keys := make([]string, 0, len(sums))
	for key := range sums {
		keys = append(keys, key)
	}
	slices.Sort(keys)
	for i, h := range sim.hosts {
		if sim.err != nil || !sim.isCurrentVoter(i) {
			continue
		}
		for _, key := range keys {
			if got := h.counterValue(key); got != strconv.FormatInt(sums[key], 10) {
				sim.failf("once", "%q is %s at r%d, but the sum of all applied increments is %d",
					key, got, replicaOf(i), sums[key])
			}
		}
	}
	if n := outcomes.Unresolved; sim.options.CountingWorkload && n > 0 {
		sim.failf("progress", "the outcomes of %d requests are unknown", n)
	}
}

// counterValue returns the value of a counter on this host.
func (h *host) counterValue(key string) string {
	footprint := epaxos.Footprint{{Mode: epaxos.Read, Key: key}}
	get := getOp([]byte(key))
	body, err := h.node.State().Run(state.NewMachine(kv.Machine{}), footprint, wire.AppendOp(nil, &get))
	if err != nil {
		return err.Error()
	}
	result, err := wire.DecodeResult(body)
	if err != nil {
		return err.Error()
	}
	return string(result.Value)
}
