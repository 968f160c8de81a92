package replica

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/epaxos/epaxos/deps"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The second stage of a merge starts the node of one voter, the base, and gives its graph the commands and decisions
// in the logs of all voters (rules Z2 and Z3). The node never gets a turn, so it neither votes nor proposes.

// errOldCopy means that a disk lacks commands that all voters had executed.
var errOldCopy = errors.New("it is an old copy")

// decisionSet contains the decisions of several logs, without their commands.
type decisionSet struct {
	ids  []epaxos.InstanceID // in the order of the logs
	byID map[epaxos.InstanceID]decision
}

type decision struct {
	isNoOp bool
	deps   epaxos.Dependencies
	from   *mergedDisk
}

// mergedVoters is the state of a base that has executed all it can.
type mergedVoters struct {
	disks     []*mergedDisk
	node      *Node // of the base
	decisions *decisionSet

	// The instances whose command is in some log, and that the base had not executed by itself.
	commandIDs []epaxos.InstanceID
	commands   map[epaxos.InstanceID]*epaxos.Command
}

// mergeVoters merges the voters of one epoch. It returns nil if there are none.
func mergeVoters(disks []*mergedDisk) (*mergedVoters, error) {
	if len(disks) == 0 {
		return nil, nil
	}
	decisions, err := readDecisions(disks)
	if err != nil {
		return nil, err
	}
	// The voter that has executed most has the least work left.
	slices.SortStableFunc(disks, func(a, b *mergedDisk) int { return cmp.Compare(b.executedCount(), a.executedCount()) })
	var refusals []error
	for _, base := range disks {
		m := &mergedVoters{disks: disks, decisions: decisions, commands: map[epaxos.InstanceID]*epaxos.Command{}}
		err := m.executeOn(base)
		if err == nil {
			return m, nil
		}
		err = fmt.Errorf("continue with the state of %s: %w", base.Name, err)
		if !errors.Is(err, errOldCopy) {
			return nil, err
		}
		refusals = append(refusals, err)
	}
	return nil, fmt.Errorf("%w: %w", ErrCannotMerge, errors.Join(refusals...))
}

func readDecisions(disks []*mergedDisk) (*decisionSet, error) {
	set := &decisionSet{byID: map[epaxos.InstanceID]decision{}}
	for _, d := range disks {
		err := d.scanRecords(func(r *epaxos.Record) error {
			if r.Phase != epaxos.Committed {
				return nil
			}
			return set.add(r.ID, decision{isNoOp: r.NoOp, deps: r.Deps, from: d})
		})
		if err != nil {
			return nil, err
		}
	}
	return set, nil
}

func (s *decisionSet) add(id epaxos.InstanceID, d decision) error {
	known, isKnown := s.byID[id]
	switch {
	case !isKnown:
		s.ids = append(s.ids, id)
		s.byID[id] = d
	case known.isNoOp != d.isNoOp, !d.isNoOp && !known.deps.Equal(d.deps):
		return fmt.Errorf("%w: %s and %s have different decisions for command %v: leave out one of them",
			ErrCannotMerge, known.from.Name, d.from.Name, id)
	}
	return nil
}

// executeOn executes all that the logs allow on the state of a base, and saves the result in its store.
func (m *mergedVoters) executeOn(base *mergedDisk) (err error) {
	if m.node, err = New(base.Config); err != nil {
		return err
	}
	for _, d := range m.disks {
		if err := d.scanRecords(m.addCommand); err != nil {
			return err
		}
	}
	for _, id := range m.commandIDs {
		m.node.graph.Learn(id, m.commands[id])
	}
	for _, id := range m.decisions.ids {
		switch d := m.decisions.byID[id]; {
		case d.isNoOp:
			m.node.order.Commit(id, nil, d.deps)
		case m.commands[id] != nil:
			m.node.order.Commit(id, m.commands[id], d.deps)
		}
	}
	if err := m.execute(); err != nil {
		return err
	}
	for _, d := range m.disks {
		if err := m.checkIncludes(d); err != nil {
			return err
		}
	}
	return m.saveState()
}

func (m *mergedVoters) addCommand(r *epaxos.Record) error {
	if r.Command != nil && m.commands[r.ID] == nil && !m.node.graph.IsExecuted(r.ID) {
		m.commandIDs = append(m.commandIDs, r.ID)
		m.commands[r.ID] = r.Command
	}
	return nil
}

// execute executes commands until none can run, or one ends the epoch.
func (m *mergedVoters) execute() error {
	n := m.node
	executed := deps.New(n.membership.N())
	for !n.isEpochEnding() {
		if n.hasTooMuchUnsaved() {
			if err := m.saveState(); err != nil {
				return err
			}
		}
		v := n.order.Peek()
		if v == nil {
			break
		}
		if err := m.checkIsOrdered(v, executed); err != nil {
			return err
		}
		if _, err := n.apply(v); err != nil {
			return fmt.Errorf("execute %v: %w", v.ID, err)
		}
		n.state.TakeChanges() // nobody watches them
		n.order.Pop()
	}
	return nil
}

// checkIsOrdered checks that a dependency orders a command with each interfering one that the merge has executed. It
// then adds the command to their index.
func (m *mergedVoters) checkIsOrdered(v *graph.Vertex, executed *deps.Index) error {
	membership := m.node.membership
	column, _ := membership.Column(v.ID.Replica)
	for _, other := range executed.Above(v.Command.Footprint, m.decisions.byID[v.ID].deps) {
		if id := membership.ID(other.Column, other.Slot); !m.decisions.byID[id].deps.Covers(column, v.ID.Slot) {
			return fmt.Errorf("%w, and cannot order the commands %v and %v", errOldCopy, id, v.ID)
		}
	}
	executed.Insert(column, v.ID.Slot, v.Command.Footprint)
	return nil
}

// checkIncludes checks that the base has executed all that a disk has.
func (m *mergedVoters) checkIncludes(d *mergedDisk) error {
	g := m.node.graph
	isMissing := func(id epaxos.InstanceID) bool { return !g.IsExecuted(id) }
	if !g.Executed().CoversAll(d.marks.Executed()) || slices.ContainsFunc(d.marks.ExecutedAbove(), isMissing) {
		return fmt.Errorf("%w, and lacks commands that %s has executed and no longer has in its log", errOldCopy, d.Name)
	}
	return nil
}

// saveState saves the changed keys of the base. It saves no executed marks, because no node starts on this store again.
func (m *mergedVoters) saveState() error {
	n := m.node
	batch := storage.Batch{Group: wire.AppendGroup(nil, &wire.Group{})}
	for _, w := range n.state.TakeWrites() {
		batch.Writes = append(batch.Writes, storage.Write(w))
	}
	if err := n.config.Store.Save(batch); err != nil {
		return fmt.Errorf("save the merged state: %w", err)
	}
	n.state.MarkSaved()
	return nil
}

// hasBlockedEpochEnd reports whether a valid Reconfigure is committed, and the epoch has not ended for the base. It or
// an earlier one has then ended the epoch elsewhere, or would have.
func (m *mergedVoters) hasBlockedEpochEnd() bool {
	return !m.node.isEpochEnding() && slices.ContainsFunc(m.commandIDs, func(id epaxos.InstanceID) bool {
		command := m.commands[id]
		if d, isCommitted := m.decisions.byID[id]; !isCommitted || d.isNoOp || !command.Footprint.EndsEpoch() {
			return false
		}
		c, err := wire.DecodeControl(command.Requests[0].Payload)
		return err == nil && c.Kind == wire.ControlReconfigure && m.node.members.ValidateNext(c.Members) == nil
	})
}
