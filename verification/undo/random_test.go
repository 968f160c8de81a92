package undo

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/verification/longtest"
)

var seeds = longtest.SeedFlags()

// coverage counts what the undos of all seeds have met.
type coverage struct {
	undone, conflicts, interrupted, reverted atomic.Int64
	keptJobs, byBuild, keyedReports          atomic.Int64
}

func TestRandomUndo(t *testing.T) {
	c, all := startCluster(t), seeds(16, 48)
	var met coverage
	var workers sync.WaitGroup
	next := make(chan uint64)
	for range 8 { // a seed mostly waits for the journal
		workers.Go(func() {
			for seed := range next {
				t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { newApplication(t, c, seed).runAndUndo(&met) })
			}
		})
	}
	for _, seed := range all {
		next <- seed
	}
	close(next)
	workers.Wait()
	t.Logf("%d seeds: %d parts undone, %d conflicts, %d undos interrupted, %d reverted", len(all),
		met.undone.Load(), met.conflicts.Load(), met.interrupted.Load(), met.reverted.Load())
	t.Logf("%d parts undone without their jobs, %d by their build; %d undos report idempotency keys",
		met.keptJobs.Load(), met.byBuild.Load(), met.keyedReports.Load())
	if len(all) >= 48 {
		require.Positive(t, min(met.keptJobs.Load(), met.byBuild.Load(), met.keyedReports.Load()))
		require.Positive(t, min(met.undone.Load(), met.conflicts.Load(), met.reverted.Load()))
	}
	if len(all) >= 200 { // only one seed in ten has an undo with several transactions that is interrupted in time
		require.Positive(t, met.interrupted.Load())
	}
}

// runAndUndo has two rounds, so that the second undo finds the writes of the first.
func (a *application) runAndUndo(met *coverage) {
	for round := range 2 {
		a.run(5 + a.rand.IntN(30))
		chosen := a.choose()
		undo := a.plan(chosen)
		planned := a.keysOfPlan(undo)
		if a.rand.IntN(3) == 0 { // the application continues between the plan and its writes
			a.run(3)
			planned = nil
		}
		locks, jobs, before, began := a.pairs(a.lockPrefix()), a.pairs(a.jobPrefix()), a.keys(), time.Now()
		firstSelected := a.firstSelectedParts(chosen)
		undone, conflicts := undoInModel(a.parts, chosen.has)
		if a.rand.IntN(2) == 0 {
			if a.interrupt(undo) != nil {
				met.interrupted.Add(1)
			}
			a.checkInvariants(a.keys())
			undo = a.plan(chosen)
		}
		require.NoError(a, undo.Apply(a.ctx, nil))
		after := a.keys()
		a.checkRestoredValues(before, after, firstSelected)
		a.checkPlannedValues(planned, before, after)
		a.checkOrdersHaveJobs(after)
		if a.keepsJobs {
			require.Equal(a, jobs, a.pairs(a.jobPrefix()), "violation of undo: it has written the key of a job")
		}
		if a.checkKeyedRequests(undo, chosen) {
			met.keyedReports.Add(1)
		}
		a.checkKeys(round)
		a.checkConflicts(undo, conflicts)
		met.undone.Add(int64(len(undone)))
		met.conflicts.Add(int64(len(conflicts)))
		for _, p := range undone {
			met.keptJobs.Add(int64(len(p.keptWrites)))
			if chosen.selection.Build != "" {
				met.byBuild.Add(1)
			}
		}

		undo = a.plan(chosen)
		require.NoError(a, undo.Apply(a.ctx, func(int) { a.Error("violation of undo: a repetition writes") }))
		a.checkConflicts(undo, conflicts)

		if len(undone) > 0 && a.rand.IntN(3) == 0 {
			met.reverted.Add(1)
			a.revert(began, undone)
			require.Equal(a, before, a.keys(), "violation of undo: the undo of an undo gives other keys")
		}
		require.Equal(a, locks, a.pairs(a.lockPrefix()), "violation of undo: it has written the key of a lock")
	}
}

