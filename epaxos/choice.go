package epaxos

import "slices"

// A request can leave some of its keys to the leader of its instance (docs/internals/protocol, rules I1 to I4). The
// core knows nothing about these keys, but it keeps them out of the windows, and drops them before another proposal.

// Choice has the keys that a leader has chosen for a request. It is empty until the request has an instance. The first
// access of the request writes the prefix of all keys that can be chosen, as a single key.
type Choice struct {
	KeysMax int      // how many keys the request can use
	Keys    []string // the footprint of the command ends with a write of each, in the order of the requests
	Next    string   // the key that the leader would have tried next, if any; the footprint need not have it
	Bytes   int      // the size of the keys with their values, which counts as if the payload contained them
}

// HasChoice reports whether a request of the command leaves keys to its leader.
func (c *Command) HasChoice() bool {
	for i := range c.Requests {
		if c.Requests[i].Choice != nil {
			return true
		}
	}
	return false
}

// WithChoices returns a command without chosen keys as its leader proposes it. choices has an element for each request
// with a Choice.
func (c *Command) WithChoices(choices []Choice) *Command {
	chosen := &Command{Requests: slices.Clone(c.Requests), Footprint: slices.Clone(c.Footprint)}
	for i := range chosen.Requests {
		if request := &chosen.Requests[i]; request.Choice != nil {
			choices[0].KeysMax = request.Choice.KeysMax
			request.Choice, choices = &choices[0], choices[1:]
			for _, key := range request.Choice.Keys {
				chosen.Footprint = append(chosen.Footprint, Access{Mode: Write, Key: key})
			}
		}
	}
	return chosen
}

// WithoutChoices is the inverse of WithChoices. Otherwise, the footprint would grow with each proposal of a request.
func (c *Command) WithoutChoices() *Command {
	if !c.HasChoice() {
		return c
	}
	open := &Command{Requests: slices.Clone(c.Requests)}
	ownAccesses := len(c.Footprint)
	for i := range open.Requests {
		if request := &open.Requests[i]; request.Choice != nil {
			ownAccesses -= len(request.Choice.Keys)
			request.Choice = &Choice{KeysMax: request.Choice.KeysMax}
		}
	}
	open.Footprint = slices.Clip(c.Footprint[:max(ownAccesses, 0)])
	return open
}

// choiceKeysMax returns the sum of Choice.KeysMax over the requests of a command.
func (c *Command) choiceKeysMax() (sum int) {
	for i := range c.Requests {
		if choice := c.Requests[i].Choice; choice != nil {
			sum += choice.KeysMax
		}
	}
	return sum
}

// chosenBytes returns the sum of Choice.Bytes over the requests of a command.
func (c *Command) chosenBytes() (sum int) {
	for i := range c.Requests {
		if choice := c.Requests[i].Choice; choice != nil {
			sum += choice.Bytes
		}
	}
	return sum
}

// countChoices adds the choices of a command to the bytes in flight (sign 1), or subtracts them (sign -1). It returns
// the rest of the command, which alone has windows (rule I3).
func (r *Replica) countChoices(c *Command, sign int) *Command {
	r.admission.inFlightBytes += sign * c.chosenBytes()
	return c.WithoutChoices()
}

// roomForChoices returns Draft.ChoiceBytes. Only other choices count, or large writes could leave no room at any time.
func (r *Replica) roomForChoices(c *Command) int {
	if !c.HasChoice() {
		return 0
	}
	room := r.admission.limits.InFlightBytes
	for in := range r.instances.between(r.column, r.appliedPrefix[r.column]+1, r.nextSlot-1) {
		if in.isLedHere && !in.executed {
			room -= in.command.chosenBytes()
		}
	}
	return room
}

// size returns the number of bytes in the keys of a choice, which may be nil.
func (c *Choice) size() int {
	if c == nil {
		return 0
	}
	size := len(c.Next)
	for _, key := range c.Keys {
		size += len(key)
	}
	return size
}

// OpenChoices returns the keys with a prefix that any leader has chosen for a command that is not executed.
func (r *Replica) OpenChoices(prefix string) map[string]bool {
	keys := map[string]bool{}
	for _, open := range r.OpenCommands(Footprint{{Mode: Write, Key: prefix}}, nil) {
		for i := range open.Command.Requests {
			if choice := open.Command.Requests[i].Choice; choice != nil {
				for _, key := range choice.Keys {
					keys[key] = true
				}
			}
		}
	}
	return keys
}

// canCombineOnPrefix reports whether a command with a choice can share an instance with others of its prefix (rule L9).
// They all write that key, so their other keys must not bring further conflicts or local readers to the instance. The
// commands of this leader do not count, because they take the fast path one after the other.
func (r *Replica) canCombineOnPrefix(c *Command) bool {
	f := c.Footprint
	if c.Requests[0].Choice == nil || c.Requests[0].BudgetBytes > 0 || len(f) > packedAccessesMax || f.isWide() {
		return false
	}
	for i := 1; i < len(f); i++ {
		if f[i].Space == SpaceState && r.hasOpenConflictOfPeer(f[i:i+1]) {
			return false
		}
	}
	return r.grants.ranges.affectedReaders(f) == r.grants.ranges.affectedReaders(f[:1])
}

// hasOpenConflictOfPeer reports whether the newest interfering command of any other leader is not executed.
func (r *Replica) hasOpenConflictOfPeer(f Footprint) bool {
	clear(r.scratchDeps)
	r.index.Raise(f, r.scratchDeps)
	for column, slot := range r.scratchDeps {
		if column == r.column || slot <= r.appliedPrefix[column] {
			continue
		}
		if in := r.instances.at(column, slot); in != nil && !in.executed {
			return true
		}
	}
	return false
}
