package ttl

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

// The tree must find what a search through all timers finds, and stay balanced.
func TestTreeEqualsAMap(t *testing.T) {
	keys, times := rapid.StringMatching("[a-f]{0,2}"), rapid.Int64Range(-5, 20)
	rapid.Check(t, func(t *rapid.T) {
		var root *timer
		model := map[string]*timer{}
		for range 100 {
			switch key := keys.Draw(t, "key"); {
			case model[key] == nil || rapid.Bool().Draw(t, "replace"):
				model[key] = &timer{Key: key, expiresAt: time.Duration(times.Draw(t, "end"))}
				root = root.put(model[key])
			case rapid.Bool().Draw(t, "batch"):
				model[key].batched = !model[key].batched
				root = root.put(model[key])
			default:
				delete(model, key)
				root = root.remove(key)
			}
			from, end, by := keys.Draw(t, "from"), keys.Draw(t, "end"), time.Duration(times.Draw(t, "by"))
			require.True(t, model[from] == root.find(from))
			for s := range timerFilterCount {
				checkSearches(t, root, model, s, from, end, by)
			}
		}
	})
}

func checkSearches(t *rapid.T, root *timer, model map[string]*timer, s timerFilter, from, end string, by time.Duration) {
	earliest, due := never, map[*timer]bool{}
	for key, one := range model {
		require.True(t, -1 <= one.balanceFactor() && one.balanceFactor() <= 1, "the tree is not balanced")
		earliest = min(earliest, one.end(s))
		if from <= key && (end == "" || key < end) && one.end(s) <= by {
			due[one] = true
		}
	}
	require.Equal(t, earliest, root.earliestEnd(s))
	require.True(t, earliest == never || root.findEarliest(s).end(s) == earliest)
	found := root.findDue(s, from, end, by)
	require.True(t, due[found] || found == nil && len(due) == 0)
}
