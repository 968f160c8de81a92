package recipes

import "context"

// Mutex is a distributed lock with at most one holder. Waiters get it in their order of arrival. It is safe for
// concurrent use. It also excludes goroutines of the same process, and even two calls to Lock on the same Mutex.
//
//	NAME/holder              the ID of the holder; its version is the fencing token
//	NAME/waiters/TICKET-ID   one for each waiter
//
// One name is one lock: a Mutex also excludes the holders of an RWMutex, an Election and a Barrier with the same name.
type Mutex struct {
	session *Session
	name    lockName
}

// NewMutex returns the lock with the given name. It uses all keys that begin with the name and a slash.
func NewMutex(s *Session, name string) *Mutex { return &Mutex{session: s, name: lockName(name)} }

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

func (m *Mutex) newAcquisition() *acquisition {
	return newAcquisition(m.session, m.name, m.name.holderKey())
}
