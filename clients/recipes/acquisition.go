package recipes

import (
	"context"
	"fmt"

	"github.com/epaxos/epaxos/clients"
)

// acquisition is one attempt to hold a lock, for writing or reading, or to win an election.
//
// To succeed, the attempt must write holderKey in a transaction, on the condition that there is no blocker (rule F1).
// Thus, the order of commands determines the holder, and not what this process believes. If an attempt has to wait, it
// takes a ticket and a place in a queue, but this is only required for fairness. It waits until the one ahead of it has
// left. The first one in the queue waits for the holder, which may write holderKey for it (hand_over.go).
//
// All keys are attached to the lease (rule F6), so the locks and queue places of a crashed process are deleted with it.
// They contain the unique ID of the attempt. The ID shows whether an earlier copy of a step was executed (rule F5), and
// keeps an attempt from removing the keys of another one (rule F3).
type acquisition struct {
	session *Session
	name    lockName
	id      string

	holderKey string       // exists as long as the attempt holds the lock
	rules     lockRules    // whom the attempt has to wait for
	leader    *leaderValue // what the attempt publishes while it holds the lock; nil unless it is for an election

	ticket        uint64
	waiterKey     string // key of the place in the queue; empty if there is none
	holderVersion uint64 // of holderKey, once the attempt has acquired the lock
}

func newAcquisition(s *Session, name lockName, holderKey string) *acquisition {
	return &acquisition{session: s, name: name, id: s.newAttemptID(), holderKey: holderKey, rules: name.exclusiveRules()}
}

// acquire acquires the lock and returns the token. If wait is set, it waits as long as necessary. If it fails, no keys
// are left behind.
func (a *acquisition) acquire(ctx context.Context, wait bool) (token uint64, err error) {
	if err := a.session.checkUsable(ctx, string(a.name)); err != nil {
		return 0, err
	}
	ctx, release := a.session.contextWithinSession(ctx)
	defer release()
	token, err = a.acquireOrTakeTicket(ctx, wait)
	if err == nil && token == 0 && wait {
		token, err = a.waitInQueue(ctx)
	}
	switch {
	case err != nil:
		return 0, a.session.cleanUpInBackground(ctx, err, a.cleanupTxn())
	case token == 0:
		return 0, ErrHeld
	}
	return token, nil
}

// These are the positions of the results if the transaction has not acquired the lock. An election also reads its
// value, after all of them.
const (
	holderResultIndex       = 0
	ticketResultIndex       = 1 // the new ticket, or the attempt's waiterKey
	predecessorsResultIndex = 2 // the first result for blockingQueues; those for blockingKeys follow
)

// acquireOrTakeTicket acquires the lock if it is free and nobody is waiting. Otherwise, it returns the token 0, and
// takes a ticket if wait is set.
func (a *acquisition) acquireOrTakeTicket(ctx context.Context, wait bool) (token uint64, err error) {
	otherwise := []clients.Op{clients.OpGet(a.holderKey)}
	if wait {
		otherwise = append(otherwise, drawNumberOps(a.name.ticketKey())...)
	}
	t := txn{conditions: a.acquireConditions(), then: a.acquireOps(), otherwise: a.leader.appendRead(otherwise)}
	r, err := commit(ctx, a.session.store, t)
	if err != nil {
		return 0, err
	}
	token, err = a.acquiredToken(ctx, r)
	if err != nil || token != 0 {
		return token, err
	}
	foundLeftover, err := a.leader.inspect(r)
	switch {
	case err != nil:
		return 0, err
	case foundLeftover:
		return a.acquireOrTakeTicket(ctx, wait)
	case wait:
		a.ticket = r.Results[ticketResultIndex].Version
		a.waiterKey = placeKey(a.rules.ownQueue, a.ticket) + "-" + a.id
	}
	return 0, nil
}

