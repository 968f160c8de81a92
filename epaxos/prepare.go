package epaxos

// What the leader of an instance needs to complete its requests (docs/internals/protocol, rules Y4, Y6 and I1).

// Draft is a command that is about to become an instance.
type Draft struct {
	ID      InstanceID
	Command *Command
	// These have one element for each request. Footprints is only valid during the call. After a no-op, it repeats the
	// footprint of the whole command.
	Proposals  []ProposalID
	Footprints []Footprint
	// ChoiceBytes is the room for Choice.Bytes. The last key that is chosen may exceed it (rule I3).
	ChoiceBytes int
}

// SetPrepare sets a function that returns the command for each instance that this replica creates. It may only change
// the Effects of the requests, in a copy, and use Command.WithChoices. It may call OpenCommands, OpenChoices and
// HasForwarded, and no other method.
func (r *Replica) SetPrepare(prepare func(Draft) *Command) { r.prepare = prepare }

// prepareCommand returns the command that the next instance proposes for a group.
func (r *Replica) prepareCommand(g *commandGroup, command *Command, proposals []ProposalID) *Command {
	if r.prepare == nil {
		return command
	}
	footprints := clearForReuse(r.scratchFootprints)
	for _, p := range g.commands {
		for range p.command.Requests {
			footprints = append(footprints, p.command.Footprint)
		}
	}
	command = r.prepare(Draft{
		ID: r.members.ID(r.column, r.nextSlot), Command: command, Proposals: proposals, Footprints: footprints,
		ChoiceBytes: r.roomForChoices(command),
	})
	r.scratchFootprints = clearForReuse(footprints)
	return command
}

// OpenCommands returns the known commands that interfere with a footprint and are not executed, with their current
// dependencies. Unless within is nil, it only returns those that these dependencies cover.
func (r *Replica) OpenCommands(f Footprint, within Dependencies) (open []Decision) {
	if r.conflictsAreExecuted(f) {
		return nil
	}
	for _, at := range r.index.Above(f, r.appliedPrefix) {
		in := r.instances.at(at.Column, at.Slot)
		hasCommand := in != nil && in.command != nil && !in.noOp
		if !hasCommand || in.executed {
			continue
		}
		if within == nil || within.Covers(at.Column, at.Slot) {
			open = append(open, Decision{ID: in.id, Command: in.command, Deps: in.deps})
		}
	}
	return open
}
