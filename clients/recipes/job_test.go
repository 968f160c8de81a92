package recipes_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/server/servertest"
	"github.com/epaxos/epaxos/verification/poll"
)

var (
	instant   = recipes.JobLimits{Timeout: time.Millisecond}
	unhurried = recipes.JobLimits{Timeout: time.Hour}
)

// jobFixture is a queue with the name of its test.
type jobFixture struct {
	*testing.T
	ctx    context.Context
	client *clients.Client
	queue  *recipes.JobQueue
}

func newJobFixture(t *testing.T) jobFixture {
	ctx := contextWithTimeout(t, time.Minute)
	client := connect(ctx)
	t.Cleanup(func() { client.Close() })
	for more := true; more; { // the keys of an earlier run
		page, err := client.DeleteRange(ctx, clients.Prefix(t.Name()+"/"))
		require.NoError(t, err)
		more = page.More()
	}
	return jobFixture{t, ctx, client, recipes.NewJobQueue(t.Name())}
}

func (f jobFixture) enqueue(id string, due time.Time) bool {
	added, err := f.queue.Enqueue(f.ctx, f.client, id, due, []byte("payload"))
	require.NoError(f, err)
	return added
}

func (f jobFixture) take(limits recipes.JobLimits, attempt int) *recipes.Job {
	job, err := f.queue.Take(f.ctx, f.client, limits)
	require.NoError(f, err)
	require.Equal(f, fmt.Sprint("payload", attempt), fmt.Sprint(string(job.Payload), job.Attempt))
	return job
}

func (f jobFixture) requireNoneDue() {
	_, err := f.queue.TakeWithin(f.ctx, f.client, unhurried, 0)
	require.ErrorIs(f, err, recipes.ErrEmpty)
}

func (f jobFixture) failed() (all []*recipes.Job) {
	for job, err := range f.queue.Failed(f.ctx, f.client, nil) {
		require.NoError(f, err)
		all = append(all, job)
	}
	return all
}

func (f jobFixture) keys() (all []string) {
	for pair, err := range f.client.Scan(f.ctx, clients.Prefix(f.Name()+"/")) {
		require.NoError(f, err)
		all = append(all, strings.TrimPrefix(pair.Key, f.Name()+"/"))
	}
	return all
}

func TestOnlyTheLastAttemptCounts(t *testing.T) {
	f := newJobFixture(t)
	require.True(t, f.enqueue("a/1\xff\n", time.Time{}))
	require.False(t, f.enqueue("a/1\xff\n", time.Time{}))
	first, second := f.take(instant, 1), f.take(unhurried, 2)
	require.Equal(t, "a/1\xff\n", second.ID)
	f.requireNoneDue()
	write := func(key string) clients.Op { return clients.OpPut(t.Name()+"/"+key, []byte("text")) }
	for _, err := range []error{
		first.Ack(f.ctx, f.client, write("first")), first.Extend(f.ctx, f.client, time.Hour),
		first.Retry(f.ctx, f.client, 0), first.Fail(f.ctx, f.client),
	} {
		require.ErrorIs(t, err, recipes.ErrStaleJob, "violation of once: another attempt has begun")
	}
	err := second.Ack(f.ctx, f.client, write("wrong"), clients.OpIncrement(t.Name()+"/wrong", 1))
	require.ErrorIs(t, err, clients.ErrWrongType)
	elsewhere, err := recipes.ParseReceipt(second.Receipt())
	require.NoError(t, err)
	require.NoError(t, elsewhere.Ack(f.ctx, f.client, write("second")))
	require.ErrorIs(t, second.Ack(f.ctx, f.client, write("again")), recipes.ErrStaleJob)
	require.Equal(t, []string{"second"}, f.keys())
}

func TestJobIsNotTakenEarly(t *testing.T) {
	f := newJobFixture(t)
	due := time.Now().Add(50 * time.Millisecond)
	f.enqueue("never", time.Unix(1<<50, 0))
	f.enqueue("later", due.Add(time.Hour).In(time.FixedZone("", -5*3600)))
	f.enqueue("soon", due)
	require.Equal(t, "soon", f.take(unhurried, 1).ID)
	require.False(t, time.Now().Before(due))
	f.requireNoneDue()
	f.enqueue("ancient", time.Unix(-1<<50, 0))
	require.Equal(t, "ancient", f.take(unhurried, 1).ID)
}

