package recipes

import (
	"errors"

	"github.com/epaxos/epaxos/clients"
)

// These errors can be used with errors.Is.
var (
	// ErrLost means that the lease of the session has ended or may have ended, or that the key of one lock was deleted or
	// overwritten. In the first case, Session.Err returns it too, and the caller may have lost all its locks.
	ErrLost = errors.New("the lease or the lock was lost")
	// ErrClosed means that the session or the mirror was closed.
	ErrClosed = errors.New("it was closed")
	// ErrName means that the name of a recipe is empty or too long, or that the recipe would overwrite a key which the
	// application has stored under that name.
	ErrName = errors.New("invalid name")
	// ErrHeld means that there is another holder, and the caller did not want to wait.
	ErrHeld = errors.New("it is held by another session")
	// ErrEmpty means that the queue is empty, and the caller did not want to wait.
	ErrEmpty = errors.New("the queue is empty")
	// ErrAbandoned means that the lease of the barrier's holder was lost before the barrier was opened.
	ErrAbandoned = errors.New("the holder of the barrier lost its lease without opening the barrier")
	// ErrStale means that a Fence rejected a token, because a later one has been used before.
	ErrStale = errors.New("the token is older than one that was seen before")
	// ErrStaleJob means that nothing was changed, because the attempt has ended, or another worker has taken the job.
	ErrStaleJob = clients.ErrStaleJob
	// ErrJobExists means that nothing was changed, because a job with the same ID and due time, but another payload, still
	// waits for its first attempt.
	ErrJobExists = clients.ErrJobExists
)
