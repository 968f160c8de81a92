package recipes

import (
	"context"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// A taker gets jobs for the workers that wait for it. It does not choose them: it asks for a number of jobs, and the
// leader of the instance chooses (section I of docs/internals/protocol). While a take reports further due jobs, the
// next one follows without a question. Otherwise, the taker first polls its replica, until that offers a job.
//
// Invariant: the first jobsBeingTaken workers wait for the takes in flight. They get no ErrEmpty, and cause no further
// take. A job that is left over because a worker has stopped is released before that worker may leave.

// taker has a goroutine while a worker waits, or a take or a release is in flight. Only that uses its fields.
type taker struct {
	takerID
	waiter   uint64        // identifies its polls
	wake     chan struct{} // a worker has come or stopped
	takes    chan takeOutcome
	releases chan struct{} // receives at the end of each release

	workers  []*worker // in the order of their arrival
	stopping []*worker // whose contexts have ended

	jobsBeingTaken   int
	releasesInFlight int
	poll             *openPoll // nil unless one is in flight

	hasBacklog       bool // whether the last take has left due jobs
	offeredJobs      int  // by polls, and not asked for yet
	lastTakeDuration time.Duration
	nextTakeAt       time.Time
}

type takeOutcome struct {
	asked int
	page  clients.Page
	took  time.Duration
	err   error
}

type openPoll struct {
	waits   bool
	sentAt  time.Time
	cancel  context.CancelFunc
	outcome chan pollOutcome
}

type pollOutcome struct {
	dueJobs int
	err     error
}

func newTaker(id takerID) *taker {
	return &taker{
		takerID:  id,
		waiter:   rand.Uint64(),
		wake:     make(chan struct{}, 1),
		takes:    make(chan takeOutcome),
		releases: make(chan struct{}),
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
	for {
		t.updateWorkers()
		if len(t.workers) > 0 || t.jobsBeingTaken > 0 || t.releasesInFlight > 0 {
			t.awaitEvent(t.serveWorkers())
			continue
		}
		t.withdrawPoll()
		if takers.trySuspend(t.takerID) {
			return
		}
	}
}

// updateWorkers adds the new workers, and lets those leave that have stopped, unless a job may be left over.
func (t *taker) updateWorkers() {
	t.workers = append(t.workers, takers.takeNewWorkers(t.takerID)...)
	t.workers = slices.DeleteFunc(t.workers, func(w *worker) bool {
		hasStopped := w.ctx.Err() != nil
		if hasStopped {
			t.stopping = append(t.stopping, w)
		}
		return hasStopped
	})
	if t.jobsBeingTaken <= len(t.workers) && t.releasesInFlight == 0 {
		for _, w := range t.stopping {
			close(w.mayLeave)
		}
		t.stopping = nil
	}
}

// workersWithoutTake returns the workers for which no take is in flight.
func (t *taker) workersWithoutTake() []*worker {
	return t.workers[min(t.jobsBeingTaken, len(t.workers)):]
}

// serveWorkers sends the takes or the poll that the workers need. It returns when it must be called again, or zero.
func (t *taker) serveWorkers() (again time.Time) {
	for {
		unserved, now := t.workersWithoutTake(), time.Now()
		wanted := min(len(unserved), clients.TakeDueJobsMax)
		switch {
		case wanted == 0:
			return time.Time{}
		case !t.hasBacklog && t.offeredJobs == 0:
			return t.keepPolling(wanted, firstDeadline(unserved), now)
		case now.Before(t.nextTakeAt):
			return t.nextTakeAt
		case t.hasBacklog:
			t.beginTake(wanted, now)
		default:
			t.beginTake(min(wanted, t.offeredJobs), now)
		}
	}
}

func firstDeadline(workers []*worker) time.Time {
	return slices.MinFunc(workers, func(a, b *worker) int { return a.waitDeadline.Compare(b.waitDeadline) }).waitDeadline
}

// awaitEvent handles the next thing that happens, or returns at a time that is not zero.
func (t *taker) awaitEvent(until time.Time) {
	var timer <-chan time.Time
	if !until.IsZero() {
		timer = time.After(time.Until(until))
	}
	var polled <-chan pollOutcome
	if t.poll != nil {
		polled = t.poll.outcome
	}
	select {
	case <-timer:
	case <-t.wake:
	case outcome := <-polled:
		t.finishPoll(outcome)
	case outcome := <-t.takes:
		t.finishTake(outcome)
	case <-t.releases:
		t.releasesInFlight--
	}
}

// keepPolling makes sure that a poll is in flight. Once the wait of a worker has ended, it is one that does not wait,
// because only such a poll can show that no job is due. It returns when it must be called again, or zero.
func (t *taker) keepPolling(wanted int, deadline, now time.Time) (again time.Time) {
	waits := deadline.After(now)
	if t.poll != nil && t.poll.waits && !waits {
		t.poll.cancel() // the next one ends it at the replica
		t.poll = nil
	}
	if t.poll == nil {
		ctx, cancel := context.WithCancel(context.Background())
		outcome := make(chan pollOutcome, 1)
		t.poll = &openPoll{waits: waits, sentAt: now, cancel: cancel, outcome: outcome}
		go func() {
			dueJobs, err := t.client.DueJobs(ctx, t.newPoll(wanted, waits))
			outcome <- pollOutcome{dueJobs, err}
		}()
	}
	if t.poll.waits {
		return deadline
	}
	return time.Time{}
}

func (t *taker) newPoll(wanted int, waits bool) clients.JobPoll {
	return clients.JobPoll{Queue: t.queue.name, Wanted: wanted, Now: agreedNow(t.client), Waits: waits, Waiter: t.waiter}
}

func (t *taker) finishPoll(outcome pollOutcome) {
	poll := t.poll
	poll.cancel()
	t.poll = nil
	t.offeredJobs += outcome.dueJobs
	switch {
	case outcome.err != nil:
		t.failWorkers(outcome.err, func(*worker) bool { return true })
	case outcome.dueJobs == 0 && !poll.waits:
		t.failWorkers(ErrEmpty, func(w *worker) bool { return !w.waitDeadline.After(poll.sentAt) })
	}
}

// withdrawPoll ends the poll of a taker without workers. Otherwise, the replica would offer it a job, which would then
// have to wait for the next offer.
func (t *taker) withdrawPoll() {
	t.offeredJobs = 0
	if t.poll == nil {
		return
	}
	t.poll.cancel()
	t.poll = nil
	go func() { _, _ = t.client.DueJobs(context.Background(), t.newPoll(0, false)) }() // it only affects speed
}

func (t *taker) beginTake(wanted int, now time.Time) {
	t.jobsBeingTaken += wanted
	t.offeredJobs = max(t.offeredJobs-wanted, 0)
	if interval := min(t.lastTakeDuration/takesPerRoundTrip, takeIntervalMax); interval >= timerResolution {
		t.nextTakeAt = now.Add(interval)
	}
	go func() {
		// No worker may cancel what serves the others. The client limits the time of a request.
		result, err := t.client.Begin(context.Background(), opTakeDue(t.client, t.queue.name, t.limits, wanted)).Wait()
		t.takes <- takeOutcome{asked: wanted, page: result.Page, took: time.Since(now), err: err}
	}()
}

// finishTake gives the jobs of a take to the workers that have waited longest, and releases the others.
func (t *taker) finishTake(outcome takeOutcome) {
	t.jobsBeingTaken -= outcome.asked
	t.hasBacklog = outcome.page.More()
	if outcome.err != nil {
		t.failWorkers(outcome.err, func(*worker) bool { return true })
		return
	}
	t.lastTakeDuration = outcome.took
	jobs := takenJobs(outcome.page)
	for ; len(jobs) > 0 && len(t.workers) > 0; t.workers = t.workers[1:] {
		if t.answer(t.workers[0], workerAnswer{job: jobs[0]}) {
			jobs = jobs[1:]
		}
	}
	if len(jobs) > 0 {
		t.releasesInFlight++
		go func() {
			releaseJobs(context.Background(), t.client, jobs)
			t.releases <- struct{}{}
		}()
	}
}

// answer ends the wait of a worker, which the caller must remove. It returns false if the worker has stopped.
func (t *taker) answer(w *worker, answer workerAnswer) bool {
	if w.ctx.Err() == nil {
		select {
		case w.answer <- answer:
			return true
		case <-w.ctx.Done():
		}
	}
	t.stopping = append(t.stopping, w)
	return false
}

// failWorkers returns an error to some of the workers without a take. TakeWithin decides whether they come back.
func (t *taker) failWorkers(err error, isDismissed func(*worker) bool) {
	unserved := t.workersWithoutTake()
	served := len(t.workers) - len(unserved)
	left := slices.DeleteFunc(unserved, func(w *worker) bool {
		if !isDismissed(w) {
			return false
		}
		t.answer(w, workerAnswer{err: err})
		return true
	})
	t.workers = t.workers[:served+len(left)]
}
