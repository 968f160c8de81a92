package recipes

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/contexts"
)

// LockFor acquires the Mutex with this name for a lease that another process keeps alive, and returns the fencing
// token. It is for proxies, such as the agent. The lock is held until UnlockToken is called, or the lease ends. If wait
// is false, it is like Mutex.TryLock.
//
// If the error matches clients.ErrOutcomeUnknown, the lease may hold the lock or a place in its queue, so its owner
// must revoke it. After other errors, this call has left neither. The lock is not reentrant.
func LockFor(
	ctx context.Context, client *clients.Client, lease clients.LeaseID, name string, wait bool,
) (token uint64, err error) {
	return NewMutex(foreignSession(client, lease), name).newAcquisition().acquireForeign(ctx, "lock", wait)
}

// foreignSession returns a session for one call. It has its own IDs, so that a failed call cannot remove the keys of
// another (rule F3).
func foreignSession(client *clients.Client, lease clients.LeaseID) *Session {
	s := &Session{store: clientStore{client}, lease: foreignLease(lease), lastID: rand.Uint64() >> 1}
	s.ctx, s.stop = context.WithCancelCause(context.Background())
	return s
}

// acquireForeign acquires a lock for a foreignSession, and ends that session.
func (a *acquisition) acquireForeign(ctx context.Context, action string, wait bool) (token uint64, err error) {
	s := a.session
	defer s.stop(ErrClosed)
	lock, err := a.lock(ctx, action, wait)
	if err == nil {
		return lock.Token(), nil
	}
	if errors.Is(err, clients.ErrForbidden) && !errors.Is(err, clients.ErrOutcomeUnknown) && a.waiterKey == "" {
		return 0, err // it has written nothing, and its clean-up is refused as well
	}
	late := time.AfterFunc(contexts.CleanUpTimeout, func() { s.markLost(context.DeadlineExceeded) })
	defer late.Stop()
	s.wg.Wait()
	if s.Err() == nil {
		return 0, err
	}
	return 0, fmt.Errorf("%w: %w: revoke the lease, which may still get the lock", err, clients.ErrOutcomeUnknown)
}

// UnlockToken releases the Mutex with this name if its holder has this token. Otherwise, it returns false.
func UnlockToken(ctx context.Context, client *clients.Client, name string, token uint64) (bool, error) {
	holder, s := lockName(name).holderKey(), clientStore{client}
	isHolder := []clients.Compare{clients.Exists(holder), clients.CompareVersion(holder, clients.Equal, token)}
	if t, ok := handOverTxn(ctx, s, lockName(name), isHolder...); ok {
		result, err := s.commit(ctx, t)
		if result.Succeeded || err != nil && clients.OutcomeOf(err) != clients.NotApplied {
			return result.Succeeded, err
		}
	}
	result, err := client.Txn(ctx).If(isHolder...).Then(clients.OpDelete(holder)).Commit()
	return result.Succeeded, err
}

// foreignLease is a lease that only its owner watches and revokes.
type foreignLease clients.LeaseID

func (l foreignLease) ID() clients.LeaseID        { return clients.LeaseID(l) }
func (foreignLease) Done() <-chan struct{}        { return nil }
func (foreignLease) Err() error                   { return nil }
func (foreignLease) Revoke(context.Context) error { return nil }
