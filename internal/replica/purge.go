package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// The state records the cutoffs of a purge, which hide changes from history and watches. This file tells the other
// places that have names or values of keys (rule H18 of docs/internals/protocol).

// executePurge executes a ControlPurge.
func (n *Node) executePurge(id epaxos.InstanceID, request *epaxos.Request, p *wire.Purge) (state.Result, error) {
	status, err := n.state.Purge(id, request.UnixMillis, p)
	if status == state.Executed {
		n.notePurged(p.Names)
	}
	return state.Result{Status: status}, err
}

// executePurgeStep executes a ControlPurgeStep. From wire.FormatOfErasure on, the first step is the whole purge.
func (n *Node) executePurgeStep(id epaxos.InstanceID, r *epaxos.Request, step *wire.PurgeStep) (state.Result, error) {
	names := []wire.PurgedName{{Name: step.Name, IsPrefix: !step.IsKey}}
	if n.members.Format >= wire.FormatOfErasure {
		return n.executePurge(id, r, &wire.Purge{Names: names})
	}
	n.notePurged(names)
	next, err := n.sessions.ExecutePurgeStep(id, step)
	return state.Result{Value: next}, err
}

func (n *Node) notePurged(names []wire.PurgedName) {
	n.snapshots.NotePurged(names)
	n.hasPurged = true
}

// TakePurged reports whether the state may include a purge that it lacked at the last call. The caller should then
// forget the names of keys that it keeps.
func (n *Node) TakePurged() bool {
	hasPurged := n.hasPurged
	n.hasPurged = false
	return hasPurged
}
