package sim

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
)

// Violation is an invariant that does not hold.
type Violation struct {
	Seed      uint64
	Invariant string   // its name, such as "agreement"
	Text      string   // a description with the instances and replicas involved
	Trace     []string // all lines, if the run recorded a trace
}

// Error implements error. It does not include the trace.
func (v *Violation) Error() string {
	return fmt.Sprintf("seed %d: violation of %s: %s", v.Seed, v.Invariant, v.Text)
}

// replicaOf returns the ID of the replica on a host.
func replicaOf(host int) epaxos.ReplicaID { return epaxos.ReplicaID(host + 1) }

// hostOf returns the host of a replica.
func hostOf(id epaxos.ReplicaID) int { return int(id) - 1 }

// failf records a violation and ends the run. If there is already one, it is ignored.
func (sim *simulator) failf(invariant, format string, args ...any) {
	if sim.err == nil {
		sim.err = &Violation{
			Seed: sim.options.Seed, Invariant: invariant, Text: fmt.Sprintf(format, args...),
		}
	}
}

// violationf returns a violation of an invariant.
func violationf(invariant, format string, args ...any) *Violation {
	return &Violation{Invariant: invariant, Text: fmt.Sprintf(format, args...)}
}

// failOn ends the run if v is not nil.
func (sim *simulator) failOn(v *Violation) {
	if v != nil {
		sim.failf(v.Invariant, "%s", v.Text)
	}
}
