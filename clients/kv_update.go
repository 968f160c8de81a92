package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/internal/claims"
)

// Update reads keys, passes their state to change, and executes the operations that it returns, all as one atomic step.
// If one of the keys is written in between, it calls change again. current[i] is what Get would return for keys[i], and
// the results are those of the operations. Without a conflict, this takes one round trip, like a put.
//
// change always sees a state of one moment, but it may be an old one, so it should have no other effects. Only its last
// call counts. If that returns an error, nothing is written, and Update returns the error unchanged. Nothing is written
// either if one of the operations cannot be done, see OpError. There can be up to 2,048 keys. The operations may also
// use other keys, which are not checked.
//
// Updates that conflict take turns, oldest first, so a far region is not starved as with a loop of Get and
// CompareAndSet. There are no turns for missing keys and for values above 256 KiB, and other kinds of writes do not
// wait for them, see OpClaim. If the keys keep changing until the deadline, the error matches context.DeadlineExceeded.
//
// If the outcome of an error is Unknown, Client.Outcome only tells whether the last attempt was executed, and not
// whether it met a conflict. To find out, let the operations write something that identifies this update.
func (c *Client) Update(
	ctx context.Context, keys []string, change func(current []Result) ([]Op, error),
) ([]Result, error) {
	if ctx.Value(requestIDKey{}) != nil {
		return nil, invalidError(errors.New("an update may need several writes: use a context without WithRequestID"))
	}
	if len(keys) > updateKeysMax {
		return nil, invalidError(fmt.Errorf("an update can read %d keys, but this one has %d", updateKeysMax, len(keys)))
	}
	began := time.Now()
	deadline, ok := ctx.Deadline()
	if !ok { // each request has its own timeout then, so that conflicts do not end with an unknown outcome
		deadline = began.Add(c.requestTimeout(ctx))
	}
	u := updateCall{
		client: c, keys: keys, change: change,
		claims: claims.NewWriter(began, min(deadline.Sub(began), c.timeout), OpClaim, OpRelease),
	}
	defer u.releaseClaims(ctx)
	for {
		if results, done, err := u.attempt(ctx); done || err != nil {
			return results, err
		}
		u.claims.WaitBeforeRetry(ctx)
		if time.Now().After(deadline) {
			return nil, &Error{
				Code: CodeTimeout, Outcome: NotApplied, Retryable: true, Detail: "other clients kept changing the keys",
			}
		}
	}
}

// updateCall is one call of Update.
type updateCall struct {
	client *Client
	keys   []string
	change func([]Result) ([]Op, error)
	claims claims.Writer[Op]

	currentValues []Result // the keys at one moment; nil if they must be read
	// readsLinearizably is false at first: the first read only asks the nearest replica, because the commit checks the
	// versions anyway. If change returns an error or no operations, there is no commit, so we set this and read again.
	readsLinearizably bool
	// claimsOnlyWrittenKeys is set if the cluster has refused a commit that claims keys which it does not write. The user
	// may lack the right to write them.
	claimsOnlyWrittenKeys bool
}

// attempt calls change and commits its operations. If it returns neither true nor an error, it must be called again.
func (u *updateCall) attempt(ctx context.Context) (results []Result, done bool, err error) {
	if err = u.readCurrentValues(ctx); err == nil && u.currentValues == nil {
		return nil, false, nil
	}
	var ops []Op
	if err == nil {
		ops, err = u.change(slices.Clone(u.currentValues))
	} else if !isRefusedForContent(err) {
		return nil, false, err
	}
	if err == nil && len(ops) > 0 {
		if results, done, err = u.commit(ctx, ops); !isRefusedForContent(err) {
			return results, done, err
		}
	}
	if !u.readsLinearizably {
		u.currentValues, u.readsLinearizably = nil, true
		return nil, false, nil
	}
	return nil, true, err
}

// readCurrentValues completes u.currentValues. It leaves it nil if a key has changed while the values were read in
// parts.
func (u *updateCall) readCurrentValues(ctx context.Context) error {
	if u.currentValues == nil {
		consistency := SessionConsistent
		if u.readsLinearizably {
			consistency = Linearizable
		}
		read, err := u.client.Txn(ctx).Then(u.getOps()...).Commit(consistency)
		if err != nil {
			return asNotAppliedError(err)
		}
		u.currentValues = read.Results
	}
	for i, omitted := range u.currentValues {
		if !omitted.Omitted {
			continue
		}
		whole, err := u.client.Get(ctx, u.keys[i], SessionConsistent)
		if err != nil || whole.Version != omitted.Version {
			u.currentValues = nil
			return asNotAppliedError(err)
		}
		u.currentValues[i] = whole
	}
	return nil
}

// commit executes ops unless a key has changed, or an older update waits for one that they write. Otherwise, it claims
// the busy keys and reads all of them again.
func (u *updateCall) commit(ctx context.Context, ops []Op) (results []Result, done bool, err error) {
	writes := map[string]bool{}
	for i := range ops {
		if op := &ops[i].op; !op.ReadsOnly() {
			writes[string(op.Key)] = true
		}
	}
	txn := u.client.Txn(ctx).Then(ops...).Then(u.claims.ReleaseOps()...)
	var claimable []string
	for i, key := range u.keys {
		state := u.currentValues[i]
		u.claims.Observe(key, state.Version, state.Claim, false, writes[key])
		txn.If(CompareVersion(key, Equal, state.Version))
		if writes[key] {
			txn.If(Unclaimed(key, u.claims.Rank))
		}
		if writes[key] || !u.claimsOnlyWrittenKeys {
			claimable = append(claimable, key)
		}
	}
	claimOps, claimed := u.claims.OpsForFailedCommit(claimable, true)
	result, err := txn.Else(claimOps...).Else(u.getOps()...).Commit()
	switch {
	case result.Succeeded:
		u.claims.NoteReleased()
		return result.Results[:len(ops)], true, err
	case isRefusedForContent(err) && slices.ContainsFunc(claimed, func(key string) bool { return !writes[key] }):
		u.currentValues, u.claimsOnlyWrittenKeys = nil, true // change may have modified the values
		return nil, false, nil
	case err != nil && OutcomeOf(err) == NotApplied:
		return nil, false, err
	}
	u.claims.NoteClaimed(claimed)
	if err != nil {
		return nil, false, err
	}
	now := result.Results[len(claimOps):]
	for i, key := range u.keys {
		u.claims.Observe(key, now[i].Version, now[i].Claim, now[i].Version != u.currentValues[i].Version, writes[key])
	}
	u.currentValues, u.readsLinearizably = now, true
	return nil, false, nil
}

// releaseClaims removes the claims that no commit has removed. If ctx ends, that continues in the background.
func (u *updateCall) releaseClaims(ctx context.Context) {
	if ops := u.claims.ReleaseOps(); len(ops) > 0 {
		release := u.client.Begin(context.WithoutCancel(ctx), Op{u.client.Txn(ctx).Then(ops...).op})
		select {
		case <-release.Done(): // if it has failed, others release the claims
		case <-ctx.Done():
		}
	}
}

func (u *updateCall) getOps() []Op {
	ops := make([]Op, len(u.keys))
	for i, key := range u.keys {
		ops[i] = OpGet(key)
	}
	return ops
}

// asNotAppliedError returns the error of a read as that of the update, which has had no effect.
func asNotAppliedError(err error) error {
	e, ok := errors.AsType[*Error](err)
	if !ok {
		return err
	}
	changed := *e
	changed.Outcome = NotApplied
	return &changed
}
