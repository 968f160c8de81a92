package epaxos_test

import (
	"testing"

	"github.com/epaxos/epaxos/epaxos"
)

func TestExecutedSlotsOnlyCoverWhatTheyCertainlyInclude(t *testing.T) {
	type deps = epaxos.Dependencies
	withGap := epaxos.ExecutedSlots{Prefix: deps{4, 2}, Highest: deps{6, 2}}
	for name, test := range map[string]struct {
		newer, older epaxos.ExecutedSlots
		want         bool
	}{
		"the gap is closed":        {epaxos.ExecutedSlots{Prefix: deps{6, 2}, Highest: deps{6, 3}}, withGap, true},
		"the gap may be another":   {epaxos.ExecutedSlots{Prefix: deps{5, 2}, Highest: deps{9, 2}}, withGap, false},
		"one column is behind":     {epaxos.ExecutedSlots{Prefix: deps{9, 1}, Highest: deps{9, 1}}, withGap, false},
		"the older one is empty":   {withGap, epaxos.NothingExecuted(2), true},
		"the older one is unknown": {withGap, epaxos.ExecutedSlots{}, false},
		"the newer one is unknown": {epaxos.ExecutedSlots{}, withGap, false},
	} {
		if got := test.newer.Covers(test.older); got != test.want {
			t.Errorf("%s: got %v, want %v", name, got, test.want)
		}
	}
}
