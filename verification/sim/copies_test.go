package sim_test

import (
	"cmp"
	"fmt"
	"testing"

	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/sim"
)

func TestCopiesOfDisks(t *testing.T) {
	longtest.Slow(t)
	var total sim.Report
	oldCopies := cmp.Or(*sim.RunsFlag, longtest.Pick(2, 10))
	runClustersUntil(t, &total, sim.Options{Copies: true},
		func() bool { return total.OldCopies >= oldCopies && total.ConfirmedCopies > 0 },
		func() string {
			return fmt.Sprintf("%d clusters, %d old copies, %d confirmed ones", total.Seeds, total.OldCopies, total.ConfirmedCopies)
		})
}