func TestExtendRetryAndFail(t *testing.T) {
	f := newJobFixture(t)
	f.enqueue(strings.Repeat("x", 4096-len(f.queue.Key("x", time.Time{}))+1), time.Time{}) // the longest key
	job := f.take(instant, 1)
	require.NoError(t, job.Extend(f.ctx, f.client, time.Hour))
	f.requireNoneDue()
	require.NoError(t, job.Retry(f.ctx, f.client, 0))
	require.ErrorIs(t, job.Ack(f.ctx, f.client), recipes.ErrStaleJob)
	job = f.take(unhurried, 2)
	require.NoError(t, job.Fail(f.ctx, f.client))
	require.ErrorIs(t, job.Ack(f.ctx, f.client), recipes.ErrStaleJob)
	f.requireNoneDue()
	require.NoError(t, f.failed()[0].Ack(f.ctx, f.client))
	require.Empty(t, f.keys())
}

func TestJobFailsAfterItsAttemptsAndIsPutBack(t *testing.T) {
	f := newJobFixture(t)
	f.enqueue("", time.Time{})
	twice := recipes.JobLimits{Timeout: time.Millisecond, Attempts: 2}
	f.take(twice, 1)
	require.NoError(t, f.take(twice, 2).Retry(f.ctx, f.client, -time.Minute))
	_, err := f.queue.TakeWithin(f.ctx, f.client, twice, 0)
	require.ErrorIs(t, err, recipes.ErrEmpty)
	failed := f.failed()
	require.Len(t, failed, 1)
	require.Equal(t, "payload2", fmt.Sprint(string(failed[0].Payload), failed[0].Attempt))
	require.NoError(t, failed[0].Retry(f.ctx, f.client, 0))
	require.Empty(t, f.failed())
	require.Equal(t, failed[0].ID, f.take(twice, 1).ID)
}

func TestTransactionNeverDropsItsJob(t *testing.T) {
	f := newJobFixture(t)
	for _, due := range []time.Time{{}, time.Now().Add(time.Hour)} {
		f.enqueue("17", due)
		ship := clients.OpPut(t.Name()+"/shipped", nil)
		_, err := f.client.Txn(f.ctx).Then(ship, f.queue.OpEnqueue("17", due, []byte("another"))).Commit()
		require.ErrorIs(t, err, recipes.ErrJobExists)
		require.Equal(t, clients.NotApplied, clients.OutcomeOf(err))
		_, err = f.queue.Enqueue(f.ctx, f.client, "17", due, []byte("another"))
		require.ErrorIs(t, err, recipes.ErrJobExists)
	}
	require.NotContains(t, f.keys(), "shipped")
}

func TestReceiptSurvivesExtend(t *testing.T) {
	f := newJobFixture(t)
	for _, payload := range [][]byte{nil, make([]byte, 1<<20)} {
		_, err := f.queue.Enqueue(f.ctx, f.client, "a", time.Time{}, payload)
		require.NoError(t, err)
		job, err := f.queue.Take(f.ctx, f.client, instant)
		require.NoError(t, err)
		lost := *job // its response never arrives
		require.NoError(t, lost.Extend(f.ctx, f.client, time.Hour))
		require.NoError(t, job.Extend(f.ctx, f.client, time.Millisecond), "a late copy")
		require.Equal(t, lost, *job)
		f.requireNoneDue()
		require.Equal(t, recipes.JobStats{Later: 1}, f.stats())
		require.Equal(t, job.Due, f.waiting()[0].Due)
		require.NoError(t, job.Ack(f.ctx, f.client))
	}

	f.enqueue("b", time.Time{})
	job := f.take(instant, 1)
	require.NoError(t, job.Extend(f.ctx, f.client, 100*time.Millisecond))
	f.take(unhurried, 2)
	require.False(t, time.Now().Before(job.Due), "the extension was ignored")
}

