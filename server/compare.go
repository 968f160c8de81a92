package server

import (
	"fmt"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/replica"
)

// addComparison adds the result of the last comparison to a status, with a warning if the states differ.
func (s *Server) addComparison(status *Status, c *replica.Comparison) {
	if c.Snapshot.IsZero() {
		return
	}
	status.Comparison = &clients.ComparisonStatus{
		AgeMS: (s.now() - c.At).Milliseconds(), Checksum: fmt.Sprintf("%016x", c.Sum),
		Equal: c.Equal, Different: c.Different, Majority: c.Majority,
	}
	switch {
	case !c.Majority:
		status.Warnings = append(status.Warnings, fmt.Sprintf("the data of replicas %d differs from the data here, and "+
			"no majority agrees: see \"The replicas have different data\" in docs/operations.md", c.Different))
	case len(c.Different) > 0:
		status.Warnings = append(status.Warnings,
			fmt.Sprintf("the data of replicas %d differs from that of the majority: replace them", c.Different))
	}
}
