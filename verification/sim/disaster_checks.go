package sim

import (
	"bytes"
	"errors"
	"maps"
	"math"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica"
	"github.com/epaxos/epaxos/storage"
)

// The invariants of a merge (section Z of docs/internals/protocol). What the disks have executed and know comes from
// the checker, which has seen each save. The order and the results come from the replicas that have continued.

// mergeCheck checks one merge.
type mergeCheck struct {
	*mergeOutcome
	sim      *simulator
	disaster *disaster
	epoch    *epochState      // the newest one of the disks
	voters   []*survivingDisk // of this epoch
	learners []*survivingDisk // of this epoch, including removed replicas
}

func (sim *simulator) checkMerge(d *disaster, outcome *mergeOutcome) *Violation {
	c := &mergeCheck{mergeOutcome: outcome, sim: sim, disaster: d}
	var newest epaxos.Epoch
	for _, disk := range d.disks {
		newest = max(newest, disk.epoch)
	}
	c.epoch = sim.checker.epoch(newest)
	for _, disk := range d.disks {
		switch {
		case disk.epoch != newest:
		case disk.isVoter:
			c.voters = append(c.voters, disk)
		default:
			c.learners = append(c.learners, disk)
		}
	}
	violation := c.check()
	if violation != nil {
		return violationf(violation.Invariant, "merging %v: %s", c.names, violation.Text)
	}
	if c.epoch != nil {
		c.count(&sim.report.Merges)
	}
	return nil
}

func (c *mergeCheck) check() *Violation {
	if c.err != nil {
		mayRefuse := c.epoch == nil || len(c.learners) > 0 && len(c.voters)+len(c.learners) > 1
		if !mayRefuse || !errors.Is(c.err, replica.ErrCannotMerge) {
			return violationf("durability", "%v", c.err)
		}
		return nil
	}
	if c.source.epoch != c.epoch.members.Epoch {
		return violationf("durability", "the result is of epoch %d", c.source.epoch)
	}
	if c.HasLaterEpoch && c.sim.checker.epoch(c.Members.Epoch+1) == nil {
		return violationf("integrity", "it reports an epoch after %d, but there is none", c.Members.Epoch)
	}
	checks := []func() *Violation{c.checkExecutedIsKept, c.checkOnlyBlockedIsLeftOut, c.checkRealOrder, c.checkList}
	if !c.source.isVoter {
		checks = []func() *Violation{c.checkLearnerIsTakenWhole, c.checkExecutedIsKept, c.checkList}
	}
	for _, check := range checks {
		if v := check(); v != nil {
			return v
		}
	}
	return nil
}

func (c *mergeCheck) checkLearnerIsTakenWhole() *Violation {
	if c.Store.Checksum() != c.source.store.Checksum() {
		return violationf("order", "the state of a learner has changed")
	}
	return nil
}

// isInResult reports whether the merged state includes an instance.
func (c *mergeCheck) isInResult(id epaxos.InstanceID) bool {
	if c.source.isVoter {
		return c.base.IsExecuted(id)
	}
	return slices.Contains(c.source.executed, id)
}

// checkExecutedIsKept checks that the result has all that a disk or the base has executed. It need not have commands
// that have not changed the state.
func (c *mergeCheck) checkExecutedIsKept() *Violation {
	isLost := func(id epaxos.InstanceID) bool { return !c.isInResult(id) && !c.sim.checker.isNoOp(id) }
	for _, d := range slices.Concat(c.voters, c.learners) {
		executed, checksum := d.executed, d.store.Checksum()
		if d.isVoter {
			executed, checksum = slices.Concat(executed, c.base.sequence), c.base.store.Checksum()
		}
		isSameState := !(d.isVoter && c.source.isVoter) && checksum == c.Store.Checksum()
		if i := slices.IndexFunc(executed, isLost); i >= 0 && !isSameState {
			return violationf("durability", "%v is lost, which r%d or the base has executed", executed[i], replicaOf(d.host))
		}
	}
	return nil
}

// knownInstances returns what the voters' logs say about the instances that the merge has not executed.
func (c *mergeCheck) knownInstances() (ids []epaxos.InstanceID, known map[epaxos.InstanceID]epaxos.Record) {
	known = map[epaxos.InstanceID]epaxos.Record{}
	for _, d := range c.voters {
		for _, id := range slices.SortedFunc(maps.Keys(d.records), epaxos.InstanceID.Compare) {
			if id.Epoch != d.epoch || c.base.IsExecuted(id) {
				continue
			}
			record, earlier := d.records[id], known[id]
			if record.Command == nil {
				record.Command = earlier.Command
			}
			if earlier.Phase == epaxos.Committed {
				record.Phase = earlier.Phase
				record.Deps, record.NoOp = earlier.Deps, earlier.NoOp
			}
			known[id] = record
		}
	}
	return slices.SortedFunc(maps.Keys(known), epaxos.InstanceID.Compare), known
}

