package recipes

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// TTLDefault is the default time to live of a session's lease.
const TTLDefault = 10 * time.Second

// NewSession creates a session with a lease that has the given time to live, or TTLDefault if ttl is 0. The lease is
// kept alive in the background. If this process crashes, other processes can acquire its locks after that time at the
// latest.
//
// The client must not be closed before the session. It should not use clients.WithoutSession, because the lease would
// have to be ended after a write with an unknown outcome.
func NewSession(ctx context.Context, client *clients.Client, ttl time.Duration) (*Session, error) {
	return newSession(ctx, clientStore{client}, cmp.Or(ttl, TTLDefault))
}

// Observe follows an election without being a candidate, see Election.Observe.
func Observe(ctx context.Context, client *clients.Client, name string) iter.Seq2[Leader, error] {
	return electionObserver{store: clientStore{client}, name: lockName(name)}.leaders(ctx)
}

// clientStore is the implementation of store that uses a client.
type clientStore struct{ client *clients.Client }

func (c clientStore) commit(ctx context.Context, t txn) (clients.TxnResult, error) {
	// It is final, because some steps, such as taking a ticket, change no key with a lease.
	return c.client.Txn(ctx).If(t.conditions...).Then(t.then...).Else(t.otherwise...).Final().Commit()
}

func (c clientStore) resolveOutcome(ctx context.Context, id clients.RequestID) (clients.Outcome, error) {
	r, err := c.client.Outcome(ctx, id)
	if errors.Is(err, clients.ErrSessionExpired) || errors.Is(err, clients.ErrOutcomeForgotten) {
		// The session has ended or has forgotten the request, so the outcome cannot be determined. However, replicas reject
		// every further copy of such a request.
		return clients.Unknown, nil
	}
	return r.Outcome, err
}

func (c clientStore) grantLease(ctx context.Context, ttl time.Duration) (lease, error) {
	return c.client.GrantLease(ctx, ttl)
}

func (c clientStore) user() string { return c.client.User() }

func (c clientStore) readLocally(ctx context.Context, reads ...clients.Op) ([]clients.Result, error) {
	r, err := c.client.Txn(ctx).Then(reads...).Commit(clients.Stale)
	return r.Results, err
}

// awaitState watches the key. The watch starts at a state that includes all writes that this client has seen.
func (c clientStore) awaitState(ctx context.Context, key string, ends func(clients.Pair) bool) (clients.Pair, error) {
	watch, err := c.client.Watch(ctx, clients.SingleKey(key), clients.WithState())
	if err != nil {
		return clients.Pair{}, err
	}
	defer watch.Close()
	observed, current := clients.Pair{}, false
	for {
		event, err := watch.Next(ctx)
		if err != nil {
			return clients.Pair{}, err
		}
		switch event.Type {
		case clients.EventState, clients.EventPut:
			observed = clients.Pair{Key: key, Value: event.Value, Version: event.Version}
		case clients.EventDelete:
			observed = clients.Pair{}
		case clients.EventAdd: // the event has neither the value nor the version
			return clients.Pair{}, nil
		case clients.EventResync:
			observed, current = clients.Pair{}, false
		case clients.EventCurrent:
			current = true
		}
		if current && ends(observed) {
			return observed, nil
		}
	}
}
