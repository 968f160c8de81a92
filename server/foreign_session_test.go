package server_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/server/servertest"
)

// Rule O8. A client that has outlived a restore only opens a new session if it is told that its session is gone.
func TestSessionOfAnotherLineageIsGone(t *testing.T) {
	t.Parallel()
	ctx, client := testContext(t), servertest.Start(t)
	foreign := clients.RequestID{Session: clients.SessionID{1, 2, 3, 4, 5}, Number: 1}
	_, err := client.Put(clients.WithRequestID(ctx, foreign), "k", nil)
	require.ErrorIs(t, err, clients.ErrSessionExpired, "violation of progress: the client keeps its session")
	require.Equal(t, clients.Unknown, clients.OutcomeOf(err))
}
