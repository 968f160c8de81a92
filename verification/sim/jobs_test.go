package sim

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
)

// Rules I1 to I4. It runs seeds until they have had each case in which a choice is wrong or must be made again.
func TestChoicesUnderFaults(t *testing.T) {
	longtest.Slow(t)
	var total JobCases
	for seed := uint64(100); min(total.GivenUp, total.LostJobs, total.AfterNoOp, total.AfterEpoch, total.SharedAcks) == 0; seed++ {
		require.Less(t, seed, uint64(300), "the runs miss a case: %+v", total)
		options := Options{Seed: seed, Jobs: true}
		report, err := Run(options)
		if err != nil {
			t.Fatal(Explain(options, report, err, false))
		}
		total.add(report.Jobs)
	}
	t.Logf("%+v", total)
}
