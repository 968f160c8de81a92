package recipes

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// A taker gets jobs for the workers that wait for it (rule F9). Each round has these stages:
//
//  1. List the oldest jobs that are due, at the nearest replica. While there is a backlog, a list serves many rounds.
//  2. Choose one job for each worker, so that other takers probably choose other ones (job_contention.go).
//  3. Read these jobs, and drop those that have gone.
//  4. Take them in one transaction. The next round does not wait for its result.
//
// Only the last stage needs a round trip between regions, and only it decides who gets a job. If no job is due, the
// taker watches the queue.
//
// Invariant: there is one key in keysBeingTaken for each job that is being taken. As many workers, the first ones, wait
// for these takes. They get no ErrEmpty, and cause no further take.

// taker has a goroutine while a worker waits or a take is in flight. Only that uses its fields.
type taker struct {
	takerID
	wake     chan struct{} // a worker has come or left
	outcomes chan takeOutcome

	workers        []*worker // in the order of their arrival
	keysBeingTaken map[string]bool

	listedJobs       []clients.Pair // what is left of the last list
	listedAt         time.Time
	nextDue          time.Time // when the first job becomes due that was not due at the last list
	hasTakenFromList bool      // whether that list has led to a take
	unindexed        unindexedJobs
	contention       takeContention
	nextRoundAt      time.Time // when the next round may begin
	hasPaused        bool      // whether it has let other takers go first since its last take

	watch *queueWatch // only while no job is due
}

// takeOutcome is the result of one transaction.
type takeOutcome struct {
	keys []string // of the jobs that it has asked for
	jobs []*Job   // whose attempts it has begun
	lost int      // jobs that were no longer as it had read them
	took time.Duration
	err  error
}

func newTaker(id takerID) *taker {
	return &taker{
		takerID:        id,
		wake:           make(chan struct{}, 1),
		outcomes:       make(chan takeOutcome),
		keysBeingTaken: map[string]bool{},
		contention:     newContention(),
	}
}

// wakeUp can be called by any goroutine.
func (t *taker) wakeUp() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

func (t *taker) run() {
	ctx := context.Background() // no worker may cancel what serves the others; the client limits the time of a request
	for {
		t.workers = append(t.workers, takers.takeNewWorkers(t.takerID)...)
		t.workers = slices.DeleteFunc(t.workers, func(w *worker) bool { return w.ctx.Err() != nil })
		if len(t.workers) == 0 && len(t.keysBeingTaken) == 0 {
			t.stopWatching()
			if takers.trySuspend(t.takerID) {
				return
			}
			continue
		}
		if !t.awaitRound() {
			continue
		}
		if err := t.runRound(ctx); err != nil {
			t.resetAndFailWorkers(err)
		}
	}
}

// workersWithoutTake returns the workers for which no take is in flight.
func (t *taker) workersWithoutTake() []*worker {
	return t.workers[min(len(t.keysBeingTaken), len(t.workers)):]
}

// awaitRound waits until the next round is due, and returns true. If something else happens first, it handles that, and
// returns false.
func (t *taker) awaitRound() bool {
	var due <-chan time.Time
	if unserved := t.workersWithoutTake(); len(unserved) > 0 {
		at := t.nextRoundAt
		if t.watch != nil {
			at = firstDeadline(unserved)
		}
		due = time.After(time.Until(at))
	}
	select {
	case <-due:
		return true
	case <-t.wake:
	case outcome := <-t.outcomes:
		t.finishTake(outcome)
	case err := <-t.watch.ended():
		t.stopWatching()
		if errors.Is(err, errResync) {
			t.unindexed = unindexedJobs{}
		} else if err != nil {
			t.resetAndFailWorkers(err)
		}
	}
	return false
}

func firstDeadline(workers []*worker) time.Time {
	return slices.MinFunc(workers, func(a, b *worker) int { return a.waitDeadline.Compare(b.waitDeadline) }).waitDeadline
}

