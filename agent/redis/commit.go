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
	b.addLocalKeys(txn, e.view, e.missingWatched)
	keys := b.localKeys() // the keys of the next snapshot
	for key, use := range e.plan.remote {
		conditions := use.conditions(key)
		if use.writes {
			conditions = append(conditions, clients.Unclaimed(key, b.claims.Rank))
		}
		if len(conditions) > 0 { // without any, additions commute
			txn.If(conditions...)
			keys = append(keys, key)
		}
	}
	if !b.exact {
		txn.Then(b.claims.ReleaseOps()...)
	}
	claimOps, claimed := b.claims.FailureOps(keys, !b.exact)
	sentAt := time.Now()
	result, err := txn.Else(claimOps...).Else(getOps(keys)...).Commit()
	if failed, ok := errors.AsType[*clients.OpError](err); ok && !result.Succeeded && e.plan.remote[failed.Key] != nil {
		b.local[failed.Key] = true // so that the next attempt only fails the invocation that is wrong
		return false, nil
	}
	if failed, ok := errors.AsType[*clients.ConditionError](err); ok && e.plan.remote[failed.Key] != nil {
		b.makeIncrementsLocal(e.plan)
		return false, nil
	}
	if !result.Succeeded && !isRefusal(err) {
		b.claims.Hold(claimed)
	}
	if !e.writes() {
		err = readError(err)
	}
	if err != nil {
		return false, err
	}
	if !result.Succeeded {
		b.setSnapshot(keys, result.Results[len(result.Results)-len(keys):])
		// Jobs that join a batch with undeclared keys would probably bring further ones, and fail its next guess.
		if err = b.prepareRetry(ctx, e); err == nil && b.offerWaitingJobs != nil && len(b.undeclared) == 0 {
			b.offerWaitingJobs(func(j *job) bool { return b.join(j, sentAt) })
		}
		return false, err
	}
	e.setRemoteResults(result.Results)
	if !b.exact {
		b.claims.Released()
	}
	return true, nil
}

// makeIncrementsLocal prepares the next attempt after the cluster has found that a key to increment holds no number. As
// in Redis, only that invocation must fail, and not even it if an earlier invocation sets the key. The cluster only
// names the first such key, so the next attempt reads all that are incremented.
func (b *batch) makeIncrementsLocal(p *plan) {
	for key, use := range p.remote {
		if use.increments {
			b.local[key] = true
		}
	}
}

// addLocalKeys adds the conditions that all keys of a view are unchanged, and the writes of the view.
func (b *batch) addLocalKeys(txn *clients.Txn, v *view, missingWatched map[string]watchedKey) {
	for key, e := range v.entries {
		txn.If(cmp.Or(missingWatched[key], watchedKey{version: e.version}).condition(key))
		if !e.written {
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
			explained = b.claims.Observe(key, now.Version, now.Claim, changed, entry.written) || changed || explained
		} else if use := e.plan.remote[key]; use != nil {
			if !use.satisfiedBy(now) {
				b.local[key], explained = true, true
			}
			explained = b.claims.Observe(key, now.Version, now.Claim, false, use.writes) || explained
		}
	}
	switch {
	case explained:
	case guessedWrong:
		b.discoveries++
	default: // the same transaction could fail again
		b.local.addAll(maps.Keys(e.plan.remote))
	}
	if b.claims.IsIgnored() && b.canSplit() { // the other invocations must not fail with those that use this key
		return errSplit
	}
	b.claims.Pause(ctx)
	return nil
}

// releaseClaims removes the claims that no commit has removed.
func (b *batch) releaseClaims() {
	if ops := b.claims.ReleaseOps(); len(ops) > 0 {
		ctx, cancel := context.WithTimeout(b.server.ctx, b.claims.Patience)
		defer cancel()
		_, _ = b.client.Txn(ctx).Then(ops...).Commit() // if it fails, others release the claims
	}
}
