package sim

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/internal/lincheck"
	"github.com/epaxos/epaxos/internal/wire"
)

// These limit the search for a linearization. If a history is longer, we only check the order that can be derived from
// the versions.
const (
	searchOperationsMax = 300
	searchUnknownMax    = 12
	searchTimeout       = 2 * time.Second // a longer search is abandoned without a result
	searchSeedInterval  = 4               // one in four seeds: a search takes a quarter of the time of a run
)

// checkHistories checks that the results of all clients are linearizable.
func (sim *simulator) checkHistories() {
	var operations []lincheck.Operation
	var sums, all []*operation
	for _, c := range sim.clients {
		for _, o := range c.history {
			all = append(all, o)
			if o.mayBeStale() {
				continue
			}
			if (o.op.Kind == wire.OpAdd || o.op.Kind == wire.OpGet) && string(o.op.Key) == sumKey {
				sums = append(sums, o)
			}
			operations = append(operations, o.toHistory())
		}
	}
	for _, o := range sim.expiryDeletes {
		all, operations = append(all, o), append(operations, o.toHistory())
	}
	check := lincheck.CheckOrder
	if sim.setup.tombstonesMax > 0 {
		check = lincheck.CheckOrderWithVersionGaps
	} else {
		sim.failOn(checkCounterReads(sums))
	}
	sim.failOn(checkOrder(operations, check))
	sim.failOn(checkOneValuePerVersion(all))
	sim.checkCounters(all)
	if sim.err == nil && sim.options.Seed%searchSeedInterval == 0 && sim.setup.tombstonesMax == 0 {
		sim.failOn(checkLinearizablePerKey(operations))
	}
}

func (o *operation) toHistory() lincheck.Operation {
	recorded := lincheck.Operation{
		Client: o.client.number, Op: o.op, Outcome: wire.OutcomeUnknown, Call: o.startedAt, Return: o.endedAt,
	}
	if o.hasResult {
		recorded.Outcome, recorded.Result = wire.OutcomeApplied, o.result
	}
	return recorded
}

// checkOrder searches for a cycle in the order of all operations on all keys.
func checkOrder(operations []lincheck.Operation, check func([]lincheck.Operation) (lincheck.Report, error)) *Violation {
	report, err := check(operations)
	switch {
	case err != nil:
		return violationf("integrity", "invalid history: %v", err)
	case report.Verdict == lincheck.NotLinearizable:
		return violationf("linearizability", "%s", report.Detail)
	}
	return nil
}

// checkLinearizablePerKey searches for a linearization of each key with a short history.
func checkLinearizablePerKey(operations []lincheck.Operation) *Violation {
	keys := lincheck.SplitByKey(operations)
	for _, key := range keys {
		unknown := 0
		for i := range key {
			if key[i].Outcome == wire.OutcomeUnknown {
				unknown++
			}
		}
		if len(key) > searchOperationsMax || unknown > searchUnknownMax {
			continue
		}
		report, err := lincheck.Check(key, searchTimeout)
		switch {
		case err != nil:
			return violationf("integrity", "invalid history of a key: %v", err)
		case report.Verdict == lincheck.NotLinearizable:
			return violationf("linearizability", "key %q: %s", report.FailedKey, report.Detail)
		}
	}
	return nil
}

// checkCounterReads checks the key with commuting increments. These do not return a result, so only a read can see a
// violation. It must include all increments that had ended before it began, and those that earlier reads saw. It can
// also include increments that began before it ended.
func checkCounterReads(all []*operation) *Violation {
	var adds, gets []*operation
	for _, o := range all {
		switch {
		case o.op.Kind == wire.OpAdd:
			adds = append(adds, o)
		case o.hasResult:
			gets = append(gets, o)
		}
	}
	slices.SortFunc(gets, func(a, b *operation) int { return cmp.Compare(a.startedAt, b.startedAt) })
	for i, g := range gets {
		seen := int(g.result.Version)
		least, most := 0, 0
		for _, a := range adds {
			if a.hasResult && a.endedAt < g.startedAt {
				least++
			}
			if a.startedAt <= g.endedAt {
				most++
			}
		}
		for _, earlier := range gets[:i] {
			if earlier.endedAt < g.startedAt {
				least = max(least, int(earlier.result.Version))
			}
		}
		value, err := strconv.Atoi(string(g.result.Value))
		if seen < least || seen > most || seen > 0 && (err != nil || value != seen) {
			return violationf("linearizability", "%q is read as %q at version %d by client %d from %v to %v, "+
				"after %d to %d increments",
				sumKey, g.result.Value, seen, g.client.number, g.startedAt, g.endedAt, least, most)
		}
	}
	return nil
}
