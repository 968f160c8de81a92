package recipes

import (
	"context"
	"fmt"
	"regexp"
	"time"
	"uuid"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// The name of a job queue, its keys, and how jobs get into it.

// JobQueue keeps each job until a worker has acknowledged it. If a worker crashes or takes too long, another one gets
// the job, and the first can no longer acknowledge it. See docs/jobs.md. It needs no session, and is safe
// for concurrent use.
//
//	NAME/waiting/DUE/ATTEMPTS/ID  a job that waits or runs; a running job is due at the end of its timeout
//	NAME/failed/TIME/ATTEMPTS/ID  a job that has used up its attempts
//	NAME/repeats/JOB              the last due time of a recurring job
//
// Jobs are taken in the order of their due times. A job without one is due from its arrival on.
type JobQueue struct{ name string }

// NewJobQueue returns the job queue with the given name.
func NewJobQueue(name string) *JobQueue { return &JobQueue{name: name} }

// Enqueue adds a job that no worker gets before due, which may be zero. The ID must be unique, and an empty one is
// replaced by a UUID. If a job with this ID and this due time still waits for its first attempt, no job is added:
// added is false if it has the same payload, and otherwise the error is ErrJobExists.
func (q *JobQueue) Enqueue(
	ctx context.Context, client *clients.Client, id string, due time.Time, payload []byte,
) (added bool, err error) {
	if err := q.Validate(); err != nil {
		return false, err
	}
	result, err := client.Begin(ctx, q.OpEnqueue(id, due, payload)).Wait()
	return result.Succeeded, err
}

// OpEnqueue is Enqueue as a part of a transaction, which fails as a whole with ErrJobExists. With an idempotency key,
// it needs the same ID and time in each copy.
func (q *JobQueue) OpEnqueue(id string, due time.Time, payload []byte) clients.Op {
	if id == "" {
		id = uuid.NewV7().String()
	}
	return clients.OpEnqueue(q.Key(id, due), payload)
}

// Key returns the key of a new job. A typed command enqueues the job by putting the payload there. If the ID is empty
// or the name is invalid, the key is empty, which no request accepts.
func (q *JobQueue) Key(id string, due time.Time) string {
	if id == "" || q.Validate() != nil {
		return ""
	}
	roundedUp := due.Add(time.Millisecond - 1)
	return wire.JobKey{Queue: q.name, Folder: wire.JobsWaiting, Time: roundedUp, ID: id}.String()
}

// reservedNamePattern matches the names whose keys would lie among the jobs of another queue, see folderSpan.
var reservedNamePattern = regexp.MustCompile(`/(waiting|failed)/\d`)

// Validate returns ErrName if the name of the queue is empty, or has a digit after /waiting/ or /failed/.
func (q *JobQueue) Validate() error {
	switch {
	case q.name == "":
		return fmt.Errorf("%w: that of the job queue is empty", ErrName)
	case reservedNamePattern.MatchString(q.name):
		return fmt.Errorf("%w: the job queue %.200q has a digit after /waiting/ or /failed/, so its keys would be among "+
			"the jobs of another queue", ErrName, q.name)
	}
	return nil
}

// folderSpan contains the jobs in a folder. Their keys continue with a digit, unlike those of a queue such as
// NAME/failed.
func (q *JobQueue) folderSpan(folder string) clients.Span {
	return clients.Span{From: q.name + folder + "0", End: q.name + folder + string('9'+1)}
}

// firstKeyAfter returns where the waiting jobs begin whose keys have a later time.
func (q *JobQueue) firstKeyAfter(t time.Time) string {
	return wire.JobKey{Queue: q.name, Folder: wire.JobsWaiting, Time: t.Add(time.Millisecond)}.String()
}

// earliestTakeTime returns from when on a worker may take a listed job. A job without a due time need not wait for the
// time of its arrival, which is from the clock of a replica.
func earliestTakeTime(listed clients.Pair) time.Time {
	name, _ := wire.ParseJobKey(listed.Key)
	if listed.Due.IsZero() || name.IsNew() {
		return name.Time
	}
	return listed.Due
}
