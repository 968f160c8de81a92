package recipes

import (
	"context"
	"fmt"
	"strconv"

	"github.com/epaxos/epaxos/clients"
)

// acquisition is one attempt to hold a lock, for writing or reading, or to win an election.
//
// To succeed, the attempt must write holderKey in a transaction, on the condition that there is no blocker (rule F1).
// Thus, the order of commands determines the holder, and not what this process believes. If an attempt has to wait, it
// takes a ticket and a place in a queue, but this is only required for fairness. It waits until the one ahead of it has
// left. The first one in the queue waits for the holder.
//
// All keys are attached to the lease (rule F6), so the locks and queue places of a crashed process are deleted with it.
// They contain the unique ID of the attempt. The ID shows whether an earlier copy of a step was executed (rule F5), and
// keeps an attempt from removing the keys of another one (rule F3).
type acquisition struct {
	session *Session
	name    string // prefix of all keys
	id      string

	holderKey      string        // exists as long as the attempt holds the lock
	extraKeys      []keyValue    // additional keys that exist together with holderKey
	tokenKey       string        // written on success; its version is the token; if empty, holderKey is used
	blockingKeys   []blockingKey // these must not exist
	blockingQueues []string      // earlier waiters in these queues go first
	ownQueue       string        // the attempt's own queue

	ticket        uint64
	waiterKey     string // key of the place in the queue; empty if there is none
	holderVersion uint64 // of holderKey, once the attempt has acquired the lock
}

type keyValue struct {
	key   string
	value []byte
}

// blockingKey is a key, or all keys with a prefix, that must not exist.
type blockingKey struct {
	key      string
	isPrefix bool
}

func (b blockingKey) absentCondition() clients.Compare {
	if b.isPrefix {
		return clients.Empty(clients.Prefix(b.key))
	}
	return clients.Absent(b.key)
}

func (b blockingKey) readOp() clients.Op {
	if b.isPrefix {
		return clients.OpRange(clients.Prefix(b.key), clients.Limit(1), clients.KeysOnly())
	}
	return clients.OpGet(b.key)
}

