package epaxos

// How a replica responds to a peer that has missed decisions (docs/internals/protocol, L). liveness.go sends the
// requests.

func (r *Replica) onFetch(from int, m Fetch) bool {
	if len(m.IDs) > fetchInstancesMax {
		return false
	}
	var pending []InstanceID
	bytes := 0
	for _, id := range m.IDs {
		if r.isTruncated(id) {
			r.send(from, Truncated{ID: id})
			break
		}
		switch in := r.lookup(id); {
		case in == nil:
		case in.phase != Committed:
			if r.canFinish(in.round) {
				pending = append(pending, id)
			}
		case in.noOp:
			r.sendDecision(from, in, in.value())
		case m.OmitCommands:
			r.sendDecision(from, in, Value{Kind: Known})
		case bytes < fetchBytesMax: // the last command that is sent may exceed the limit
			bytes += in.command.Size()
			r.sendDecision(from, in, in.value())
		}
	}
	if len(pending) > 0 {
		r.send(from, Pending{IDs: pending})
	}
	return true
}

// canFinish reports whether this replica leads an attempt, and can reach a quorum that has not refused it.
func (r *Replica) canFinish(o *round) bool {
	if o == nil || r.epochEnded {
		return false
	}
	reachable := 1
	for column := range r.peers {
		if r.isResponsive(column) && !o.refusals.has(column) {
			reachable++
		}
	}
	return reachable >= r.members.SlowQuorum()
}

// onPending postpones the recovery of instances that another replica is about to commit (rule L15).
func (r *Replica) onPending(m Pending) bool {
	if len(m.IDs) > fetchInstancesMax {
		return false
	}
	for _, id := range m.IDs {
		if in := r.lookup(id); in != nil && in.phase != Committed {
			in.progressAt = r.now
		}
	}
	return true
}

// onTryRecover handles a request to recover some instances, sent by a replica that expects this one to be the first
// in line. The request is ignored if this replica would not start a recovery on its own, so that a confused peer
// cannot trigger recoveries.
func (r *Replica) onTryRecover(from int, m TryRecover) bool {
	if len(m.IDs) > tryRecoverInstancesMax {
		return false
	}
	for _, id := range m.IDs {
		if r.isTruncated(id) {
			r.send(from, Truncated{ID: id})
			continue
		}
		in := r.getOrCreateIfValid(id)
		if in == nil {
			return false
		}
		if in.phase == Committed {
			r.sendDecision(from, in, in.value().withoutLargeCommand())
			continue
		}
		r.scheduleTimeout(in)
		r.considerRecovery(in)
	}
	return true
}
