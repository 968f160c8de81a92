package undo

import (
	"slices"
	"strconv"
	"strings"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// The sentences that docs/history.md promises. None of these checks knows about groups.

func (a *application) keysOfPlan(undo *clients.Undo) (keys []clients.UndoKey) {
	for k, err := range undo.Keys() {
		require.NoError(a, err)
		keys = append(keys, k)
	}
	return keys
}

// firstSelectedParts returns, for each key, the index of its first selected part that no undo has taken back.
func (a *application) firstSelectedParts(c choice) map[string]int {
	first := map[string]int{}
	for i, p := range slices.Backward(a.parts) {
		if c.has(p) && !p.isUndone {
			for _, w := range p.writes {
				first[w.key] = i
			}
		}
	}
	return first
}

// checkRestoredValues checks that each restored key has its value from before its first selected change, plus the
// additions that stay.
func (a *application) checkRestoredValues(before, after map[string]value, firstSelected map[string]int) {
	earlierKeys := map[int]map[string]value{}
	for key, first := range firstSelected {
		if before[key] == after[key] {
			continue
		}
		if earlierKeys[first] == nil {
			earlierKeys[first] = replay(a.parts[:first])
		}
		want, got := earlierKeys[first][key].text, after[key].text
		for _, p := range a.parts[first:] {
			for _, w := range p.writes {
				if w.key == key && w.isAdd() && !p.isUndone {
					want = strconv.FormatInt(numberIn(want)+w.delta, 10)
				}
			}
		}
		if isEmptyCounter := want == "" && got == "0"; !isEmptyCounter { // see checkKeys
			require.Equal(a, want, got, "violation of undo: %q has not its value from before the first selected change", key)
		}
	}
}

func numberIn(text string) int64 {
	number, _ := strconv.ParseInt(text, 10, 64)
	return number
}

// checkPlannedValues checks that the keys have become what a plan has shown, unless that is nil.
func (a *application) checkPlannedValues(planned []clients.UndoKey, before, after map[string]value) {
	isPlanned := map[string]bool{}
	for _, k := range planned {
		const wrong = "violation of undo: the plan has shown another value for %q"
		switch {
		case k.Action == clients.UndoDelete:
			require.NotContains(a, after, k.Key, wrong, k.Key)
		case k.Action != clients.UndoRestore:
			continue
		case k.OnlyAdds:
			require.Equal(a, numberIn(before[k.Key].text)+k.Delta, numberIn(after[k.Key].text), wrong, k.Key)
		default:
			require.Equal(a, string(k.Earlier.Value), after[k.Key].text, wrong, k.Key)
		}
		isPlanned[k.Key] = true
	}
	for key := range before {
		require.True(a, planned == nil || isPlanned[key] || before[key] == after[key], "violation of undo: the plan lacks %q", key)
	}
}

// checkOrdersHaveJobs checks that a request that stays keeps its job, unless a worker has taken it, or the application
// has deleted it.
func (a *application) checkOrdersHaveJobs(keys map[string]value) {
	for key, id := range keys {
		if !strings.HasPrefix(key, a.app+"order/") || a.keyOfJob(keys, id.text) != "" || !slices.Contains(a.jobIDs, id.text) {
			continue
		}
		order := slices.IndexFunc(a.parts, func(p *part) bool { return len(p.writes) > 0 && p.writes[0].key == key })
		deletes := func(p *part) bool {
			return !p.isUndone && p.onlyDeletes() && strings.HasSuffix(p.allWrites()[0].key, "/"+id.text)
		}
		require.True(a, slices.ContainsFunc(a.parts[order:], deletes), "violation of undo: %q has lost its job", key)
	}
}

// checkKeyedRequests checks that the undo of a session reports the requests with idempotency keys that it leaves. It
// returns whether there are any.
func (a *application) checkKeyedRequests(undo *clients.Undo, c choice) bool {
	isReport := func(step clients.UndoStep) bool {
		return step.Action == clients.UndoConflict && strings.Contains(step.Reason, "idempotency keys")
	}
	hasKeyed := slices.ContainsFunc(a.parts, c.mayHave)
	if hasKeyed {
		require.True(a, slices.ContainsFunc(undo.Steps(), isReport), "violation of undo: it misses a request silently")
	}
	return hasKeyed
}
