package recipes

import (
	"context"
	"errors"
	"strconv"
	"strings"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/contexts"
)

// If the holder of a Mutex deleted its key, the first waiter would need a second command to acquire the lock. Instead,
// the holder writes the ID of that waiter into the key, with the waiter's lease, and the waiter only has to see this
// (rule F10). If that is not possible, the holder deletes its key, and the waiter acquires the lock itself.

// takesPartInHandOver reports whether the attempt passes the lock on, and accepts it from the previous holder. Others
// must write more than their ID when they acquire the lock.
func (a *acquisition) takesPartInHandOver() bool { return a.leader == nil && !a.drawsToken() }

// placeValue returns the value of the attempt's place in the queue. If the attempt accepts a hand-over, the name of its
// user follows the ID, because only that user may attach a key to its lease (rule U6).
func (a *acquisition) placeValue() []byte {
	if !a.takesPartInHandOver() {
		return []byte(a.id)
	}
	return []byte(a.id + " " + a.session.store.user())
}

// handOver tries to pass the lock on to the first waiter. If it returns false, the caller must delete the key. An error
// means that the outcome is unknown.
func (a *acquisition) handOver(ctx context.Context) (done bool, err error) {
	t, ok := handOverTxn(ctx, a.session.store, a.name, a.heldCondition())
	if !ok {
		return false, nil
	}
	r, err := commit(ctx, a.session.store, t)
	if _, isUnknown := errors.AsType[*unknownOutcomeError](err); isUnknown {
		return false, err
	}
	if err != nil {
		return false, nil //nolint:nilerr // a delete needs neither the waiter's lease nor room in the quota
	}
	earlierCopyHasDoneIt := !r.Succeeded && r.earlierCopyErr != nil && string(r.Results[0].Value) != a.id
	return r.Succeeded || earlierCopyHasDoneIt, nil
}

// handOverTxn returns a transaction that passes the lock on if isHolder is true, and if the first waiter that the
// nearest replica knows is still the first. Otherwise, the transaction reads the key of the holder. ok is false if
// there is no waiter who accepts the lock.
func handOverTxn(ctx context.Context, s store, name lockName, isHolder ...clients.Compare) (t txn, ok bool) {
	if contexts.IsForOneWrite(ctx) { // each copy must be the same request, whoever waits
		return txn{}, false
	}
	results, err := s.readLocally(ctx,
		clients.OpRange(clients.Prefix(name.exclusiveQueue()), clients.Limit(1)),
		clients.OpRange(clients.Prefix(name.sharedQueue()), clients.Limit(1), clients.KeysOnly()))
	if err != nil || len(results[0].Page.Pairs) == 0 {
		return txn{}, false
	}
	place, readers := results[0].Page.Pairs[0], results[1].Page.Pairs
	next, ok := parseSuccessor(name, place)
	earlierReaders := placesBefore(name.sharedQueue(), next.ticket)
	if !ok || next.user != s.user() || len(readers) > 0 && readers[0].Key < earlierReaders.End {
		return txn{}, false
	}
	return txn{
		conditions: append(isHolder,
			clients.CompareVersion(place.Key, clients.Equal, place.Version),
			clients.CompareLease(place.Key, clients.Equal, next.lease),
			clients.Empty(placesBefore(name.exclusiveQueue(), next.ticket)),
			clients.Empty(earlierReaders)),
		then: []clients.Op{
			clients.OpPut(name.holderKey(), []byte(next.id), clients.WithLease(next.lease)),
			clients.OpDelete(place.Key),
		},
		otherwise:  []clients.Op{clients.OpGet(name.holderKey())},
		isOptional: true,
	}, true
}

// successor is a waiter who accepts a hand-over.
type successor struct {
	ticket uint64
	id     string
	lease  clients.LeaseID
	user   string
}

// parseSuccessor decodes the results of placeKey and placeValue.
func parseSuccessor(name lockName, place clients.Pair) (next successor, ok bool) {
	ticketText, _, _ := strings.Cut(strings.TrimPrefix(place.Key, name.exclusiveQueue()), "-")
	ticket, ticketErr := strconv.ParseUint(ticketText, 16, 64)
	id, user, accepts := strings.Cut(string(place.Value), " ")
	leaseText, _, _ := strings.Cut(id, "-")
	lease, leaseErr := clients.ParseLeaseID(leaseText)
	return successor{ticket: ticket, id: id, lease: lease, user: user}, accepts && ticketErr == nil && leaseErr == nil
}

// awaitHandOver waits until the current holder has left. It returns the token if the attempt is the new holder, and 0
// if the attempt must check the lock again.
func (a *acquisition) awaitHandOver(ctx context.Context) (token uint64, err error) {
	isFirstState := true
	holder, err := a.session.store.awaitState(ctx, a.holderKey, func(holder clients.Pair) bool {
		isCurrentHolder := isFirstState && holder.Version != 0 && string(holder.Value) != a.id
		isFirstState = false
		return !isCurrentHolder
	})
	if err != nil {
		return 0, pauseAfterFailedWatch(ctx, err, backoffMax)
	}
	if string(holder.Value) != a.id {
		return 0, nil
	}
	a.holderVersion = holder.Version
	return holder.Version, nil
}