// waitInQueue waits in the queue until the attempt has acquired the lock.
func (a *acquisition) waitInQueue(ctx context.Context) (token uint64, err error) {
	for queued := false; ; {
		t := a.takePlaceTxn()
		if queued {
			t = a.acquireFromQueueTxn()
		}
		r, err := commit(ctx, a.session.store, t)
		if err != nil {
			return 0, err
		}
		if queued || !r.Succeeded {
			if token, err := a.acquiredToken(ctx, r); err != nil || token != 0 {
				return token, err
			}
		}
		if _, err := a.leader.inspect(r); err != nil {
			return 0, err
		}
		queued = r.Results[ticketResultIndex].Found // if someone has deleted waiterKey by hand, create it again
		if !queued {
			continue
		}
		if token, err := a.awaitTurn(ctx, r); err != nil || token != 0 {
			return token, err
		}
	}
}

// takePlaceTxn puts the attempt into its queue. An earlier copy may have done that, and the holder may have handed the
// lock over since. The attempt must not get a second place in that case (rule F5).
func (a *acquisition) takePlaceTxn() txn {
	return txn{
		conditions: []clients.Compare{clients.CompareValue(a.holderKey, clients.NotEqual, []byte(a.id))},
		then:       a.inspectionOps(a.session.leasedPut(a.waiterKey, a.placeValue())),
		otherwise:  []clients.Op{clients.OpGet(a.holderKey)},
	}
}

func (a *acquisition) acquireFromQueueTxn() txn {
	return txn{
		conditions: append(a.acquireConditions(), clients.Exists(a.waiterKey)),
		then:       append(a.acquireOps(), clients.OpDelete(a.waiterKey)),
		otherwise:  a.inspectionOps(clients.OpGet(a.waiterKey)),
	}
}

// inspectionOps read all that the attempt may have to wait for. onPlace is the operation on its waiterKey.
func (a *acquisition) inspectionOps(onPlace clients.Op) []clients.Op {
	ops := []clients.Op{clients.OpGet(a.holderKey), onPlace}
	for _, queue := range a.rules.blockingQueues {
		ops = append(ops, clients.OpRange(a.predecessors(queue), clients.KeysOnly()))
	}
	for _, o := range a.rules.blockingKeys {
		ops = append(ops, o.readOp())
	}
	return a.leader.appendRead(ops)
}

// predecessors returns the waiters of a queue that come before the attempt. Without a ticket, this is the whole queue.
func (a *acquisition) predecessors(queue string) clients.Span {
	if a.waiterKey == "" {
		return clients.Prefix(queue)
	}
	return placesBefore(queue, a.ticket)
}

func (a *acquisition) acquireConditions() []clients.Compare {
	var conditions []clients.Compare
	for _, o := range a.rules.blockingKeys {
		conditions = append(conditions, o.absentCondition())
	}
	for _, queue := range a.rules.blockingQueues {
		conditions = append(conditions, clients.Empty(a.predecessors(queue)))
	}
	if a.leader != nil {
		conditions = append(conditions, a.leader.mayWriteCondition())
	}
	return conditions
}

// acquireOps returns the operations that acquire the lock.
func (a *acquisition) acquireOps() []clients.Op {
	ops := []clients.Op{a.session.leasedPut(a.holderKey, []byte(a.id))}
	if a.drawsToken() {
		ops = append(ops, a.name.drawTokenOps()...)
	}
	if a.leader != nil {
		ops = append(ops, a.session.leasedPut(a.name.valueKey(), a.leader.value))
	}
	return ops
}

// drawsToken reports whether the token is not simply the version of holderKey, see lockName.drawTokenOps.
func (a *acquisition) drawsToken() bool { return a.holderKey != a.name.holderKey() }

