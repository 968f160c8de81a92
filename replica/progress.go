package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/graph"
)

// Progress is what this replica knows about a command, for operators.
type Progress struct {
	epaxos.Progress
	Delay *graph.Delay // of a command that is committed and not executed
}

// Progress returns what this replica knows about a command. It returns false if it knows nothing, or has deleted it.
func (n *Node) Progress(id epaxos.InstanceID) (Progress, bool) {
	if n.core == nil {
		return Progress{}, false
	}
	p, known := n.epaxos.Progress(id)
	return Progress{p, n.graph.Delay(id)}, known
}

// Unexecuted returns the known commands that interfere with a footprint and that this replica has not executed.
func (n *Node) Unexecuted(f epaxos.Footprint) []epaxos.InstanceID {
	if n.core == nil {
		return nil
	}
	return n.epaxos.Unexecuted(f)
}

// DelayedBy returns the limit that delays a request which was not proposed yet, or 0.
func (n *Node) DelayedBy(id epaxos.ProposalID) epaxos.Limit {
	if n.core == nil {
		return 0
	}
	return n.epaxos.DelayedBy(id)
}

// Proposed returns the commands that this replica has proposed in this turn. Their first records are on disk. It is valid
// until the next Save.
func (n *Node) Proposed() []epaxos.Proposed { return n.proposed }
