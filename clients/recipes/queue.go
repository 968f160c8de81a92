package recipes

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync"

	"github.com/epaxos/epaxos/clients"
)

// Queue is a first-in, first-out queue. Each item is returned once. If one Enqueue returns before another one begins,
// its item comes first. Items do not belong to a session and stay in the queue until they are taken. It is safe for
// concurrent use. An item is lost if its consumer crashes, so use a JobQueue for work that must be done.
//
//	NAME/items/NUMBER  the items
//	NAME/numbers       the number of items so far
//	NAME/pulse         changes with each new item
//	NAME/receipts/ID   the last operation of a caller; leased
type Queue struct {
	session *Session
	name    string

	mu           sync.Mutex
	idleReceipts []receipt // receipts that are not in use
}

// NewQueue returns the queue with the given name. It uses all keys that begin with the name and a slash.
func NewQueue(s *Session, name string) *Queue { return &Queue{session: s, name: name} }

// Enqueue adds an item exactly once. It takes two commands, and more for the first call. If the error matches
// clients.ErrOutcomeUnknown, because ctx or the session ended, the item may have been added or may still be. After any
// other error, it was not added.
func (q *Queue) Enqueue(ctx context.Context, value []byte) error {
	err := q.withReceipt(ctx, func(ctx context.Context, r *receipt) error { return q.enqueue(ctx, r, value) })
	if err != nil {
		return fmt.Errorf("put into queue %q: %w", q.name, err)
	}
	return nil
}

func (q *Queue) enqueue(ctx context.Context, rcpt *receipt, value []byte) error {
	number, err := q.nextNumber(ctx)
	if err != nil {
		return stripUnknownOutcome(err) // an unused number does no harm
	}
	_, _, err = q.commitOnce(ctx, rcpt, txn{then: []clients.Op{
		clients.OpPut(q.itemKey(number), value), clients.OpPut(q.name+"/pulse", nil),
	}})
	return err // nil means that the item was added, because the transaction has no condition except the receipt
}

// nextNumber returns the number for a new item. The queue creates NAME/numbers together with an empty NAME/pulse. If
// the two keys look different, the application has written them, and the queue must not change them (rule F11).
func (q *Queue) nextNumber(ctx context.Context) (uint64, error) {
	numbers, pulse := q.name+"/numbers", q.name+"/pulse"
	t := txn{
		conditions: []clients.Compare{clients.CompareValue(pulse, clients.Equal, nil)},
		then:       []clients.Op{clients.OpIncrement(numbers, 1)},
		otherwise:  []clients.Op{clients.OpGet(numbers), clients.OpGet(pulse)},
	}
	for {
		r, err := commit(ctx, q.session.store, t)
		switch {
		case err != nil:
			return 0, err
		case r.Succeeded:
			number, err := strconv.ParseUint(string(r.Results[0].Value), 10, 64)
			if err != nil {
				return 0, foreignKeyError(numbers)
			}
			return number, nil
		case r.Results[1].Found:
			return 0, foreignKeyError(pulse)
		case r.Results[0].Found:
			return 0, foreignKeyError(numbers)
		}
		if _, err := commit(ctx, q.session.store, txn{
			conditions: []clients.Compare{clients.Absent(numbers), clients.Absent(pulse)},
			then:       []clients.Op{clients.OpPut(pulse, nil)},
		}); err != nil {
			return 0, err
		}
	}
}

// stripUnknownOutcome reduces an unknownOutcomeError to its reason. It is for auxiliary writes, which neither add nor
// remove an item.
func stripUnknownOutcome(err error) error {
	if open, ok := errors.AsType[*unknownOutcomeError](err); ok {
		return open.unresolvedReason
	}
	return err
}

// Dequeue removes and returns the first item. If the queue is empty, it waits for an item. If the error matches
// clients.ErrOutcomeUnknown, an item may have been removed, or may still be, without being returned to any caller.
// After any other error, no item was removed.
func (q *Queue) Dequeue(ctx context.Context) ([]byte, error) { return q.take(ctx, true) }

// TryDequeue removes and returns the first item. If the queue is empty, ErrEmpty is returned.
func (q *Queue) TryDequeue(ctx context.Context) ([]byte, error) { return q.take(ctx, false) }

func (q *Queue) take(ctx context.Context, wait bool) (value []byte, err error) {
	err = q.withReceipt(ctx, func(ctx context.Context, r *receipt) error {
		value, err = q.dequeue(ctx, r, wait)
		return err
	})
	if err != nil {
		return nil, fmt.Errorf("take from queue %q: %w", q.name, err)
	}
	return value, nil
}