// hasEndedEpoch reports whether the merge has executed the Reconfigure that has ended the epoch in the run.
func (c *mergeCheck) hasEndedEpoch() bool { return c.base != nil && c.base.IsExecuted(c.epoch.endedBy) }

// checkOnlyBlockedIsLeftOut checks that each commit that is not executed waits for an unknown or undecided instance,
// directly or through other commits (rule X1).
func (c *mergeCheck) checkOnlyBlockedIsLeftOut() *Violation {
	if c.hasEndedEpoch() {
		return nil
	}
	ids, known := c.knownInstances()
	free := map[epaxos.InstanceID]bool{}
	for _, id := range ids {
		free[id] = known[id].Phase == epaxos.Committed
	}
	waits := func(record epaxos.Record) bool {
		for column, last := range record.Deps {
			for slot := c.base.Executed()[column] + 1; slot <= last; slot++ {
				id := c.epoch.members.ID(column, slot)
				other := known[id].Command
				if !c.base.IsExecuted(id) && !free[id] && (other == nil || other.Footprint.Interferes(record.Command.Footprint)) {
					return true
				}
			}
		}
		return false
	}
	for hasChanged := true; hasChanged; {
		hasChanged = false
		for _, id := range ids {
			if free[id] && !known[id].NoOp && waits(known[id]) {
				free[id], hasChanged = false, true
			}
		}
	}
	if i := slices.IndexFunc(ids, func(id epaxos.InstanceID) bool { return free[id] }); i >= 0 {
		return violationf("durability", "%v is left out, although the disks have all that it depends on", ids[i])
	}
	return nil
}

// checkRealOrder checks that each command has come after the same interfering ones as in the run, with the same
// result. It then executes the commands on another copy of a disk, in the order of the run, and compares the states.
func (c *mergeCheck) checkRealOrder() *Violation {
	run := c.epoch.orderChecker
	if c.base.violation != nil {
		return c.base.violation
	}
	for _, id := range c.base.sequence {
		if run.commands[id] == nil {
			return violationf("order", "it executes %v, which no replica has executed", id)
		}
	}
	start := c.voters[0]
	replay, merged := &fixedOrder{}, newHostOrder()
	for _, id := range run.firstExecuted {
		if !c.base.IsExecuted(id) {
			continue
		}
		command := run.commands[id]
		if merged.interfering(command.Footprint) != run.positions[id].interferingBefore {
			return violationf("order", "it executes %v without a command that has come before it", id)
		}
		merged.add(id, command)
		if !slices.Contains(start.executed, id) {
			replay.vertices = append(replay.vertices, &graph.Vertex{ID: id, Command: command})
		}
	}
	config := c.sim.configOfCopy(start, c.disaster.rand)
	config.WrapCore, config.UnsavedBytesMax = replay.wrap, math.MaxInt
	node, err := replica.New(config)
	if err != nil {
		return violationf("integrity", "execute the commands in their real order: %v", err)
	}
	batch := storage.Batch{Group: []byte{0}}
	for _, w := range node.State().TakeWrites() {
		batch.Writes = append(batch.Writes, storage.Write(w))
	}
	if err := config.Store.Save(batch); err != nil || config.Store.Checksum() != c.Store.Checksum() {
		return violationf("order", "the state differs from that after the same commands in their real order (%v)", err)
	}
	return nil
}

// checkList checks that a write in the logs is listed unless the result has it, and with the right status.
func (c *mergeCheck) checkList() *Violation {
	listed := map[epaxos.InstanceID]replica.WriteStatus{}
	for _, w := range c.LeftOut {
		listed[w.Instance] = w.Status
		if c.base.IsExecuted(w.Instance) {
			return violationf("integrity", "%v is executed, and listed", w.Instance)
		}
	}
	ids, known := c.knownInstances()
	for _, id := range ids {
		want := replica.Undecided
		if c.hasEndedEpoch() {
			want = replica.Aborted
		} else if known[id].Phase == epaxos.Committed {
			want = replica.Committed
		}
		isInLearner := !c.source.isVoter && (c.isInResult(id) || c.sim.checker.isNoOp(id))
		if command := known[id].Command; command != nil && isWriteOfKeys(command) && listed[id] != want && !isInLearner {
			return violationf("durability", "%v is left out as %s, and listed as %q", id, want, listed[id])
		}
	}
	return nil
}