// runRound takes jobs for the workers that are not served, or finds out when to look again.
func (t *taker) runRound(ctx context.Context) error {
	wanted := min(len(t.workersWithoutTake()), batchJobsMax)
	if !t.contention.canReuseList(len(t.listedJobs), wanted, time.Since(t.listedAt)) {
		if err := t.listDueJobs(ctx, wanted); err != nil {
			return err
		}
		if len(t.listedJobs) == 0 {
			return t.handleEmptyList(ctx)
		}
		t.stopWatching()
		if t.letOthersGoFirst(wanted) {
			return nil
		}
	}
	var chosen []clients.Pair
	chosen, t.listedJobs = t.contention.choose(t.listedJobs, wanted)
	jobs, _, err := readJobs(ctx, t.client, chosen)
	if err != nil {
		return err
	}
	now := agreedNow(t.client)
	jobs = slices.DeleteFunc(jobs, func(j storedJob) bool {
		return earliestTakeTime(clients.Pair{Key: j.Key, Due: j.state.Due}).After(now) // it was extended since the list
	})
	if len(jobs) == 0 {
		t.listedJobs = nil // other takers probably have most of the rest, too
		return nil
	}
	t.beginTake(ctx, jobs, now)
	return nil
}

// listDueJobs finds the oldest jobs that are due, except for those that it is taking.
//
// A session read may wait for the takes of other takers. So listDueJobs first tries a stale read if the previous list
// has led to a take. Only a session read can show that no job is due, because it includes those that the client has
// enqueued.
func (t *taker) listDueJobs(ctx context.Context, wanted int) error {
	if t.hasTakenFromList {
		t.hasTakenFromList = false
		if err := t.listDueJobsWith(ctx, wanted, clients.Stale); err != nil || len(t.listedJobs) > 0 {
			return err
		}
	}
	return t.listDueJobsWith(ctx, wanted, clients.SessionConsistent)
}

func (t *taker) listDueJobsWith(ctx context.Context, wanted int, read clients.Consistency) error {
	limit := t.contention.listSize(wanted)
	t.listedJobs = nil
	t.listedAt = time.Now()
	page, err := t.queue.listIndex(ctx, t.client, clients.Pair{}, limit+len(t.keysBeingTaken), read)
	if err != nil {
		return err
	}
	choice := jobCandidates{consistency: read, now: agreedNow(t.client), keysBeingTaken: t.keysBeingTaken}
	choice.nextDue = choice.now.Add(relistInterval)
	choice.add(page.Pairs)
	if err := t.unindexed.search(ctx, &t.queue, t.client, &choice); err != nil {
		return err
	}
	t.listedJobs = choice.oldest(limit)
	t.nextDue = choice.nextDue
	return nil
}

// jobCandidates collects the jobs of one list.
type jobCandidates struct {
	consistency    clients.Consistency
	now            time.Time
	keysBeingTaken map[string]bool
	dueJobs        []clients.Pair
	nextDue        time.Time // when the next job may become due
}

func (c *jobCandidates) add(listed []clients.Pair) {
	for _, pair := range listed {
		isLater := pair.Due.After(c.now) && c.noteIfLater(earliestTakeTime(pair))
		if !isLater && !c.keysBeingTaken[pair.Key] {
			c.dueJobs = append(c.dueJobs, pair)
		}
	}
}

// noteIfLater reports whether a due time is in the future, and keeps the earliest such time in nextDue.
func (c *jobCandidates) noteIfLater(due time.Time) bool {
	if due.After(c.now) && due.Before(c.nextDue) {
		c.nextDue = due
	}
	return due.After(c.now)
}

func (c *jobCandidates) oldest(limit int) []clients.Pair {
	slices.SortStableFunc(c.dueJobs, func(a, b clients.Pair) int { return a.Due.Compare(b.Due) })
	return c.dueJobs[:min(len(c.dueJobs), limit)]
}

// letOthersGoFirst delays the next round, once for each take, if there are too few jobs to avoid the other takers. One
// of these probably takes them meanwhile.
func (t *taker) letOthersGoFirst(wanted int) (pauses bool) {
	pause := min(t.contention.pauseDuration(len(t.listedJobs), wanted), time.Until(firstDeadline(t.workersWithoutTake())))
	if t.hasPaused || pause < timerResolution {
		return false
	}
	t.hasPaused = true
	t.listedJobs = nil
	t.nextRoundAt = time.Now().Add(pause)
	return true
}

// handleEmptyList is called if a list has no due job. Workers whose wait had ended before that list get ErrEmpty. For
// the other workers, it starts a watch of the queue.
func (t *taker) handleEmptyList(ctx context.Context) (err error) {
	t.hasPaused = false
	t.failWorkers(ErrEmpty, func(w *worker) bool { return !w.waitDeadline.After(t.listedAt) })
	if len(t.workersWithoutTake()) == 0 || t.watch != nil {
		return nil
	}
	watch, err := t.client.Watch(ctx, t.queue.folderSpan(wire.JobsWaiting))
	if err != nil {
		return err
	}
	// A job may have come before the watch has begun.
	if err := t.listDueJobs(ctx, 1); err != nil || len(t.listedJobs) > 0 {
		t.listedJobs = nil
		return err
	}
	t.watch = startQueueWatch(watch, t.queue.firstKeyAfter(t.nextDue), t.nextDue.Sub(agreedNow(t.client)))
	return nil
}

