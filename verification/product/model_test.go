package product

import (
	"maps"
	"slices"
	"strings"
)

// state is what a feature stores, in its own terms. For example, a job has one name here, whichever key it has.
type state map[string]string

const (
	// absent is the value of a write that deletes its name.
	absent = ""
	// leased begins the names of what ends with a lease, such as a lock.
	leased = "leased/"
)

// request is what a request writes if it takes effect.
type request struct {
	writes   state
	addsData bool // whether a full quota may refuse it
	isFinal  bool // whether no undo may take it back
}

func (s state) with(writes state) state {
	next := maps.Clone(s)
	maps.Copy(next, writes)
	maps.DeleteFunc(next, func(_, value string) bool { return value == absent })
	return next
}

// model says which states a feature may have. A feature sends one request at a time, so this is mostly a single one.
type model struct {
	requests []request // acknowledged in this round
	states   []state   // before each of the requests, and after the last
	// possible is set once the feature cannot know its state any more: after an unknown outcome, or after an act that has
	// replaced its keys. It then sends nothing until the end of the round.
	possible []state
}

func newModel(s state) model { return model{states: []state{s}} }

func (m *model) current() state { return m.states[len(m.states)-1] }

func (m *model) apply(r request) {
	m.requests = append(m.requests, r)
	m.states = append(m.states, m.current().with(r.writes))
}

func (m *model) applyPerhaps(r request) {
	m.possible = []state{m.current(), m.current().with(r.writes)}
}

func (m *model) candidates() []state {
	if m.possible == nil {
		return []state{m.current()}
	}
	return m.possible
}

// endLeases drops all that had a lease.
func (m *model) endLeases() {
	var remaining []state
	for _, s := range m.candidates() {
		s = maps.Clone(s)
		maps.DeleteFunc(s, func(name, _ string) bool { return strings.HasPrefix(name, leased) })
		remaining = append(remaining, s)
	}
	m.possible = remaining
}

// undo takes back the requests from an index on. One stays if it is final, or shares a name with one that stays.
func (m *model) undo(first int) {
	requests := m.requests[first:]
	stays, kept := make([]bool, len(requests)), state{}
	for hasGrown := true; hasGrown; {
		hasGrown = false
		for i, r := range requests {
			isBlocked := r.isFinal
			for name := range r.writes {
				_, isKept := kept[name]
				isBlocked = isBlocked || isKept
			}
			if isBlocked && !stays[i] {
				stays[i], hasGrown = true, true
				maps.Copy(kept, r.writes)
			}
		}
	}
	result := m.current()
	for i, r := range slices.Backward(requests) {
		for name := range r.writes {
			if !stays[i] {
				result = result.with(state{name: m.states[first+i][name]})
			}
		}
	}
	m.possible = []state{result}
}

// pastValues returns the values of this round that no name has any more.
func (m *model) pastValues() (past []string) {
	present := slices.Collect(maps.Values(m.current()))
	for _, s := range m.states {
		for _, value := range s {
			if !slices.Contains(present, value) {
				past = append(past, value)
			}
		}
	}
	return past
}
