package redis

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// commit executes the transaction of an evaluation, and reports whether its conditions were true. If not, it prepares
// the next attempt.
func (b *batch) commit(ctx context.Context, e *evaluation) (committed bool, err error) {
	if ctx.Err() != nil {
		return false, errContended
	}
	// The commit has its own deadline. Otherwise, contention would usually end with an unknown outcome.
	commitCtx, cancel := b.server.commandContext()
	defer cancel()
	txn := b.client.Txn(commitCtx)
	e.addRemoteOps(txn)
	b.addLocalKeys(txn, e.view, e.absentWatchedKeys)
	keys := b.localKeys() // the keys of the next snapshot
	for key, use := range e.plan.remoteKeys {
		conditions := use.conditions(key)
		if use.hasNonAddWrite {
			conditions = append(conditions, clients.Unclaimed(key, b.claims.Rank))
		}
		if len(conditions) > 0 { // without any, additions commute
			txn.If(conditions...)
			keys = append(keys, key)
		}
	}
	if !b.forbidsGuessesAndClaims {
		txn.Then(b.claims.ReleaseOps()...)
	}
	claimOps, claimed := b.claims.OpsForFailedCommit(keys, !b.forbidsGuessesAndClaims)
	sentAt := time.Now()
	result, err := txn.Else(claimOps...).Else(getOps(keys)...).Commit()
	failed, isOpError := errors.AsType[*clients.OpError](err)
	if isOpError && !result.Succeeded && e.plan.remoteKeys[failed.Key] != nil {
		b.declaredLocalKeys[failed.Key] = true // so that the next attempt only fails the invocation that is wrong
		return false, nil
	}
	if failed, ok := errors.AsType[*clients.ConditionError](err); ok && e.plan.remoteKeys[failed.Key] != nil {
		b.makeIncrementsLocal(e.plan)
		return false, nil
	}
	if !result.Succeeded && !isRefusedForContent(err) {
		b.claims.NoteClaimed(claimed)
	}
	if !e.hasWrites() {
		err = asNotAppliedError(err)
	}
	if err != nil {
		return false, err
	}
	if !result.Succeeded {
		b.setSnapshot(keys, result.Results[len(result.Results)-len(keys):])
		// If scripts have used undeclared keys, no waiting job joins: it would probably use further such keys, and make the
		// next attempt fail, too.
		if err = b.prepareRetry(ctx, e); err == nil && b.offerWaitingJobs != nil && len(b.undeclaredKeys) == 0 {
			b.offerWaitingJobs(func(j *job) bool { return b.tryAddWaitingJob(j, sentAt) })
		}
		return false, err
	}
	e.setRemoteResults(result.Results)
	if !b.forbidsGuessesAndClaims {
		b.claims.NoteReleased()
	}
	return true, nil
}

// makeIncrementsLocal prepares the next attempt after the cluster has found that a key to increment holds no number. As
// in Redis, only that invocation must fail, and not even it if an earlier invocation sets the key. The cluster only
// names the first such key, so the next attempt reads all that are incremented.
func (b *batch) makeIncrementsLocal(p *plan) {
	for key, use := range p.remoteKeys {
		if use.hasIncrement {
			b.declaredLocalKeys[key] = true
		}
	}
}

// addLocalKeys adds the conditions that all keys of a view are unchanged, and the writes of the view.
func (b *batch) addLocalKeys(txn *clients.Txn, v *view, missingWatched map[string]watchedKey) {
	for key, e := range v.entries {
		txn.If(cmp.Or(missingWatched[key], watchedKey{version: e.version}).condition(key))
		if !e.isWritten {
			continue
		}
		b.claims.Observe(key, b.snapshot[key].Version, b.snapshot[key].Claim, false, true)
		txn.If(clients.Unclaimed(key, b.claims.Rank))
		if e.found {
			txn.Then(clients.OpPut(key, e.value, e.expiry.putOptions()...))
		} else {
			txn.Then(clients.OpDelete(key))
		}
	}
}

// prepareRetry uses the new snapshot to find out why the commit of an evaluation has failed.
func (b *batch) prepareRetry(ctx context.Context, e *evaluation) error {
	explained, err := b.findRecreatedKeys(ctx)
	if err != nil {
		return err
	}
	guessedWrong := false
	for key, now := range b.snapshot {
		if entry := e.view.entries[key]; entry != nil {
			_, known := e.view.snapshot[key]
			changed := known && now.Version != entry.version
			guessedWrong = guessedWrong || !known && now.Found
			explained = b.claims.Observe(key, now.Version, now.Claim, changed, entry.isWritten) || changed || explained
		} else if use := e.plan.remoteKeys[key]; use != nil {
			if !use.satisfiedBy(now) {
				b.declaredLocalKeys[key], explained = true, true
			}
			explained = b.claims.Observe(key, now.Version, now.Claim, false, use.hasNonAddWrite) || explained
		}
	}
	switch {
	case explained:
	case guessedWrong:
		b.keySearchRounds++
	default: // the same transaction could fail again
		b.declaredLocalKeys.addAll(maps.Keys(e.plan.remoteKeys))
	}
	if b.claims.AreClaimsIgnored() && b.canSplit() { // the other invocations must not fail with those that use this key
		return errMustSplitBatch
	}
	b.claims.WaitBeforeRetry(ctx)
	return nil
}

// releaseClaims removes the claims that no commit has removed.
func (b *batch) releaseClaims() {
	if ops := b.claims.ReleaseOps(); len(ops) > 0 {
		ctx, cancel := context.WithTimeout(b.server.ctx, b.claims.ClaimTimeout)
		defer cancel()
		_, _ = b.client.Txn(ctx).Then(ops...).Commit() // if it fails, others release the claims
	}
}