func (t *taker) stopWatching() {
	t.watch.stop()
	t.watch = nil
}

// beginTake sends the transaction that takes some jobs.
func (t *taker) beginTake(ctx context.Context, jobs []storedJob, now time.Time) {
	for _, job := range jobs {
		t.keysBeingTaken[job.Key] = true
	}
	t.hasTakenFromList = true
	t.hasPaused = false
	t.nextRoundAt = time.Now().Add(t.contention.takeInterval())
	go func() { t.outcomes <- takeJobs(ctx, t.client, t.limits, jobs, now) }()
}

// takeJobs begins the next attempt of each job, or gives it up if it has had them all.
func takeJobs(
	ctx context.Context, client *clients.Client, limits JobLimits, jobs []storedJob, now time.Time,
) (outcome takeOutcome) {
	txn := client.Txn(ctx)
	moves := make([]clients.JobMove, len(jobs))
	for i, job := range jobs {
		moves[i] = nextMove(job.Job, limits, now)
		txn.Then(clients.OpTakeJob(moves[i], job.state.Due, job.Payload))
		outcome.keys = append(outcome.keys, job.Key)
	}
	began := time.Now()
	result, err := txn.Commit()
	outcome.took = time.Since(began)
	outcome.err = err
	for i, taken := range result.Results {
		switch {
		case !taken.Succeeded:
			outcome.lost++
		case jobs[i].Attempt < limits.Attempts:
			attempt, _ := newJob(moves[i].To, taken.Version) // the cluster has accepted this key
			attempt.Payload = jobs[i].Payload
			attempt.Running = true
			outcome.jobs = append(outcome.jobs, attempt)
		}
	}
	return outcome
}

// nextMove returns where a job goes that is due.
func nextMove(job *Job, limits JobLimits, now time.Time) clients.JobMove {
	move := clients.JobMove{Key: job.Key, Version: job.Version}
	next, _ := wire.ParseJobKey(job.Key) // readJobs has checked it
	if job.Attempt < limits.Attempts {
		next.Attempts++
		next.Time = now.Add(limits.Timeout)
	} else {
		next.Folder = wire.JobsFailed
		next.Time = now
		move.Reason = job.Reason
		if job.Running {
			move.Reason = fmt.Sprintf("attempt %d has timed out: its worker has stopped, or was too slow", job.Attempt)
		}
	}
	move.To = next.String()
	return move
}

// finishTake gives the jobs of a take to the workers that have waited longest. A job that nobody wants any more is due
// again after its timeout.
func (t *taker) finishTake(outcome takeOutcome) {
	for _, key := range outcome.keys {
		delete(t.keysBeingTaken, key)
	}
	if len(outcome.jobs) < len(outcome.keys) {
		t.stopWatching() // the other jobs may still be due
	}
	if outcome.err != nil {
		t.resetAndFailWorkers(outcome.err)
		return
	}
	t.contention.noteTake(len(outcome.keys), outcome.lost, outcome.took)
	for jobs := outcome.jobs; len(jobs) > 0 && len(t.workers) > 0; t.workers = t.workers[1:] {
		if t.workers[0].deliverAnswer(jobs[0], nil) {
			jobs = jobs[1:]
		}
	}
}

// resetAndFailWorkers returns an error to the workers that are not served. TakeWithin decides whether they come back.
func (t *taker) resetAndFailWorkers(err error) {
	t.stopWatching()
	t.listedJobs = nil
	t.unindexed = unindexedJobs{} // the cluster may have been restored from an old backup
	t.failWorkers(err, func(*worker) bool { return true })
}

// failWorkers returns an error to some of the workers that are not served.
func (t *taker) failWorkers(err error, isDismissed func(*worker) bool) {
	unserved := t.workersWithoutTake()
	served := len(t.workers) - len(unserved)
	left := slices.DeleteFunc(unserved, func(w *worker) bool {
		if !isDismissed(w) {
			return false
		}
		w.deliverAnswer(nil, err)
		return true
	})
	t.workers = t.workers[:served+len(left)]
}
