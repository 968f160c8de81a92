package sim

import "github.com/epaxos/epaxos/epaxos"

// pointKey is a key with its space.
type pointKey struct {
	space epaxos.Space
	key   string
}

// isWide reports whether an access may cover several keys.
func isWide(a *epaxos.Access) bool { return a.Range || a.Mode == epaxos.Everything }

// visibilityChecker checks that if two commands interfere, there is a dependency between them. To find interfering
// commands, we compare a new decision with those for the same keys. If a command has a range, it is compared with all
// others.
type visibilityChecker struct {
	members        epaxos.Membership
	decisionsByKey map[pointKey][]*epaxos.Decision
	rangeDecisions []*epaxos.Decision
	allDecisions   []*epaxos.Decision
	exempt         func(epaxos.InstanceID) bool // reports whether later commands need not depend on an instance (rule K4)
}

func newVisibilityChecker(m epaxos.Membership) *visibilityChecker {
	return &visibilityChecker{
		members: m, decisionsByKey: map[pointKey][]*epaxos.Decision{},
		exempt: func(epaxos.InstanceID) bool { return false },
	}
}

// onDecision checks a new decision. No-ops need no order.
func (v *visibilityChecker) onDecision(d *epaxos.Decision) *Violation {
	if d.Command == nil {
		return nil
	}
	wide := false
	broken := v.checkVisibleToOthers(d, v.rangeDecisions)
	for i := range d.Command.Footprint {
		access := &d.Command.Footprint[i]
		if isWide(access) {
			wide = true
			continue
		}
		key := pointKey{access.Space, access.Key}
		if broken == nil {
			broken = v.checkVisibleToOthers(d, v.decisionsByKey[key])
		}
		v.decisionsByKey[key] = append(v.decisionsByKey[key], d)
	}
	if wide {
		v.rangeDecisions = append(v.rangeDecisions, d)
		if broken == nil {
			broken = v.checkVisibleToOthers(d, v.allDecisions)
		}
	}
	v.allDecisions = append(v.allDecisions, d)
	return broken
}

func (v *visibilityChecker) checkVisibleToOthers(d *epaxos.Decision, others []*epaxos.Decision) *Violation {
	for _, other := range others {
		if other == d || v.depends(d, other) || v.depends(other, d) ||
			!d.Command.Footprint.Interferes(other.Command.Footprint) || v.exempt(other.ID) {
			continue
		}
		return violationf("visibility", "%v deps=%s %v and %v deps=%s %v interfere, and neither depends on the other",
			d.ID, v.members.FormatDeps(d.Deps), d.Command,
			other.ID, v.members.FormatDeps(other.Deps), other.Command)
	}
	return nil
}

func (v *visibilityChecker) depends(d, on *epaxos.Decision) bool {
	column, votes := v.members.Column(on.ID.Replica)
	return votes && d.Deps.Covers(column, on.ID.Slot)
}
