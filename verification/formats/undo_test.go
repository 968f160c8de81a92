package formats

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// checkUndo takes back requests that a program of format level 3 has recorded. See write_history in create.sh.
func checkUndo(t *testing.T, admin, clerk *clients.Client) {
	ctx := t.Context()
	deletes, small := clients.Selection{OnlyDeletes: true}, clients.SingleKey("history/small")

	// The files say neither how many keys a request has changed, nor its command.
	_, err := clerk.PlanUndo(ctx, small, deletes)
	require.ErrorIs(t, err, clients.ErrForbidden)
	_, err = admin.PlanUndo(ctx, small, clients.Selection{Command: "txn"})
	require.ErrorIs(t, err, clients.ErrHistoryGap)

	undo, err := admin.PlanUndo(ctx, small, deletes)
	require.NoError(t, err)
	defer undo.Close()
	require.NoError(t, undo.Apply(ctx, nil))
	require.Equal(t, "second", value(t, admin, "history/small"))
	require.Equal(t, strings.Repeat("0123456789", 500), value(t, admin, "history/large"), "the other key of the request")

	// The attempt of a job is final, although nothing in the files says so.
	undo, err = admin.PlanUndo(ctx, clients.Prefix("running"), clients.Selection{})
	require.NoError(t, err)
	defer undo.Close()
	require.NoError(t, undo.Apply(ctx, nil))
	require.NotEmpty(t, undo.Steps())
	for pair := range admin.Scan(ctx, clients.Prefix("running")) {
		t.Errorf("the acknowledged job is back: %q", pair.Key)
	}
}
