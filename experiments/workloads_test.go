package experiments

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestWorkloadWithoutResponsesIsALoss(t *testing.T) {
	o, err := Defaults("workloads")
	require.NoError(t, err)
	o.Protocols, o.Workloads = "epaxos,multipaxos", "txn"
	losses := madeUpReport(t, o, 0, 100).Findings[0].Items
	require.Len(t, losses, 1)
	require.Contains(t, losses[0], "median of writes ∞ (no response) against 100 ms")
}
