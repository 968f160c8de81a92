package recipes

import "context"

// RWMutex is a distributed lock with either one writer or any number of readers. Readers cannot overtake a waiting
// writer, and writers cannot overtake any waiter. Thus, all of them get the lock eventually.
//
//	NAME/writer             the ID of the writer
//	NAME/readers/ID         one for each reader
//	NAME/token              written with each acquisition; its version is the fencing token; never deleted
//	NAME/tickets            the number of tickets so far
//	NAME/writing/TICKET-ID  one for each waiting writer
//	NAME/reading/TICKET-ID  one for each waiting reader
//
// It is safe for concurrent use.
type RWMutex struct {
	session *Session
	name    string
}

// NewRWMutex returns the lock with the given name. It uses all keys that begin with the name and a slash.
func NewRWMutex(s *Session, name string) *RWMutex { return &RWMutex{session: s, name: name} }

// Lock waits until the lock is free and it is the caller's turn, and then acquires it for writing. The errors are the
// same as for Mutex.Lock.
func (m *RWMutex) Lock(ctx context.Context) (*Lock, error) {
	a := m.newAcquisition("writing")
	a.holderKey = m.name + "/writer"
	a.blockingKeys = []blockingKey{{key: a.holderKey}, {key: m.name + "/readers/", isPrefix: true}}
	a.blockingQueues = []string{"writing", "reading"}
	return m.lock(ctx, a, "lock")
}

// RLock waits until there is no writer and it is the caller's turn, and then acquires the lock for reading. The errors
// are the same as for Mutex.Lock. Pass the token to Fence.CheckRead.
func (m *RWMutex) RLock(ctx context.Context) (*Lock, error) {
	a := m.newAcquisition("reading")
	a.holderKey = m.name + "/readers/" + a.id
	a.blockingKeys = []blockingKey{{key: m.name + "/writer"}}
	a.blockingQueues = []string{"writing"}
	return m.lock(ctx, a, "lock for reading")
}

func (m *RWMutex) lock(ctx context.Context, a *acquisition, action string) (*Lock, error) {
	return a.lock(ctx, action, true)
}

func (m *RWMutex) newAcquisition(queue string) *acquisition {
	return &acquisition{
		session: m.session, name: m.name, id: m.session.newAttemptID(), tokenKey: m.name + "/token", ownQueue: queue,
	}
}
