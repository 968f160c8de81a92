package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/wire"
)

// Executes control commands, which are for the service itself. They change the members, the users or the snapshots, or
// do work that the replicas have proposed, such as deleting expired keys. They are ordered like any other command, so
// all replicas execute them with the same result. The state machine does not see them.

// executeControl executes a control request. All replicas reject an invalid request.
func (n *Node) executeControl(v *graph.Vertex, request *epaxos.Request) (state.Result, error) {
	result := wire.ControlResult{Members: n.members}
	user, fault := n.state.SenderRights(request)
	if fault != nil {
		return state.Result{}, fault
	}
	c, err := wire.DecodeControl(request.Payload)
	switch {
	case err != nil:
		result.RefusalReason = "a malformed request"
	case !user.MaySend(c.Kind):
		return state.Result{Status: state.Forbidden}, nil
	case c.Kind == wire.ControlSnapshot:
		n.snapshots.AddPending(v.ID, user, v.Command.Footprint, c.TTLMillis)
		return state.Result{
			Value: wire.AppendSnapshotID(nil, wire.SnapshotID{LineageID: n.members.LineageID, Instance: v.ID}),
		}, nil
	case c.Kind == wire.ControlUser:
		return state.Result{Value: n.changeUser(v.ID, c.User)}, nil
	case c.Kind == wire.ControlConfirmUsers:
		fault, n.usersChanged = n.state.ConfirmUsers(), true
		return state.Result{Value: n.changeUser(v.ID, nil)}, fault
	case c.Kind == wire.ControlPurge:
		return n.executePurge(v.ID, request, c.Purge)
	case c.Kind == wire.ControlPurgeStep:
		return n.executePurgeStep(v.ID, request, c.PurgeStep)
	case c.Kind == wire.ControlBackup:
		n.recordBackup(request)
	case c.Kind == wire.ControlExpire:
		if v.ID.Replica != n.config.ID {
			n.timers.NotePeerExpiry(n.now, c.Timers)
		}
		fault = n.state.Expire(n.config.Machine, request, v.Command.Footprint, c.Timers)
	case c.Kind == wire.ControlSweep:
		fault = n.sessions.ExecuteSweep(c.Sweep)
	case c.Kind == wire.ControlProgram:
		fault = n.changeProgram(c.Program)
	case c.Kind == wire.ControlRaiseFloor:
		fault = n.state.RaiseTombstoneFloor(c.VersionFloor)
	case c.Kind == wire.ControlCollectTombstones:
		fault = n.state.CollectTombstones(string(c.From), string(c.End), c.VersionFloor)
	case n.isEpochEnding() || !v.Command.Footprint.EndsEpoch():
		result.RefusalReason = "a Reconfigure must be a command of its own"
	default:
		if err := n.members.ValidateNext(c.Members); err != nil {
			result.RefusalReason = err.Error()
			break
		}
		n.state.Put(epaxos.SpaceControl, epochs.MembersKey, wire.AppendMembers(nil, c.Members))
		n.saveAnchoring(c.Anchoring)
		n.nextMembers, result.Members = c.Members, *c.Members
	}
	return state.Result{Value: wire.AppendControlResult(nil, &result)}, fault
}
