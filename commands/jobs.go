package commands

import (
	"bytes"
	"fmt"

	"github.com/epaxos/epaxos/internal/wire"
)

// A command enqueues a job with an ordinary put (docs/jobs.md). That must not replace a job that is still to be done.

// ErrJobExists fails a call that enqueues a job, if one with the same ID and due time, but another payload, still waits
// for its first attempt. To replace a job on purpose, delete its key first.
const ErrJobExists = Error("a job with this ID and due time waits with another payload: give each job its own ID")

// checkJobIsFree ends the function if a put would replace a new job with another one.
func (tx *Tx) checkJobIsFree(key string, payload []byte) {
	name, isJob := wire.ParseJobKey(key)
	if !isJob || !name.IsNew() || tx.runsOnAllReplicas {
		return
	}
	if waiting, found := tx.Get(key); found && !bytes.Equal(waiting, payload) {
		tx.abortIfError(fmt.Errorf("job %.200q of queue %.200q: %w", name.ID, name.Queue, ErrJobExists))
	}
}
