package recipes

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// What a worker does with a job that it has taken. A job is one key, whose value is its payload. The version of this
// key identifies the attempt, and each step compares it (rule F9).

// Job is one attempt of a job, or a job from a list. Extend only changes its Due, and no other method uses that. So one
// goroutine may extend an attempt while another one does the work and ends it.
//
// Its methods only take effect while nothing else has happened to the job. They return ErrStaleJob if another worker
// has taken it since, or if the attempt has ended. After an unknown outcome, it is safe to repeat them, but all except
// Extend may then return ErrStaleJob, too.
type Job struct {
	ID      string
	Payload []byte
	Attempt int // counts from 1; in a list, it is the number of attempts that have begun
	// Due is when a worker may take it, or when it has failed. For a job without a due time, it is when the job has
	// arrived, or zero if that is unknown.
	Due     time.Time
	Running bool   // whether an attempt has begun, and no worker has ended it
	Reason  string // in a list: why its last attempt has ended, if that is known
	// Scheduled is the due time with which it was enqueued, or else when it has arrived. It is the same in all attempts,
	// and zero if it is unknown.
	Scheduled time.Time

	// Key has this Version until the attempt ends. A typed command acknowledges the job by checking that, and deleting
	// the key.
	Key     string
	Version uint64

	ackWrites []clients.Op // see WriteWithAck
	hasEnded  bool         // whether a method has ended the attempt
}

// parseJobKey is wire.ParseJobKey with an error for users.
func parseJobKey(key string) (wire.JobKey, error) {
	name, isJob := wire.ParseJobKey(key)
	if !isJob {
		return name, fmt.Errorf("%w: the key %.200q is in a job queue, but is no job: delete it", ErrName, key)
	}
	return name, nil
}

// newJob returns what a key says about its job.
func newJob(key string, version uint64) (*Job, error) {
	name, err := parseJobKey(key)
	if err != nil {
		return nil, err
	}
	return &Job{ID: name.ID, Attempt: name.Attempts, Due: name.Time, Key: key, Version: version}, nil
}

// Receipt returns a text with which another process can end the attempt, see ParseReceipt. It stays the same for as
// long as the attempt lasts.
func (j *Job) Receipt() string {
	return fmt.Sprintf("%d.%s", j.Version, base64.RawURLEncoding.EncodeToString([]byte(j.Key)))
}

// ParseReceipt returns the job of a Receipt, without its payload.
func ParseReceipt(text string) (*Job, error) {
	number, encoded, _ := strings.Cut(text, ".")
	version, badVersion := strconv.ParseUint(number, 10, 64)
	key, badKey := base64.RawURLEncoding.DecodeString(encoded)
	job, noJob := newJob(string(key), version)
	if errors.Join(badVersion, badKey, noJob) != nil || version == 0 {
		return nil, fmt.Errorf("%.40q is not the receipt of a job", text)
	}
	return job, nil
}

// Ack removes the job, and executes the writes in the same transaction. So they take effect for at most one attempt.
func (j *Job) Ack(ctx context.Context, client *clients.Client, writes ...clients.Op) error {
	_, err := j.commitAck(j.ackTxn(ctx, client, writes))
	return err
}

// WriteWithAck adds writes to the acknowledgement of this attempt. It is for a handler of JobQueue.Work.
func (j *Job) WriteWithAck(writes ...clients.Op) { j.ackWrites = append(j.ackWrites, writes...) }

// AckAndTake is Ack, and takes the next job of the queue in the same request. It does not wait for one: next is nil if
// none is due. If ctx ends meanwhile, it gives that job back like JobQueue.Take.
func (j *Job) AckAndTake(
	ctx context.Context, client *clients.Client, limits JobLimits, writes ...clients.Op,
) (next *Job, err error) {
	name, badKey := parseJobKey(j.Key)
	limits, badLimits := limits.withDefaults()
	if err := cmp.Or(badKey, badLimits); err != nil {
		return nil, err
	}
	finishing, cancel := withGrace(ctx, releaseWaitMax)
	defer cancel()
	result, err := j.commitAck(j.ackTxn(finishing, client, writes).Then(opTakeDue(client, name.Queue, limits, 1)))
	if err != nil {
		return nil, err
	}
	taken := takenJobs(result.Results[len(result.Results)-1].Page)
	if len(taken) == 0 || ctx.Err() != nil {
		releaseJobs(finishing, client, taken)
		return nil, nil
	}
	return taken[0], nil
}

