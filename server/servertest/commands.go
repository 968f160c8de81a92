package servertest

import (
	"testing"

	"github.com/epaxos/epaxos/execution"
)

// machine returns the state machine for a start. Except in benchmarks, it runs each typed command several times.
func (c *Cluster) machine() execution.StateMachine {
	_, isBenchmark := c.t.(*testing.B)
	if m, ok := c.Machine.(interface{ Rehearsing() execution.StateMachine }); ok && !isBenchmark {
		return m.Rehearsing()
	}
	return c.Machine
}
