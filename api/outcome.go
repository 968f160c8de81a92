package api

import (
	"github.com/epaxos/epaxos/internal/wire"
)

// Outcome specifies whether a failed operation took effect. This determines whether the caller can repeat the
// operation.
type Outcome uint8

const (
	// Applied means that the operation took effect, exactly once.
	Applied = Outcome(wire.OutcomeApplied)
	// NotApplied means that the operation had no effect and never will.
	NotApplied = Outcome(wire.OutcomeNotApplied)
	// Unknown means that the operation may have taken effect, or may still do so. See clients.Client.Outcome.
	Unknown = Outcome(wire.OutcomeUnknown)
)

// String returns a short description that is used in error messages.
func (o Outcome) String() string {
	switch o {
	case Applied:
		return "applied"
	case NotApplied:
		return "not applied"
	default:
		return "outcome unknown"
	}
}
