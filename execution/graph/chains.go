package graph

import (
	"cmp"
	"slices"
	"time"
)

// A committed command can depend on one that was proposed later, and that one on a still later one. Nothing in such a
// chain is executed for as long as it grows (rule X17).

// extendChain records that the vertices on the stack wait for a missing one.
func (g *Graph) extendChain(missing *vertex) {
	for _, v := range g.stack {
		v.chainBeganAt = cmp.Or(v.chainBeganAt, g.now)
		if v.originator() == missing.originator() {
			missing.chainBeganAt = min(cmp.Or(missing.chainBeganAt, g.now), v.chainBeganAt)
		}
	}
}

// originator returns the user of the first request. It is empty for an announcement.
func (v *vertex) originator() string {
	if len(v.command.Requests) == 0 {
		return ""
	}
	return v.command.Requests[0].Originator()
}

// GrowingChains returns the users who have extended a chain of their commands that was older than age, within the last
// age. Commands that only wait for a stuck instance do not count, however long it takes.
func (g *Graph) GrowingChains(age time.Duration) (users []string) {
	g.pruneBlockers()
	for _, v := range g.blockers {
		grows := v.chainBeganAt != 0 && v.knownAt-v.chainBeganAt > age && g.now-v.knownAt < age
		if user := v.originator(); grows && user != "" && !slices.Contains(users, user) {
			users = append(users, user)
		}
	}
	return users
}