func (j *Job) ackTxn(ctx context.Context, client *clients.Client, writes []clients.Op) *clients.Txn {
	return client.Txn(ctx).If(j.IsCurrent()).Then(j.ackWrites...).Then(writes...).Then(clients.OpDelete(j.Key))
}

func (j *Job) commitAck(txn *clients.Txn) (clients.TxnResult, error) {
	result, err := txn.Commit()
	if err != nil {
		return result, err
	}
	j.hasEnded = true
	if !result.Succeeded {
		return result, ErrStaleJob
	}
	return result, nil
}

// IsCurrent is the condition that nothing else has happened to the job. It fences writes before the Ack.
func (j *Job) IsCurrent() clients.Compare {
	return clients.CompareVersion(j.Key, clients.Equal, j.Version)
}

// Extend lets the attempt last at least for timeout from now on.
func (j *Job) Extend(ctx context.Context, client *clients.Client, timeout time.Duration) error {
	end := agreedNow(client).Add(timeout)
	result, err := client.Begin(ctx, clients.OpExtendJob(j.Key, j.Version, end)).Wait()
	if err != nil {
		return err
	}
	if !result.Succeeded {
		return ErrStaleJob
	}
	j.Due = result.Job.Due
	return nil
}

// Retry ends the attempt, and makes the job due after a delay. The first KiB of the reason is kept for operators. A job
// that has failed gets all its attempts again.
func (j *Job) Retry(ctx context.Context, client *clients.Client, delay time.Duration, reason ...error) error {
	next, err := parseJobKey(j.Key)
	if err != nil {
		return err
	}
	if next.Folder == wire.JobsFailed {
		next.Attempts = 0
	}
	next.Folder = wire.JobsWaiting
	next.Time = agreedNow(client).Add(delay)
	return j.move(ctx, client, next, reasonText(reason))
}

// Fail ends the attempt, and moves the job to those that have failed, however many attempts it has left. The first KiB
// of the reason is kept for operators.
func (j *Job) Fail(ctx context.Context, client *clients.Client, reason ...error) error {
	next, err := parseJobKey(j.Key)
	if err != nil {
		return err
	}
	next.Folder = wire.JobsFailed
	next.Time = agreedNow(client)
	return j.move(ctx, client, next, reasonText(reason))
}

// release takes back an attempt that no worker has seen. The job returns to its place, with the attempts that it had.
func (j *Job) release(ctx context.Context, client *clients.Client) error {
	next, err := parseJobKey(j.Key)
	if err != nil {
		return err
	}
	next.Attempts--
	next.Time = agreedNow(client)
	if !j.Scheduled.IsZero() && j.Scheduled.Before(next.Time) {
		next.Time = j.Scheduled
	}
	return j.move(ctx, client, next, "")
}

// move gives the job its next key. If another job with the same ID has that, it tries the next millisecond.
func (j *Job) move(ctx context.Context, client *clients.Client, next wire.JobKey, reason string) error {
	for {
		move := clients.JobMove{Key: j.Key, Version: j.Version, To: next.String(), Reason: reason}
		result, err := client.Begin(ctx, clients.OpMoveJob(move)).Wait()
		switch {
		case err != nil:
			return err
		case result.Succeeded:
			j.hasEnded = true
			return nil
		case result.Version != j.Version:
			return ErrStaleJob
		}
		next.Time = next.Time.Add(time.Millisecond)
	}
}

// reasonText returns as much of some errors as a job keeps. It ignores those that are nil.
func reasonText(reason []error) string {
	err := errors.Join(reason...)
	if err == nil {
		return ""
	}
	text := err.Error()
	return strings.ToValidUTF8(text[:min(len(text), clients.JobReasonMax)], "")
}

// agreedNow returns the time, which is that of the cluster if the clock of this process is wrong.
func agreedNow(client *clients.Client) time.Time {
	return time.Now().Add(-client.ClockError()).Truncate(time.Millisecond).UTC()
}
