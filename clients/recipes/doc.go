// Package recipes provides distributed locks, elections, barriers, job queues and local copies of keys. They are based
// on the transactions, leases and watches of package clients.
//
//	session, err := recipes.NewSession(ctx, client, 10*time.Second)
//	...
//	defer session.Close(ctx)
//	lock, err := recipes.NewMutex(session, "reports").Lock(ctx)
//	...
//	defer lock.Unlock(ctx)
//	err = archive.Store(report, lock.Token()) // the archive rejects old tokens
//
// Mutex, RWMutex, Election, Barrier and Queue belong to a Session, which keeps a lease alive. If the process crashes,
// its locks are free when the lease expires. A session can have any number of them.
//
// Three recipes need no session, and neither does [LockFor], which is for proxies:
//
//   - [JobQueue] keeps each job until a worker has acknowledged it, and delivers it again after a crash.
//     [JobQueue.Work] runs the workers.
//   - [Lead] runs a function while this process is the leader, and campaigns again if it loses the leadership.
//   - [NewMirror] keeps a copy of a prefix in memory, for example of a configuration, and a watch keeps it current.
//
// # What a lock guarantees
//
// A Mutex is never given to two holders at the same time by the cluster. However, a process that was suspended or
// disconnected may fail to notice that its lease has expired, and may continue to work while another process holds the
// lock. No lock service can prevent that. There are two remedies:
//
//   - Lock.Lost is closed before the cluster can give the lock to another process, if clocks run at about the same
//     rate and the process is not suspended. Use it to stop early.
//   - Lock.Token is a fencing token, which grows with each holder. If the protected resource rejects tokens that are
//     smaller than the largest one it has seen (see Fence), a previous holder can never interfere with a later one.
//     This does not depend on any clock. Use it to be safe.
//
// If the resource cannot check tokens, a lock avoids duplicate work but does not rule it out.
//
// # Failures
//
//   - The process is suspended: its lease expires and the next process gets the lock. When it resumes, it finds Lost
//     closed. Until then, its token is too small for every resource that the next holder has used.
//   - The process crashes: its locks and its places in queues disappear when the lease expires.
//   - Somebody deletes or overwrites the key of the holder, for example to force a new election: Lost is closed as soon
//     as a watch reports this, and the session keeps its other locks. The next holder may already have begun by then.
//   - The network is partitioned: a process that cannot reach a quorum loses its lease, and Lost is closed in time.
//     The others get the lock after the time to live if they can reach a quorum. Calls of a session wait for the quorum
//     as long as the lease lasts. NewSession, Observe and Election.Leader fail with clients.ErrIsolated.
//   - The clock of a replica jumps: leases may expire early. The process notices this at the next keep-alive. Until
//     then, the token protects the resource.
//   - The outcome of a write is unknown: the recipe first finds out whether it took effect, and makes sure that it
//     cannot do so later (Client.Outcome). With clients.WithoutSession that is impossible, so the recipe gives up the
//     lease instead, which makes the write ineffective.
//   - A context ends while the caller waits: the call returns at once with the error of the context. The session
//     removes the keys that it wrote in the background.
//
// If a session was lost, it cannot be used again. Create a new one instead.
//
// # Keys
//
// A recipe uses the keys that begin with its name and a slash. They are described in the documentation of each type,
// and any client can read them. To find the process of a holder, pass the first part of the value, which is a lease
// ID, to "epaxos lease show".
//
// One name is one lock. A Mutex, an RWMutex, an Election and a Barrier with the same name wait for each other, and
// their tokens grow together. If the application has a key that a recipe would have to overwrite, such as NAME/value
// of an Election, the recipe fails with ErrName.
//
// Waiting processes form a queue of leased keys. Since each of them only watches the key ahead of it, a release wakes
// only one process.
//
// # Cost
//
// It takes one command to lock a free Mutex, and another one to unlock it. A process that has to wait needs two
// commands and up to two watches. The command that unlocks a Mutex also gives it to the first waiter, provided that
// both have the same user. All other waiters need a third command. A lock that is held for more than 50 ms has a watch.
// For the lease, there is one command for every third of its time to live, regardless of the number of locks. A lease
// can have up to 512 keys.
//
// # Limitations
//
// A Mutex is not reentrant, an RWMutex cannot be upgraded, and there is no deadlock detection. If a process crashes
// after taking an item from a Queue, the item is lost. Use a JobQueue to avoid that.
package recipes
