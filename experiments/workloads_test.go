package experiments

import (
	"strings"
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

// About 20 of these requests are writes, so their slowest one says nothing about the 99th percentile.
func TestShortRunStatesNothingAboutTheTail(t *testing.T) {
	o := shortOptions(t, "workloads")
	o.Protocols, o.Workloads, o.Load, o.RepeatCount = "epaxos,multipaxos", "b", "open:80", 2
	page, err := Run(t.Context(), o)
	require.NoError(t, err)
	require.NotContains(t, page.Findings[0].Evidence, "never")
	require.Contains(t, strings.Join(page.Findings[0].Items, ""), "median of writes and p99 of writes")
	require.Contains(t, page.Definitions, "increase --duration")
}
