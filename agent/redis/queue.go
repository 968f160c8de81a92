package redis

import (
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
)

const (
	errQueueTimeout = respError("NOTAPPLIED earlier commands on the same keys took too long; nothing was written")
)

// job contains the waiting invocations of one connection. The connection does nothing else until the job has ended.
type job struct {
	invocations []invocation
	memory      *memory.Reservation // the workMemory of the connection
	parsedBytes int                 // the part of memory that the invocations need before they run
	arrivedAt   time.Time
	replies     []reply // a reply for each invocation, if the job has succeeded

	cachedQueueNames []string   // the result of queueNames, for a job in a queue
	done             chan error // receives the result of a job in a queue
}

// queueNames returns the keys of the invocations that need a view. For a script that declares no keys, its digest
// stands for them.
func (j *job) queueNames() (names []string) {
	for _, inv := range j.invocations {
		switch {
		case inv.runOnView == nil:
		case len(inv.keys) > 0:
			names = append(names, inv.keys...)
		default:
			names = append(names, inv.scriptDigest)
		}
	}
	return names
}

// queues lets the jobs of one user share batches. If a running batch has one of the keys of a job on its view, they
// would conflict. So the job waits for that batch, and runs in the next one with all others that have waited. This only
// affects speed: batches that conflict anyway take turns like those of different agents.
type queues struct {
	server *Server
	user   *agent.User

	mu     sync.Mutex
	byName map[string]*queue // the queue for each name of a running batch
}

// queue contains the jobs that wait for a batch. One goroutine serves it until it is empty.
type queue struct {
	waitingJobs     []*job
	registeredNames []string // its entries in queues.byName
}

// execute executes a job in a shared batch. After a refusal, the job must run alone to find out its replies.
func (qs *queues) execute(j *job, names []string) error {
	j.cachedQueueNames, j.done = names, make(chan error, 1)
	qs.mu.Lock()
	if i := slices.IndexFunc(names, func(name string) bool { return qs.byName[name] != nil }); i >= 0 {
		q := qs.byName[names[i]]
		q.waitingJobs = append(q.waitingJobs, j)
	} else {
		q := &queue{waitingJobs: []*job{j}}
		first := qs.takeJobs(q)
		qs.server.goroutines.Go(func() { qs.serve(q, first) })
	}
	qs.mu.Unlock()
	return <-j.done
}

func (qs *queues) serve(q *queue, jobs []*job) {
	for len(jobs) > 0 {
		qs.executeShared(q, jobs)
		qs.mu.Lock()
		jobs = qs.takeJobs(q)
		qs.mu.Unlock()
	}
}

// takeJobs removes the jobs of the next batch from a queue, and directs later jobs with their names to this queue. The
// caller must hold qs.mu.
func (qs *queues) takeJobs(q *queue) (jobs []*job) {
	for _, name := range q.registeredNames {
		delete(qs.byName, name)
	}
	q.registeredNames = nil
	for size := 0; len(q.waitingJobs) > 0 && size < sharedBatchKeysMax; {
		j := q.waitingJobs[0]
		q.waitingJobs[0], q.waitingJobs = nil, q.waitingJobs[1:]
		if time.Since(j.arrivedAt) > qs.server.options.Timeout {
			j.done <- errQueueTimeout
			continue
		}
		jobs = append(jobs, j)
		for _, inv := range j.invocations {
			size += max(len(inv.keys), 1)
		}
		for _, name := range j.cachedQueueNames {
			if qs.byName[name] == nil {
				qs.byName[name], q.registeredNames = q, append(q.registeredNames, name)
			}
		}
	}
	return jobs
}

// executeShared executes jobs in one batch and ends them. Further jobs may join it from q, unless q is nil. The cluster
// does not say which key it has refused, so after a refusal we try each half.
func (qs *queues) executeShared(q *queue, jobs []*job) {
	b := newBatch(qs.server, qs.server.stateOf(qs.user), jobs, true)
	if q != nil {
		b.offerWaitingJobs = func(accept func(*job) bool) {
			qs.mu.Lock()
			defer qs.mu.Unlock()
			q.waitingJobs = slices.DeleteFunc(q.waitingJobs, accept)
		}
	}
	err := b.execute()
	if half := len(b.jobs) / 2; isRefusedForContent(err) && half > 0 {
		var first sync.WaitGroup
		first.Go(func() { qs.executeShared(nil, b.jobs[:half]) })
		qs.executeShared(nil, b.jobs[half:])
		first.Wait()
		return
	}
	for _, j := range b.jobs {
		j.done <- err
	}
}
