package clients

import (
	"strings"

	"github.com/epaxos/epaxos/internal/wire"
)

// UndoOption is an option of PlanUndo.
type UndoOption func(*undoOptions)

type undoOptions struct{ keepsJobs bool }

// KeepJobs takes back the other changes of the selected requests, and leaves their jobs as they are, whether a worker
// has begun them or not. Without it, a request is a conflict as soon as a worker has taken its job. The plan lists the
// jobs as UndoKeep. A request that has acknowledged a job is still final.
func KeepJobs() UndoOption { return func(o *undoOptions) { o.keepsJobs = true } }

// splitOffJobs divides the changes of a part into those of jobs and the others. The key with the last period of a
// recurring job belongs to that job, or the period would get a second one. Any application may use such a name, so it
// only counts beside a job of its queue.
func splitOffJobs(changes []Change) (jobs, others []Change) {
	queues := map[string]bool{}
	for i := range changes {
		if job, isJob := wire.ParseJobKey(changes[i].Key); isJob {
			queues[job.Queue] = true
		}
	}
	if len(queues) == 0 {
		return nil, changes
	}
	for _, c := range changes {
		_, isJob := wire.ParseJobKey(c.Key)
		queue, _, isPeriod := strings.CutLast(c.Key, wire.JobsRepeats)
		if isJob || isPeriod && queues[queue] {
			jobs = append(jobs, c)
		} else {
			others = append(others, c)
		}
	}
	return jobs, others
}
