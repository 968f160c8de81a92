package formats

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// What format level 4 has added to stored data must keep its meaning. See write_cutoffs and write_marks in create.sh,
// and useLevel4 in ./writer.

func (c *cluster) checkLevel4(t *testing.T, f fixture) {
	admin := c.dial(t, "client.yaml")
	checkHistory(t, f, admin, "marked", 3)

	require.Empty(t, oldValues(t, admin, "hidden/purged"))
	require.Equal(t, []string{"secret"}, oldValues(t, admin, "hidden/earlier"))
	require.Empty(t, oldValues(t, c.dial(t, "newcomer.yaml"), "hidden/earlier"), "it was gone before the right")

	for _, key := range []string{"marked/final", "redis/0/lock", "replay/bill", "replay/lock"} {
		require.Equal(t, []clients.UndoAction{clients.UndoSkip}, plannedActions(t, admin, key, clients.Selection{}), key)
	}
	puts := clients.Selection{Command: "put"}
	require.Equal(t, []clients.UndoAction{clients.UndoDone}, plannedActions(t, admin, "marked/undone", puts))

	// The key itself says that it is a lock, so a new change is final, too.
	_, err := admin.Delete(t.Context(), "redis/0/lock")
	require.NoError(t, err)
	deletes := clients.Selection{OnlyDeletes: true}
	require.Equal(t, []clients.UndoAction{clients.UndoSkip}, plannedActions(t, admin, "redis/0/lock", deletes))

	explained := oldJobs{t: t, client: admin}.failed("explained")
	require.Len(t, explained, 1)
	require.Equal(t, "no such address", explained[0].Reason)

	require.Equal(t, "replay/bill/2", value(t, admin, "replay/bill"), "a reverse scan that was only in the logs")
}

// oldValues returns the values that the history of a key shows as overwritten.
func oldValues(t *testing.T, client *clients.Client, key string) (values []string) {
	for change, err := range client.History(t.Context(), clients.SingleKey(key), time.Time{}) {
		require.NoError(t, err)
		if change.Old != nil {
			values = append(values, string(change.Old.Value))
		}
	}
	return values
}

// plannedActions returns what an undo would do with the changes of a key.
func plannedActions(t *testing.T, client *clients.Client, key string, s clients.Selection) (all []clients.UndoAction) {
	undo, err := client.PlanUndo(t.Context(), clients.SingleKey(key), s)
	require.NoError(t, err)
	defer undo.Close()
	for _, step := range undo.Steps() {
		if step.Key == key {
			all = append(all, step.Action)
		}
	}
	return all
}