func (q *Queue) dequeue(ctx context.Context, rcpt *receipt, wait bool) ([]byte, error) {
	readOps := []clients.Op{clients.OpRange(q.itemSpan(), clients.Limit(1)), clients.OpGet(q.name + "/pulse")}
	for {
		r, err := commit(ctx, q.session.store, txn{then: readOps})
		if err != nil {
			return nil, err
		}
		observed := r.Results
		for len(observed[0].Page.Pairs) > 0 {
			first := observed[0].Page.Pairs[0]
			if !q.isItemKey(first.Key) {
				return nil, foreignKeyError(first.Key)
			}
			done, next, err := q.commitOnce(ctx, rcpt, txn{
				conditions: []clients.Compare{clients.CompareVersion(first.Key, clients.Equal, first.Version)},
				then:       []clients.Op{clients.OpDelete(first.Key)},
				otherwise:  readOps,
			})
			if err != nil {
				return nil, err
			}
			if done {
				return first.Value, nil
			}
			observed = next // another consumer took the item first
		}
		if !wait {
			return nil, ErrEmpty
		}
		if err := awaitChange(ctx, q.session.store, keyVersion{q.name + "/pulse", observed[1].Version}); err != nil {
			return nil, err
		}
	}
}

func (q *Queue) itemSpan() clients.Span { return clients.Prefix(q.name + "/items/") }

func (q *Queue) itemKey(number uint64) string {
	return fmt.Sprintf("%s%016x", q.itemSpan().From, number)
}

func (q *Queue) isItemKey(key string) bool {
	number, err := strconv.ParseUint(strings.TrimPrefix(key, q.itemSpan().From), 16, 64)
	return err == nil && key == q.itemKey(number)
}

// receipt is a leased key that one caller uses at a time. It contains the ID of the caller's last change. A change is
// only executed if the receipt has the previous value, which is then updated. Thus, a second copy of a change has no
// effect, and the caller learns that the first one was executed. When the lease ends, the receipt is deleted and no
// further changes are executed.
type receipt struct {
	key            string
	value          string
	isValueUnknown bool // whether the value of the key is unknown, so that the receipt must not be reused
}

// withReceipt calls use with an idle or new receipt, and with a context that ends with the session. It keeps the
// receipt for reuse unless the receipt has become invalid.
func (q *Queue) withReceipt(ctx context.Context, use func(context.Context, *receipt) error) error {
	if err := q.session.checkUsable(ctx, q.name); err != nil {
		return err
	}
	ctx, release := q.session.contextWithinSession(ctx)
	defer release()
	rcpt, err := q.acquireReceipt(ctx)
	if err != nil {
		return err
	}
	err = use(ctx, &rcpt)
	if !rcpt.isValueUnknown {
		q.mu.Lock()
		q.idleReceipts = append(q.idleReceipts, rcpt)
		q.mu.Unlock()
	}
	return err
}

func (q *Queue) acquireReceipt(ctx context.Context) (receipt, error) {
	q.mu.Lock()
	if last := len(q.idleReceipts) - 1; last >= 0 {
		defer q.mu.Unlock()
		rcpt := q.idleReceipts[last]
		q.idleReceipts = q.idleReceipts[:last]
		return rcpt, nil
	}
	q.mu.Unlock()
	rcpt := receipt{value: q.session.newAttemptID()}
	rcpt.key = q.name + "/receipts/" + rcpt.value
	_, err := commit(ctx, q.session.store, txn{
		then: []clients.Op{q.session.leasedPut(rcpt.key, []byte(rcpt.value))},
	})
	if err != nil {
		cleanup := txn{then: []clients.Op{clients.OpDelete(rcpt.key)}}
		return receipt{}, stripUnknownOutcome(q.session.cleanUpInBackground(ctx, err, cleanup))
	}
	return rcpt, nil
}

// commitOnce executes t.then at most once, and reports whether it was executed. If it wasn't, the results of
// t.otherwise are returned.
func (q *Queue) commitOnce(ctx context.Context, rcpt *receipt, t txn) (done bool, results []clients.Result, err error) {
	id := q.session.newAttemptID()
	t.conditions = append(t.conditions, clients.CompareValue(rcpt.key, clients.Equal, []byte(rcpt.value)))
	t.then = append(t.then, q.session.leasedPut(rcpt.key, []byte(id)))
	t.otherwise = append([]clients.Op{clients.OpGet(rcpt.key)}, t.otherwise...)
	r, err := commit(ctx, q.session.store, t)
	switch {
	case err != nil:
		_, rcpt.isValueUnknown = errors.AsType[*unknownOutcomeError](err)
		return false, nil, err
	case r.Succeeded:
		rcpt.value = id
		return true, nil, nil
	case !r.Results[0].Found: // the receipt was deleted with the lease
		rcpt.isValueUnknown = true
		if r.earlierCopyErr != nil {
			return false, nil, r.earlierCopyErr.withReason(ErrLost)
		}
		return false, nil, ErrLost
	case string(r.Results[0].Value) == id:
		rcpt.value = id
		return true, nil, nil
	case string(r.Results[0].Value) != rcpt.value:
		rcpt.isValueUnknown = true
		return false, nil, fmt.Errorf("key %s was changed by another program", rcpt.key)
	}
	return false, r.Results[1:], nil
}