// choice is a selection, and the parts that it means.
type choice struct {
	prefix    string
	selection clients.Selection
	has       func(*part) bool
	// mayHave is true for the parts with an idempotency key that come from the program of a selected session.
	mayHave func(*part) bool
}

func (a *application) choose() choice {
	prefix := a.app + []string{"", "", "", "", "account/", "user/", "jobs/", "left"}[a.rand.IntN(8)]
	picked := a.parts[a.rand.IntN(len(a.parts))]
	s := clients.Selection{Since: a.parts[0].ended, Until: time.Now()}
	matches := func(*part) bool { return true }
	mayMatch := func(*part) bool { return false }
	switch a.rand.IntN(13) {
	case 0, 1:
		s.Since = picked.ended
	case 2:
		s.Until = picked.ended
	case 3:
		s.User, matches = picked.user, func(p *part) bool { return p.user == picked.user }
	case 4:
		s.Command, matches = picked.command, func(p *part) bool { return p.command == picked.command }
	case 5:
		s.OnlyDeletes, matches = true, (*part).onlyDeletes
	case 6:
		if picked.hasOwnID {
			s.Request, matches = a.changeOf(picked).Request, func(p *part) bool { return p.request == picked.request }
		}
	case 7:
		if picked.hasOwnID {
			s.Sender, matches = a.changeOf(picked).Sender, func(p *part) bool { return p.request == picked.request }
		}
	case 8, 9:
		for range 1 + a.rand.IntN(3) { // other requests would mostly block the earlier calls
			a.perform(&a.users[a.rand.IntN(len(a.users))], (*application).transferByCommand)
		}
		s.Until, s.Build = time.Now(), builds[a.rand.IntN(len(builds))]
		matches = func(p *part) bool { return p.build == s.Build }
	case 10, 11:
		if picked.hasOwnID && !picked.isKeyed {
			s.Sender, _, _ = strings.Cut(a.changeOf(picked).Sender, "/")
			matches = func(p *part) bool { return p.user == picked.user && !p.isKeyed && !p.isOfAgent }
			mayMatch = func(p *part) bool { return p.user == picked.user && p.isKeyed }
		}
	}
	isInRange := func(p *part) bool { return p.hasPrefix(prefix) && !p.began.Before(s.Since) && !p.ended.After(s.Until) }
	return choice{
		prefix: prefix, selection: s,
		has:     func(p *part) bool { return isInRange(p) && matches(p) },
		mayHave: func(p *part) bool { return isInRange(p) && mayMatch(p) },
	}
}

// changeOf returns a change of the request of a part. Its time must be between the request and its response.
func (a *application) changeOf(p *part) clients.Change {
	span := clients.SingleKey(p.allWrites()[0].key)
	for c, err := range a.admin().History(a.ctx, span, p.began) {
		require.NoError(a, err)
		if c.User != "" && c.Time.Before(p.ended) {
			return c
		}
	}
	a.Fatalf("violation of watch: the history of %q has no change between %v and %v", span.From, p.began, p.ended)
	return clients.Change{}
}

func (a *application) plan(c choice) *clients.Undo {
	var options []clients.UndoOption
	if a.keepsJobs {
		options = append(options, clients.KeepJobs())
	}
	undo := must(a.users[a.rand.IntN(len(a.users))].PlanUndo(a.ctx, clients.Prefix(c.prefix), c.selection, options...))(a)
	a.Cleanup(undo.Close)
	return undo
}

// interrupt applies an undo until its first transaction has ended. The error is nil if that was the only one.
func (a *application) interrupt(undo *clients.Undo) error {
	ctx, cancel := context.WithCancel(a.ctx)
	defer cancel()
	return undo.Apply(ctx, func(int) { cancel() })
}

// revert takes back the undo that has begun at a time.
func (a *application) revert(began time.Time, undone []*part) {
	selection := clients.Selection{Since: began, Until: time.Now(), Command: "undo"}
	require.NoError(a, a.plan(choice{prefix: a.app, selection: selection}).Apply(a.ctx, nil))
	for _, p := range undone {
		p.isUndone = false
	}
}

