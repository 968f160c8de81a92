package recipes

import (
	"context"
	"fmt"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/contexts"
)

// keyWatchDelay is how long a lock is held before its holder watches its key. So a lock that changes hands quickly
// causes no further requests.
const keyWatchDelay = 50 * time.Millisecond

// Lock is an acquired lock.
type Lock struct {
	acquisition *acquisition
	token       uint64
	loss        lossSignal
	// stopWatching must precede each write that deletes the key. It reports whether keyWatchDelay has passed.
	stopWatching func() (wasHeldLong bool)
}

func (a *acquisition) lock(ctx context.Context, action string, wait bool) (*Lock, error) {
	token, err := a.acquire(ctx, wait)
	if err != nil {
		return nil, fmt.Errorf("%s %q: %w", action, a.name, err)
	}
	l := &Lock{acquisition: a, token: token, loss: a.session.takeLossSignal()}
	watching, stop := context.WithCancel(a.session.ctx)
	delayed := time.AfterFunc(keyWatchDelay, func() {
		a.session.runInBackground(func(context.Context) {
			defer stop()
			l.watchForKeyLoss(watching)
		})
	})
	l.stopWatching = func() bool {
		stop()
		if !delayed.Stop() {
			return true
		}
		a.session.returnLossSignal(l.loss)
		return false
	}
	return l, nil
}

// watchForKeyLoss closes Lost if somebody deletes or overwrites the holder's key. If ctx ends first, it gives the
// unused lossSignal back to the session.
func (l *Lock) watchForKeyLoss(ctx context.Context) {
	a := l.acquisition
	if !a.awaitKeyLoss(ctx) {
		a.session.returnLossSignal(l.loss)
		return
	}
	l.loss.raise(fmt.Errorf("%w: the key %q was deleted or overwritten", ErrLost, a.holderKey))
	if a.leader != nil {
		a.deleteLeftoverValue(a.session.ctx)
	}
}

// awaitKeyLoss returns true when holderKey no longer has the ID of the attempt (rule F8), and false when ctx ends. If
// the watch fails, it reads the key once a second.
func (a *acquisition) awaitKeyLoss(ctx context.Context) bool {
	seen := keyVersion{a.holderKey, a.holderVersion}
	for pause := time.Duration(0); sleep(ctx, pause) == nil; {
		pause = 0
		if awaitChange(ctx, a.session.store, seen) != nil {
			pause = backoffMax
		}
		r, err := commit(ctx, a.session.store, txn{then: []clients.Op{clients.OpGet(a.holderKey)}})
		switch {
		case err != nil || ctx.Err() != nil: // the read may have seen our own release
			pause = backoffMax
		case string(r.Results[0].Value) != a.id:
			return true
		default:
			seen.version = r.Results[0].Version
		}
	}
	return false
}

// deleteLeftoverValue deletes the value of a leader who has lost its key, unless there is a new leader, or the
// application has written the value. That wakes the observers of the election.
func (a *acquisition) deleteLeftoverValue(ctx context.Context) {
	key := a.name.valueKey()
	_, _ = commit(ctx, a.session.store, txn{ // if it fails, the key ends with the lease
		conditions: []clients.Compare{
			clients.Absent(a.holderKey), clients.CompareLease(key, clients.Equal, a.session.lease.ID()),
		},
		then: []clients.Op{clients.OpDelete(key)},
	})
}

// Token returns the fencing token, which is greater than those of all earlier holders. Include it in every access to
// the protected resource. The resource must reject tokens that are smaller than the largest one it has seen, for
// example using a Fence. This is the only way to protect it from a holder that was suspended until its lease had
// expired.
func (l *Lock) Token() uint64 { return l.token }

// Lost returns a channel that is closed when another process may hold the lock: the session has ended, or somebody has
// deleted or overwritten the key of the holder. This process notices the latter only afterwards, and both too late if
// it was suspended. To be safe, use Token.
//
// Unlock does not close the channel, but it has no meaning afterwards.
func (l *Lock) Lost() <-chan struct{} { return l.loss.Done() }

// Err returns nil until Lost is closed, and then the reason, which matches ErrLost or ErrClosed.
func (l *Lock) Err() error { return context.Cause(l.loss) }

// Held returns a condition that is true as long as the caller holds the lock. Add it to transactions that write to the
// cluster, so that they have no effect after the lock was lost.
func (l *Lock) Held() clients.Compare { return l.acquisition.heldCondition() }

// Unlock releases the lock. If the lock has already been lost, the error matches ErrLost, and another process may have
// been working at the same time. If ctx ends during the call, the session releases the lock in the background. If ctx
// has already ended, Unlock still tries for up to five seconds, so you can defer it with the context that ends your
// program. Unlock must be called only once.
func (l *Lock) Unlock(ctx context.Context) error { return l.release(ctx, "unlock") }

func (l *Lock) release(ctx context.Context, action string) error {
	ctx, cancel := contexts.ForCleanUp(ctx)
	defer cancel()
	wasHeldLong, hasWaited := l.stopWatching(), l.acquisition.ticket != 0
	if err := l.acquisition.release(ctx, wasHeldLong || hasWaited); err != nil {
		return fmt.Errorf("%s %q: %w", action, l.acquisition.name, err)
	}
	return nil
}