func TestReasonFollowsItsJob(t *testing.T) {
	f := newJobFixture(t)
	twice := recipes.JobLimits{Timeout: time.Hour, Attempts: 2}
	giveUp := func() *recipes.Job {
		poll.Until(t, "a failed job", func() (error, bool) {
			_, err := f.queue.TakeWithin(f.ctx, f.client, twice, 0)
			return err, len(f.failed()) == 1
		})
		return f.failed()[0]
	}
	f.enqueue("a", time.Time{})
	require.NoError(t, f.take(twice, 1).Retry(f.ctx, f.client, 0, errors.New("first")))
	require.Equal(t, "first", f.waiting()[0].Reason)
	require.NoError(t, f.take(twice, 2).Retry(f.ctx, f.client, 0, errors.New("second")))
	require.Equal(t, "second", giveUp().Reason)

	require.NoError(t, f.failed()[0].Retry(f.ctx, f.client, 0))
	require.Empty(t, f.waiting()[0].Reason)
	require.NoError(t, f.take(twice, 1).Retry(f.ctx, f.client, 0, nil))
	f.take(instant, 2)
	require.Contains(t, giveUp().Reason, "attempt 2 has timed out")

	require.NoError(t, f.failed()[0].Retry(f.ctx, f.client, 0))
	require.NoError(t, f.take(twice, 1).Fail(f.ctx, f.client, errors.New("x"+strings.Repeat("é", 1000))))
	require.Equal(t, "x"+strings.Repeat("é", 511), f.failed()[0].Reason)
	require.NoError(t, f.failed()[0].Ack(f.ctx, f.client))
	require.Empty(t, f.keys())
}

// Other jobs with this ID have the keys of the next seconds, to one of which the job would move.
func TestJobsWithOneIDDoNotReplaceEachOther(t *testing.T) {
	f := newJobFixture(t)
	f.enqueue("a", time.Time{})
	require.NoError(t, f.take(unhurried, 1).Fail(f.ctx, f.client))
	job, txn, due := f.failed()[0], f.client.Txn(f.ctx), time.Now().Add(time.Hour)
	const others = 500
	for i := range others {
		txn.Then(f.queue.OpEnqueue("a", due.Add(time.Duration(i)*time.Millisecond), nil))
	}
	_, err := txn.Commit()
	require.NoError(t, err)
	require.NoError(t, job.Retry(f.ctx, f.client, time.Until(due)+(others-20)*time.Millisecond))
	require.Len(t, f.keys(), others+1, "violation of durability: a job was overwritten")
}

func TestBacklogDoesNotBlockRedelivery(t *testing.T) {
	f := newJobFixture(t)
	f.enqueue("crashed", time.Time{})
	require.NoError(t, f.take(unhurried, 1).Retry(f.ctx, f.client, 0))
	const backlog = 600
	fillQueue(t, f.client, f.queue, backlog)
	for range backlog / 2 {
		job, err := f.queue.Take(f.ctx, f.client, unhurried)
		require.NoError(t, err)
		if job.ID == "crashed" {
			return
		}
	}
	t.Fatal("violation of progress: the job waits behind the backlog")
}

func TestMistakesWithJobsAreRefused(t *testing.T) {
	f := newJobFixture(t)
	_, err := recipes.NewJobQueue("").Enqueue(f.ctx, f.client, "a", time.Time{}, nil)
	require.ErrorIs(t, err, recipes.ErrName)
	_, err = f.client.Txn(f.ctx).Then(recipes.NewJobQueue("").OpEnqueue("a", time.Time{}, nil)).Commit()
	require.ErrorIs(t, err, clients.ErrInvalid)
	_, err = f.queue.Take(f.ctx, f.client, recipes.JobLimits{Attempts: recipes.JobAttemptsMax + 1})
	require.ErrorContains(t, err, "9999 attempts")
	_, err = f.client.Put(f.ctx, t.Name()+"/waiting/1", nil)
	require.NoError(t, err)
	f.requireNoneDue() // the key does not stop the workers, but a list reports it
	for _, err = range f.queue.Waiting(f.ctx, f.client) {
	}
	require.ErrorContains(t, err, `/waiting/1" is in a job queue, but is no job`)
}