// keys returns the keys of the application at one moment.
func (a *application) keys() map[string]value {
	keys := map[string]value{}
	withTTL := []string{a.app + "rate"}
	for i := range accounts {
		withTTL = append(withTTL, a.setting(i))
	}
	txn := a.admin().Txn(a.ctx).Then(clients.OpRange(clients.Prefix(a.app)), clients.OpRange(clients.Prefix(a.ledger)))
	for _, key := range withTTL {
		txn.Then(clients.OpGet(key))
	}
	results := must(txn.Commit())(a).Results
	for _, pair := range slices.Concat(results[0].Page.Pairs, results[1].Page.Pairs) {
		key := pair.Key
		if strings.HasPrefix(key, a.jobPrefix()) {
			require.Empty(a, a.keyOfJob(keys, string(pair.Value)), "violation of undo: a job has two keys")
		}
		if !strings.HasPrefix(key, a.lockPrefix()) {
			keys[key] = value{text: string(pair.Value)}
		}
	}
	for i, key := range withTTL {
		if result := results[2+i]; result.Found {
			keys[key] = value{string(result.Value), !result.Expires.IsZero()}
		}
	}
	return keys
}

func (a *application) pairs(prefix string) []clients.Pair {
	return must(a.admin().Range(a.ctx, clients.Prefix(prefix)))(a).Pairs
}

// checkInvariants checks what holds at any moment of an undo.
func (a *application) checkInvariants(keys map[string]value) {
	total := 0
	for i := range accounts {
		total += must(strconv.Atoi(keys[a.account(i)].text))(a)
	}
	require.Equal(a, accounts*firstBalance, total, "violation of undo: the total has changed")
	for key, v := range keys {
		switch folder, name, _ := strings.Cut(strings.TrimPrefix(key, a.app), "/"); folder {
		case "user":
			require.Equal(a, name, keys[a.app+"name/"+v.text].text, "violation of undo: a user lacks its name")
		case "name":
			require.Equal(a, name, keys[a.app+"user/"+v.text].text, "violation of undo: a name lacks its user")
		case "paid":
			require.Empty(a, a.keyOfJob(keys, name), "violation of undo: a finished job is back")
		}
	}
}

// checkKeys compares the keys with the model.
func (a *application) checkKeys(round int) {
	keys := a.keys()
	a.checkInvariants(keys)
	if round > 0 { // an earlier undo may have taken back the add that has created a counter, but not the others
		maps.DeleteFunc(keys, func(key string, v value) bool { return key == a.app+"visits" && v.text == "0" })
	}
	require.Equal(a, replay(a.parts), keys, "violation of undo: the keys are not as if only the other requests had happened")
}

// checkConflicts checks that an undo lists the changes that stay. It leaves out those whose values may have expired.
func (a *application) checkConflicts(undo *clients.Undo, conflicts []*part) {
	isCompared := func(key string) bool { return !strings.HasPrefix(key, a.app+"setting/") }
	var want, listed []string
	for _, p := range conflicts {
		for _, w := range p.writes {
			if isCompared(w.key) {
				want = append(want, w.key)
			}
		}
	}
	for _, step := range undo.Steps() {
		require.NotContains(a, []clients.UndoAction{clients.UndoRestore, clients.UndoDelete}, step.Action, step.Key)
		if step.Action == clients.UndoConflict && step.Request != "" && isCompared(step.Key) {
			listed = append(listed, step.Key)
		}
	}
	slices.Sort(want)
	require.Equal(a, want, listed, "violation of undo: it lists other conflicts")

	listed = nil
	for _, k := range a.keysOfPlan(undo) {
		if k.Action == clients.UndoConflict && k.Changes > 0 && isCompared(k.Key) {
			require.NotEmpty(a, k.Reason, k.Key)
			listed = append(listed, k.Key)
		}
	}
	slices.Sort(listed)
	require.Equal(a, slices.Compact(want), listed, "violation of undo: it does not list each key in conflict once")
}
