package graph

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/share"
)

// gapCapacity returns the number of gaps in the executed instances that the users share. Each command that waits can
// be a gap, so it exceeds what all leaders have in flight by default (rule L5). A watch token has room for about twice
// the largest result.
func gapCapacity(voters int) int {
	const gapsPerVoter, votersMax = 1024, 7
	return gapsPerVoter * (min(voters, votersMax) + 1)
}

// gapTable counts the gaps in the executed instances (rule X13). A gap counts for the user of the command that follows
// it, because this command has overtaken it.
type gapTable struct {
	users    map[epaxos.InstanceID]string // by the last instance of each gap
	shares   *share.Pool
	capacity int
}

func newGapTable(capacity int) gapTable {
	return gapTable{users: map[epaxos.InstanceID]string{}, shares: share.NewPool(capacity), capacity: capacity}
}

// noteExecuted updates the gaps for an instance of a column. The command of a no-op is nil.
func (t *gapTable) noteExecuted(c *column, id epaxos.InstanceID, cmd *epaxos.Command) {
	if user, ok := t.users[id]; ok {
		delete(t.users, id)
		t.shares.Add(user, -1)
	}
	if id.Slot--; cmd != nil && c.vertexAt(id.Slot) != executedVertex {
		t.users[id] = originatorOf(cmd)
		t.shares.Add(t.users[id], 1)
	}
}

// hasRoom reports whether a command may add a gap. No part is reserved, because the graph knows no rights.
func (t *gapTable) hasRoom(cmd *epaxos.Command) bool {
	return t.shares.Room(originatorOf(cmd), true) > 0
}

// originatorOf returns the user whose share a command uses. A user and its expiries have one share, because two would
// leave nothing.
func originatorOf(cmd *epaxos.Command) string {
	if accountOf(cmd) == severalUsers {
		return severalUsers
	}
	return cmd.Requests[0].Originator()
}
