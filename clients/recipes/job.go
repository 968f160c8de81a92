package recipes

import (
	"context"
	"encoding/base64"
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// A job is one key, whose value is its payload. Each step moves it to another key, in a transaction that compares the
// version of the old one (rule F9). The times and attempts in the keys have a fixed width, so they sort by time, and no
// later key of a job is longer than its first.
const (
	waitingJobs = "/waiting/"
	failedJobs  = "/failed/"
	dueLayout   = "20060102T150405.000Z"
)

var (
	jobKeyPattern = regexp.MustCompile(`^(?s)(.+?)(/waiting/|/failed/)(\d{8}T\d{6}\.\d{3}Z)/(\d{4})/(.+)$`)
	dueMax        = time.Date(9999, time.December, 31, 0, 0, 0, 0, time.UTC)
)

// Job is one attempt of a job, or a job that has failed. It is not safe for concurrent use.
//
// Its methods only take effect while nothing else has happened to the job. They return ErrStaleJob if another worker
// has taken it since, or if the attempt has ended. After an unknown outcome, it is safe to repeat them, but that may
// then return ErrStaleJob, too.
type Job struct {
	ID      string
	Payload []byte
	Attempt int       // counts from 1
	Due     time.Time // when another worker may take it, or when it has failed

	// Key has this Version until the attempt ends. A typed command acknowledges the job by checking that, and deleting
	// the key.
	Key     string
	Version uint64

	queue, state string
}

// parseJob returns the job with this key, without its payload.
func parseJob(key string, version uint64) (*Job, error) {
	if parts := jobKeyPattern.FindStringSubmatch(key); parts != nil {
		attempt, _ := strconv.Atoi(parts[4]) // it consists of digits
		if due, err := time.Parse(dueLayout, parts[3]); err == nil {
			return &Job{
				ID: parts[5], Attempt: attempt, Due: due, Key: key, Version: version, queue: parts[1], state: parts[2],
			}, nil
		}
	}
	return nil, fmt.Errorf("%w: the key %.200q is in a job queue, but is no job: delete it", ErrName, key)
}

// jobKey returns the key of a job that has had a number of attempts.
func jobKey(queue, state string, due time.Time, attempts int, id string) string {
	switch {
	case due.Before(time.Time{}):
		due = time.Time{}
	case due.After(dueMax):
		due = dueMax
	}
	return fmt.Sprintf("%s%s%s/%04d/%s", queue, state, due.UTC().Format(dueLayout), attempts, id)
}

// Receipt returns a text with which another process can end the attempt, see ParseReceipt.
func (j *Job) Receipt() string {
	return fmt.Sprintf("%d.%s", j.Version, base64.RawURLEncoding.EncodeToString([]byte(j.Key)))
}

// ParseReceipt returns the job of a Receipt, without its payload.
func ParseReceipt(text string) (*Job, error) {
	number, encoded, _ := strings.Cut(text, ".")
	version, badVersion := strconv.ParseUint(number, 10, 64)
	key, badKey := base64.RawURLEncoding.DecodeString(encoded)
	job, err := parseJob(string(key), version)
	if badVersion != nil || badKey != nil || err != nil || version == 0 {
		return nil, fmt.Errorf("%.40q is not the receipt of a job", text)
	}
	return job, nil
}

// Ack removes the job, and executes the writes in the same transaction. So they take effect for at most one attempt.
func (j *Job) Ack(ctx context.Context, client *clients.Client, writes ...clients.Op) error {
	result, err := client.Txn(ctx).If(j.IsCurrent()).Then(writes...).Then(clients.OpDelete(j.Key)).Commit()
	if err == nil && !result.Succeeded {
		return ErrStaleJob
	}
	return err
}

// IsCurrent is the condition that nothing else has happened to the job. It fences writes before the Ack.
func (j *Job) IsCurrent() clients.Compare {
	return clients.CompareVersion(j.Key, clients.Equal, j.Version)
}

// Extend lets the attempt last for timeout from now on. It changes Due, Key, Version and the receipt.
func (j *Job) Extend(ctx context.Context, client *clients.Client, timeout time.Duration) error {
	return j.move(ctx, client, clients.Linearizable, j.state, timeout, j.Attempt)
}

// Retry ends the attempt, and makes the job due after a delay. A job that has failed gets all its attempts again.
func (j *Job) Retry(ctx context.Context, client *clients.Client, delay time.Duration) error {
	next := *j // j must become stale
	if j.state == failedJobs {
		next.Attempt = 0
	}
	return next.move(ctx, client, clients.Linearizable, waitingJobs, delay, next.Attempt)
}

// Fail ends the attempt, and moves the job to those that have failed, however many attempts it has left.
func (j *Job) Fail(ctx context.Context, client *clients.Client) error {
	next := *j // j must become stale
	return next.move(ctx, client, clients.Linearizable, failedJobs, 0, j.Attempt)
}

// move gives the job another key, and updates j. It reads the payload with the given consistency.
func (j *Job) move(
	ctx context.Context, client *clients.Client, read clients.Consistency, state string, delay time.Duration, attempts int,
) error {
	for due := agreedNow(client).Add(delay); ; due = due.Add(time.Millisecond) {
		stored, err := client.Get(ctx, j.Key, read)
		if err != nil {
			return err
		}
		if !stored.Found || stored.Version != j.Version {
			return ErrStaleJob
		}
		key := jobKey(j.queue, state, due, attempts, j.ID) // another job with the same ID may have it
		result, err := client.Txn(ctx).If(j.IsCurrent(), clients.Absent(key)).
			Then(clients.OpPut(key, stored.Value), clients.OpDelete(j.Key)).Commit()
		if err != nil {
			return err
		}
		if result.Succeeded {
			j.Payload, j.Attempt, j.Due, j.state = stored.Value, attempts, due, state
			j.Key, j.Version = key, result.Results[0].Version
			return nil
		}
	}
}

// agreedNow returns the time, which is that of the cluster if the clock of this process is wrong.
func agreedNow(client *clients.Client) time.Time {
	return time.Now().Add(-client.ClockError()).Truncate(time.Millisecond).UTC()
}