// isWriteOfKeys reports whether a command is a client's write, and not an operation on a session or a lease.
func isWriteOfKeys(command *epaxos.Command) bool {
	writes := func(a epaxos.Access) bool { return a.Space == epaxos.SpaceState && a.Mode != epaxos.Read }
	isSessionOp := func(r epaxos.Request) bool { return !r.Session.IsZero() && r.Number == 0 }
	f := command.Footprint
	return !f.IsControl() && slices.ContainsFunc(f, writes) && !slices.ContainsFunc(command.Requests, isSessionOp)
}

// count adds the cases of a merge that has passed its checks.
func (c *mergeCheck) count(cases *MergeCases) {
	addIf := func(counter *int, isCase bool) {
		if isCase {
			*counter++
		}
	}
	cases.Total++
	if c.err != nil {
		cases.Refused++
		return
	}
	isEarlier := func(d *survivingDisk) bool { return d.epoch != 0 && d.epoch != c.source.epoch }
	isCommitted := func(w replica.LeftOutWrite) bool { return w.Status == replica.Committed }
	addIf(&cases.IncomparableVoters, c.hasIncomparableVoters())
	addIf(&cases.BlockedCommits, slices.ContainsFunc(c.LeftOut, isCommitted))
	addIf(&cases.DifferentEpochs, slices.ContainsFunc(c.disaster.disks, isEarlier))
	addIf(&cases.LearnerAhead, !c.source.isVoter && len(c.voters) > 0)
	addIf(&cases.OldCopies, c.disaster.hasOldCopy)
	addIf(&cases.EpochEnds, c.hasEndedEpoch())
}

func (c *mergeCheck) hasIncomparableVoters() bool {
	lacks := func(a, b *survivingDisk) bool {
		return slices.ContainsFunc(b.executed, func(id epaxos.InstanceID) bool { return !slices.Contains(a.executed, id) })
	}
	return slices.ContainsFunc(c.voters, func(a *survivingDisk) bool {
		return slices.ContainsFunc(c.voters, func(b *survivingDisk) bool { return lacks(a, b) && lacks(b, a) })
	})
}

// observedOrder is the graph of a merge's base. It records what the base executes.
type observedOrder struct {
	*graph.Graph
	sim       *simulator
	store     storage.Store
	onStart   func(*observedOrder)
	sequence  []epaxos.InstanceID
	violation *Violation // about a result
}

func (o *observedOrder) wrap(
	core *epaxos.Replica, g *graph.Graph, _ *state.State,
) (replica.Core, replica.Order, error) {
	o.Graph = g
	o.onStart(o)
	return core, o, nil
}

func (o *observedOrder) Pop() *graph.Vertex {
	v := o.Graph.Pop()
	o.sequence = append(o.sequence, v.ID)
	return v
}

// observedMachine compares each result in a merge with that of the run.
type observedMachine struct {
	applicationMachine
	order *observedOrder
}

func (m *observedMachine) Apply(view execution.View, payload []byte) ([]byte, error) {
	result, err := m.applicationMachine.Apply(view, payload)
	v := m.order.Peek()
	// Compare addresses, because two requests may have the same payload.
	i := slices.IndexFunc(v.Command.Requests, func(r epaxos.Request) bool {
		return len(r.Payload) > 0 && &r.Payload[0] == &payload[0]
	})
	if want, isKnown := m.order.sim.checker.results[requestPosition{v.ID, i}]; isKnown && !bytes.Equal(result, want) {
		m.order.violation = violationf("order", "request %d of %v returns %x, and in the run %x", i, v.ID, result, want)
	}
	return result, err //nolint:wrapcheck // the caller wraps the error
}

// fixedOrder makes a node execute given commands, whatever its log has.
type fixedOrder struct {
	*graph.Graph // gets the decisions of the log, which the replay needs
	vertices     []*graph.Vertex
}

func (o *fixedOrder) wrap(core *epaxos.Replica, g *graph.Graph, _ *state.State) (replica.Core, replica.Order, error) {
	o.Graph = g
	return core, o, nil
}

func (o *fixedOrder) Peek() *graph.Vertex {
	if len(o.vertices) == 0 {
		return nil
	}
	return o.vertices[0]
}

func (o *fixedOrder) Pop() *graph.Vertex {
	v := o.vertices[0]
	o.vertices = o.vertices[1:]
	return v
}