// acquiredToken returns the token if the transaction, an earlier copy of it or a hand-over has acquired the lock, and 0
// otherwise.
func (a *acquisition) acquiredToken(ctx context.Context, r commitResult) (token uint64, err error) {
	holder := r.Results[holderResultIndex]
	a.holderVersion = holder.Version
	switch {
	case !r.Succeeded && (!holder.Found || string(holder.Value) != a.id):
		return 0, nil
	case !a.drawsToken():
		return holder.Version, nil
	case r.Succeeded:
		return drawnToken(r.Results[holderResultIndex+1:]), nil
	}
	// An earlier copy acquired the lock, and its token is lost. Draw another token, on the condition that the attempt
	// still holds the lock.
	again, err := commit(ctx, a.session.store, txn{
		conditions: []clients.Compare{a.heldCondition(), clients.Absent(a.name.holderKey())},
		then:       a.name.drawTokenOps(),
	})
	switch {
	case err != nil:
		return 0, err
	case !again.Succeeded:
		return 0, ErrLost
	}
	return drawnToken(again.Results), nil
}

func (a *acquisition) heldCondition() clients.Compare {
	return clients.CompareValue(a.holderKey, clients.Equal, []byte(a.id))
}

// awaitTurn waits for the last waiter ahead of the attempt, or if there is none, for a blocker. It waits until that key
// no longer has the version in r, so it does not miss a change that happened after r was read (rule F7). It returns the
// token if the lock was handed over meanwhile, and 0 if the attempt must check the lock again.
func (a *acquisition) awaitTurn(ctx context.Context, r commitResult) (token uint64, err error) {
	blocker, found := a.nearestBlocker(r)
	if !found {
		return 0, nil
	}
	if !a.takesPartInHandOver() {
		return 0, awaitChange(ctx, a.session.store, blocker)
	}
	if blocker.key != a.holderKey {
		if err := awaitChange(ctx, a.session.store, blocker); err != nil {
			return 0, err
		}
	}
	return a.awaitHandOver(ctx)
}

func (a *acquisition) nearestBlocker(r commitResult) (blocker keyVersion, found bool) {
	results := r.Results[predecessorsResultIndex:]
	for i := range a.rules.blockingQueues {
		if before := results[i].Page.Pairs; len(before) > 0 {
			last := before[len(before)-1]
			return keyVersion{last.Key, last.Version}, true
		}
	}
	for i, o := range a.rules.blockingKeys {
		switch observed := results[len(a.rules.blockingQueues)+i]; {
		case len(observed.Page.Pairs) > 0:
			return keyVersion{observed.Page.Pairs[0].Key, observed.Page.Pairs[0].Version}, true
		case observed.Found:
			return keyVersion{o.key, observed.Version}, true
		}
	}
	return keyVersion{}, false
}

// cleanupTxn returns a transaction that only removes the keys of this attempt.
func (a *acquisition) cleanupTxn() txn {
	var dequeueOps []clients.Op
	if a.waiterKey != "" {
		dequeueOps = append(dequeueOps, clients.OpDelete(a.waiterKey))
	}
	held := []clients.Op{clients.OpDelete(a.holderKey)}
	if a.leader != nil {
		held = append(held, clients.OpDelete(a.name.valueKey()))
	}
	return txn{
		conditions: []clients.Compare{a.heldCondition()},
		then:       append(held, dequeueOps...),
		otherwise:  dequeueOps,
	}
}

// release releases the lock. If ctx ends first, the session releases it in the background. mayHaveWaiters says whether
// it pays to look for a waiter who could get the lock at once.
func (a *acquisition) release(ctx context.Context, mayHaveWaiters bool) error {
	ctx, release := a.session.contextWithinSession(ctx)
	defer release()
	if mayHaveWaiters && a.takesPartInHandOver() {
		switch done, err := a.handOver(ctx); {
		case err != nil:
			return a.session.cleanUpInBackground(ctx, err, a.cleanupTxn())
		case done:
			return nil
		}
	}
	r, err := commit(ctx, a.session.store, a.cleanupTxn())
	switch {
	case err != nil:
		return a.session.cleanUpInBackground(ctx, err, a.cleanupTxn())
	case !r.Succeeded && r.earlierCopyErr == nil:
		return ErrLost
	}
	return nil
}

// foreignKeyError says that a recipe would have to overwrite a key that it has not made (rule F11).
func foreignKeyError(key string) error {
	return fmt.Errorf("%w: it needs the key %q, which another program uses; choose another name", ErrName, key)
}