// acquire acquires the lock and returns the token. If wait is set, it waits as long as necessary. If it fails, no keys
// are left behind.
func (a *acquisition) acquire(ctx context.Context, wait bool) (token uint64, err error) {
	if err := a.session.checkUsable(ctx, a.name); err != nil {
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

// These are the positions of the results if the transaction has not acquired the lock.
const (
	holderResultIndex       = 0
	ticketResultIndex       = 1 // the new ticket, or the attempt's waiterKey
	predecessorsResultIndex = 2 // the first result for blockingQueues; those for blockingKeys follow
)

// acquireOrTakeTicket acquires the lock if it is free and nobody is waiting. Otherwise, it returns the token 0, and
// takes a ticket if wait is set.
func (a *acquisition) acquireOrTakeTicket(ctx context.Context, wait bool) (token uint64, err error) {
	t := txn{conditions: a.acquireConditions(), then: a.acquireOps(), otherwise: []clients.Op{clients.OpGet(a.holderKey)}}
	if wait {
		t.otherwise = append(t.otherwise, clients.OpIncrement(a.name+"/tickets", 1))
	}
	r, err := commit(ctx, a.session.store, t)
	if err != nil {
		return 0, err
	}
	token, err = a.acquiredToken(ctx, r)
	if err != nil || token != 0 || !wait {
		return token, err
	}
	a.ticket, err = strconv.ParseUint(string(r.Results[ticketResultIndex].Value), 10, 64)
	if err != nil {
		return 0, fmt.Errorf("key %s/tickets does not contain a number: another program has changed it", a.name)
	}
	a.waiterKey = fmt.Sprintf("%s/%s/%016x-%s", a.name, a.ownQueue, a.ticket, a.id)
	return 0, nil
}

// waitInQueue waits in the queue until the attempt has acquired the lock.
func (a *acquisition) waitInQueue(ctx context.Context) (token uint64, err error) {
	for queued := false; ; {
		readOps := []clients.Op{clients.OpGet(a.holderKey), a.session.leasedPut(a.waiterKey, []byte(a.id))}
		for _, queue := range a.blockingQueues {
			readOps = append(readOps, clients.OpRange(a.predecessors(queue), clients.KeysOnly()))
		}
		for _, o := range a.blockingKeys {
			readOps = append(readOps, o.readOp())
		}
		t := txn{then: readOps}
		if queued {
			readOps[ticketResultIndex] = clients.OpGet(a.waiterKey)
			t = txn{
				conditions: append(a.acquireConditions(), clients.Exists(a.waiterKey)),
				then:       append(a.acquireOps(), clients.OpDelete(a.waiterKey)), otherwise: readOps,
			}
		}
		r, err := commit(ctx, a.session.store, t)
		if err != nil {
			return 0, err
		}
		if queued {
			if token, err := a.acquiredToken(ctx, r); err != nil || token != 0 {
				return token, err
			}
		}
		queued = r.Results[ticketResultIndex].Found // if someone has deleted waiterKey by hand, create it again
		if err := a.awaitPredecessor(ctx, r); err != nil {
			return 0, err
		}
	}
}

// predecessors returns the waiters of a queue that come before the attempt. Without a ticket, this is the whole queue.
func (a *acquisition) predecessors(queue string) clients.Span {
	span := clients.Prefix(a.name + "/" + queue + "/")
	if a.waiterKey != "" {
		span.End = fmt.Sprintf("%s%016x", span.From, a.ticket)
	}
	return span
}

func (a *acquisition) acquireConditions() []clients.Compare {
	var conditions []clients.Compare
	for _, o := range a.blockingKeys {
		conditions = append(conditions, o.absentCondition())
	}
	for _, queue := range a.blockingQueues {
		conditions = append(conditions, clients.Empty(a.predecessors(queue)))
	}
	return conditions
}

// acquireOps returns the operations that acquire the lock.
func (a *acquisition) acquireOps() []clients.Op {
	ops := []clients.Op{a.session.leasedPut(a.holderKey, []byte(a.id))}
	if a.tokenKey != "" {
		ops = append(ops, clients.OpPut(a.tokenKey, []byte(a.id)))
	}
	for _, p := range a.extraKeys {
		ops = append(ops, a.session.leasedPut(p.key, p.value))
	}
	return ops
}

// acquiredToken returns the token if the transaction or an earlier copy of it has acquired the lock, and 0 otherwise.
func (a *acquisition) acquiredToken(ctx context.Context, r commitResult) (token uint64, err error) {
	holder := r.Results[holderResultIndex]
	a.holderVersion = holder.Version
	switch {
	case !r.Succeeded && (!holder.Found || string(holder.Value) != a.id):
		return 0, nil
	case a.tokenKey == "":
		return holder.Version, nil
	case r.Succeeded:
		return r.Results[holderResultIndex+1].Version, nil
	}
	// An earlier copy acquired the lock, and other processes may have written to tokenKey since. Write tokenKey again to
	// get a new token, on the condition that the attempt still holds the lock.
	again, err := commit(ctx, a.session.store, txn{
		conditions: []clients.Compare{clients.CompareValue(a.holderKey, clients.Equal, []byte(a.id))},
		then:       []clients.Op{clients.OpPut(a.tokenKey, []byte(a.id))},
	})
	switch {
	case err != nil:
		return 0, err
	case !again.Succeeded:
		return 0, ErrLost
	}
	return again.Results[0].Version, nil
}

// awaitPredecessor waits for the last waiter ahead of the attempt, or if there is none, for a blocker. It waits until
// that key no longer has the version in r, so it does not miss a change that happened after r was read (rule F7).
func (a *acquisition) awaitPredecessor(ctx context.Context, r commitResult) error {
	for i := range a.blockingQueues {
		if before := r.Results[predecessorsResultIndex+i].Page.Pairs; len(before) > 0 {
			last := before[len(before)-1]
			return awaitChange(ctx, a.session.store, keyVersion{last.Key, last.Version})
		}
	}
	for i, o := range a.blockingKeys {
		observed := r.Results[predecessorsResultIndex+len(a.blockingQueues)+i]
		switch {
		case len(observed.Page.Pairs) > 0:
			return awaitChange(ctx, a.session.store, keyVersion{observed.Page.Pairs[0].Key, observed.Page.Pairs[0].Version})
		case observed.Found:
			return awaitChange(ctx, a.session.store, keyVersion{o.key, observed.Version})
		}
	}
	return nil
}

// cleanupTxn returns a transaction that only removes the keys of this attempt.
func (a *acquisition) cleanupTxn() txn {
	var dequeueOps []clients.Op
	if a.waiterKey != "" {
		dequeueOps = append(dequeueOps, clients.OpDelete(a.waiterKey))
	}
	held := []clients.Op{clients.OpDelete(a.holderKey)}
	for _, p := range a.extraKeys {
		held = append(held, clients.OpDelete(p.key))
	}
	return txn{
		conditions: []clients.Compare{clients.CompareValue(a.holderKey, clients.Equal, []byte(a.id))},
		then:       append(held, dequeueOps...),
		otherwise:  dequeueOps,
	}
}

// release releases the lock. If ctx ends first, the session releases it in the background.
func (a *acquisition) release(ctx context.Context) error {
	ctx, release := a.session.contextWithinSession(ctx)
	defer release()
	r, err := commit(ctx, a.session.store, a.cleanupTxn())
	switch {
	case err != nil:
		return a.session.cleanUpInBackground(ctx, err, a.cleanupTxn())
	case !r.Succeeded && r.earlierCopyErr == nil:
		return ErrLost
	}
	return nil
}
