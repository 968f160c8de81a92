package recipes

import "context"

// RWMutex is a distributed lock with either one writer or any number of readers. Readers cannot overtake a waiting
// writer, and writers cannot overtake any waiter. Thus, all of them get the lock eventually.
//
//	NAME/writer             the ID of the writer
//	NAME/readers/ID         one for each reader
//	NAME/holder             written and deleted again with each acquisition; its version is the fencing token
//	NAME/waiters/TICKET-ID  one for each waiting writer
//	NAME/reading/TICKET-ID  one for each waiting reader
//
// A Mutex with the same name counts as a writer, and the tokens of both grow together. An RWMutex is safe for
// concurrent use.
type RWMutex struct {
	session *Session
	name    lockName
}

// NewRWMutex returns the lock with the given name. It uses all keys that begin with the name and a slash.
func NewRWMutex(s *Session, name string) *RWMutex {
	return &RWMutex{session: s, name: lockName(name)}
}

// Lock waits until the lock is free and it is the caller's turn, and then acquires it for writing. The errors are the
// same as for Mutex.Lock.
func (m *RWMutex) Lock(ctx context.Context) (*Lock, error) {
	return newAcquisition(m.session, m.name, m.name.writerKey()).lock(ctx, "lock", true)
}

// RLock waits until there is no writer and it is the caller's turn, and then acquires the lock for reading. The errors
// are the same as for Mutex.Lock. Pass the token to Fence.CheckRead.
func (m *RWMutex) RLock(ctx context.Context) (*Lock, error) {
	a := newAcquisition(m.session, m.name, m.name.readers())
	a.holderKey += a.id
	a.rules = m.name.sharedRules()
	return a.lock(ctx, "lock for reading", true)
}