func FuzzParseReceipt(f *testing.F) {
	key := recipes.NewJobQueue("mail").Key("17", time.Time{})
	f.Add((&recipes.Job{Key: key, Version: 3}).Receipt())
	f.Add((&recipes.Job{Key: key}).Receipt())
	f.Fuzz(func(t *testing.T, text string) {
		if job, err := recipes.ParseReceipt(text); err == nil {
			require.NotZero(t, job.Version, "a missing key would pass the fence")
			again, err := recipes.ParseReceipt(job.Receipt())
			require.NoError(t, err)
			require.Equal(t, job, again)
		}
	})
}

type jobAttempt struct {
	Key     string
	Version uint64
}

// finishJob acknowledges a job as docs/jobs.md describes.
var finishJob = commands.Define("finish", func(a jobAttempt) commands.Keys { return commands.Write(a.Key) },
	func(tx *commands.Tx, a jobAttempt) (bool, error) {
		return tx.Version(a.Key) == a.Version && tx.Delete(a.Key), nil
	})

func TestCommandEnqueuesAndAcknowledges(t *testing.T) {
	mail := recipes.NewJobQueue("mail")
	key := mail.Key("17", time.Time{})
	order := commands.Define("order", func(string) commands.Keys { return commands.Write("orders/17", key) },
		func(tx *commands.Tx, payload string) (bool, error) {
			tx.Put("orders/17", []byte(payload))
			tx.Put(key, []byte(payload))
			return true, nil
		})
	cluster := servertest.NewCluster(t, 1)
	cluster.Machine = commands.Machine(order, finishJob)
	cluster.StartAll()
	f := jobFixture{t, t.Context(), cluster.Dial(t.Context()), mail}
	for range 2 {
		_, err := order.Call(f.ctx, f.client, "payload")
		require.NoError(t, err)
	}
	_, err := order.Call(f.ctx, f.client, "another")
	require.ErrorIs(t, err, commands.ErrJobExists, "violation of durability: a job was replaced")
	stored, err := f.client.Get(f.ctx, "orders/17")
	require.NoError(t, err)
	require.Equal(t, "payload", string(stored.Value))
	require.NotZero(t, f.waiting()[0].Due, "violation of progress: the job lacks the time of its arrival")

	first, second := f.take(instant, 1), f.take(unhurried, 2)
	require.NoError(t, new(*second).Extend(f.ctx, f.client, 2*time.Hour)) // the worker does not learn of this
	for _, job := range []*recipes.Job{first, second} {
		done, err := finishJob.Call(f.ctx, f.client, jobAttempt{job.Key, job.Version})
		require.NoError(t, err)
		require.Equal(t, job == second, done)
	}
	require.Zero(t, f.stats())
}

// requestCounts counts the requests of a client by their kind.
type requestCounts [clients.KindWatch + 1]atomic.Int64

func (c *requestCounts) option() clients.Option {
	return clients.WithObserver(func(_ context.Context, kind clients.Kind) func(clients.Report) {
		c[kind].Add(1)
		return nil
	})
}

func TestIdleWorkerDoesNotPoll(t *testing.T) {
	var counts requestCounts
	client := servertest.Start(t, counts.option())
	_, err := recipes.NewJobQueue("idle").TakeWithin(t.Context(), client, unhurried, 200*time.Millisecond)
	require.ErrorIs(t, err, recipes.ErrEmpty)
	require.LessOrEqual(t, counts[clients.KindRead].Load(), int64(4))
	require.LessOrEqual(t, counts[clients.KindWatch].Load(), int64(4))
}

// fillQueue adds jobs with 100 bytes each.
func fillQueue(t testing.TB, client *clients.Client, queue *recipes.JobQueue, count int) {
	for ; count > 0; count -= 1000 {
		txn := client.Txn(t.Context())
		for range min(count, 1000) {
			txn.Then(queue.OpEnqueue("", time.Time{}, make([]byte, 100)))
		}
		_, err := txn.Commit()
		require.NoError(t, err)
	}
}
