package recipes

import (
	"context"
	"fmt"

	"github.com/epaxos/epaxos/clients"
)

// Mutex is a distributed lock with at most one holder. Waiters get it in their order of arrival. It is safe for
// concurrent use. It also excludes goroutines of the same process, and even two calls to Lock on the same Mutex.
//
//	NAME/holder              the ID of the holder; its version is the fencing token
//	NAME/tickets             the number of tickets so far
//	NAME/waiters/TICKET-ID   one for each waiter
type Mutex struct {
	session *Session
	name    string
}

// NewMutex returns the lock with the given name. It uses all keys that begin with the name and a slash.
func NewMutex(s *Session, name string) *Mutex { return &Mutex{session: s, name: name} }

// Lock waits until the lock is free and all earlier waiters have had it, and then acquires it. If the lock is free,
// this takes a single command.
//
// If ctx or the session ends first, the error matches that of ctx, ErrLost or ErrClosed. In this case, the caller
// neither holds the lock nor waits for it.
func (m *Mutex) Lock(ctx context.Context) (*Lock, error) {
	return m.newAcquisition().lock(ctx, "lock", true)
}

// TryLock acquires the lock if it is free and nobody is waiting for it. Otherwise, ErrHeld is returned.
func (m *Mutex) TryLock(ctx context.Context) (*Lock, error) {
	return m.newAcquisition().lock(ctx, "try to lock", false)
}

func holderKey(name string) string { return name + "/holder" }

func (m *Mutex) newAcquisition(extra ...keyValue) *acquisition {
	holder := holderKey(m.name)
	return &acquisition{
		session: m.session, name: m.name, id: m.session.newID(), holderKey: holder, extraKeys: extra,
		blockers: []blocker{{key: holder}}, blockingQueues: []string{"waiters"}, ownQueue: "waiters",
	}
}

// Lock is an acquired lock.
type Lock struct {
	acquisition *acquisition
	token       uint64
}

func (a *acquisition) lock(ctx context.Context, action string, wait bool) (*Lock, error) {
	token, err := a.acquire(ctx, wait)
	if err != nil {
		return nil, fmt.Errorf("%s %q: %w", action, a.name, err)
	}
	return &Lock{acquisition: a, token: token}, nil
}

// Token returns the fencing token, which is greater than those of all earlier holders. Include it in every access to
// the protected resource. The resource must reject tokens that are smaller than the largest one it has seen, for
// example using a Fence. This is the only way to protect it from a holder that was suspended until its lease had
// expired.
func (l *Lock) Token() uint64 { return l.token }

// Lost returns a channel that is closed when another process may hold the lock, because the session has ended. If this
// process was suspended, it notices this too late. To be safe, use Token.
func (l *Lock) Lost() <-chan struct{} { return l.acquisition.session.Done() }

// Held returns a condition that is true as long as the caller holds the lock. Add it to transactions that write to the
// cluster, so that they have no effect after the lock was lost.
func (l *Lock) Held() clients.Compare {
	return clients.CompareValue(l.acquisition.holderKey, clients.Equal, []byte(l.acquisition.id))
}

// Unlock releases the lock. If the lock has already been lost, the error matches ErrLost, and another process may have
// been working at the same time. If ctx ends first, the session releases the lock in the background. Unlock must be
// called only once.
func (l *Lock) Unlock(ctx context.Context) error {
	if err := l.acquisition.release(ctx); err != nil {
		return fmt.Errorf("unlock %q: %w", l.acquisition.name, err)
	}
	return nil
}
