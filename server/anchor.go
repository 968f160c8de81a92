package server

import (
	"slices"

	"github.com/epaxos/epaxos/epaxos"
)

// What an operator learns about the anchor, its deputies and the home (rules N1 and N9 of docs/internals/protocol).

// logAnchoring logs what has changed between two statuses.
func (l *loop) logAnchoring(before, now *Status) {
	name := func(id epaxos.ReplicaID) string { return nameOf(&now.Members, id) }
	hasNewAnchoring := now.Anchor != before.Anchor || !slices.Equal(now.Deputies, before.Deputies)
	switch {
	case now.Home == 0: // it does not vote
	case hasNewAnchoring && now.Anchor == 0:
		l.log.Info("the cluster has no anchor any more", "home", name(now.Home))
	case hasNewAnchoring:
		deputies := make([]string, len(now.Deputies))
		for i, id := range now.Deputies {
			deputies[i] = name(id)
		}
		l.log.Info("the cluster has a new anchor", "anchor", name(now.Anchor), "deputies", deputies)
	case now.Anchor == 0 || now.Home == before.Home:
	case now.Home == now.Anchor:
		l.log.Info("the anchor leads the busy keys again", "anchor", name(now.Anchor))
	default:
		l.log.Info("another voter leads the busy keys, because the anchor or a deputy is down, slow, lossy or far away",
			"home", name(now.Home), "anchor", name(now.Anchor))
	}
}

// anchorRoles emits a sample for the anchor, each deputy, and the home.
func anchorRoles(s *Status, emit emitFunc) {
	emitRole := func(id epaxos.ReplicaID, role string) {
		if id != 0 {
			emit(1, role, nameOf(&s.Members, id))
		}
	}
	emitRole(s.Anchor, "anchor")
	for _, id := range s.Deputies {
		emitRole(id, "deputy")
	}
	emitRole(s.Home, "home")
}
