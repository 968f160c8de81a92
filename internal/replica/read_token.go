package replica

import (
	"github.com/epaxos/epaxos/internal/wire"
)

// Each answer has a token, which names the commands that this replica has executed. A client sends it with its next
// session read, and the replica that gets the read waits until it has executed these commands. So the client never sees
// older data than before, even at another replica (rules Q4 and Q8 in docs/internals/protocol).

// ErrOtherLineage means that a token or a snapshot belongs to a different lineage of the cluster, in which the same
// instance IDs refer to other commands.
var ErrOtherLineage = wire.Refuse(wire.CodeOtherLineage,
	"it belongs to another lineage: the cluster was restored from a "+
		"snapshot, or continued by a single replica")

// fromOtherLineage reports whether a token belongs to a different lineage (rule Q8).
func (e *epoch) fromOtherLineage(t *wire.ReadToken) bool {
	return t.Epoch != 0 && t.LineageID != e.members.LineageID
}

// fromEarlierEpoch reports whether a token belongs to an earlier epoch. If so, this replica has executed all instances
// that it covers.
func (e *epoch) fromEarlierEpoch(t wire.ReadToken) bool { return t.Epoch < e.members.Epoch }

// setTokens adds a token to all answers, except for reads of a snapshot. It covers all instances that have been
// executed here.
func (e *epoch) setTokens(answers []Answer) {
	if len(answers) == 0 || e.graph == nil {
		return
	}
	token := wire.ReadToken{LineageID: e.members.LineageID, Epoch: e.members.Epoch, Deps: e.graph.HighestExecuted()}
	for i := range answers {
		if !answers[i].readsSnapshot {
			answers[i].Token = token
		}
	}
}
