package experiments

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPercentIsNotRoundedToNoneOrAll(t *testing.T) {
	require.Equal(t, []string{"0 %", "0.1 %", "0.2 %", "80 %", "99.5 %", "99.9 %", "100 %"},
		mapSlice([]float64{0, 0.03, 0.2, 80.2, 99.5, 99.97, 100}, percent))
}

func TestReportDefinesTheTermsThatItUses(t *testing.T) {
	page := madeUpReport(t, conflictOptions(t, "epaxos-plain,multipaxos", 100), 200, 100)
	for _, want := range []string{"Simulated.", "Conflicts are", "Plain EPaxos is", "Raft", "5 % slower"} {
		require.Contains(t, page.Definitions, want)
	}
	require.NotContains(t, page.Definitions, "as shipped")
	require.Contains(t, page.HTML(), `</figure>`+"\n"+`<p class="note">Simulated.`)
}
