package clients

import (
	"context"
	"errors"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// The operations from which recipes.JobQueue is built. Applications use that type instead. Their keys must be those of
// jobs, see docs/jobs.md.

var (
	// ErrJobExists means that nothing was written, because a job with the same ID and due time, but another payload,
	// still waits for its first attempt.
	ErrJobExists = errors.New("a job with this ID and due time waits with another payload: give each job its own ID")
	// ErrStaleJob means that nothing was written, because the attempt has ended, or another worker has taken the job.
	ErrStaleJob = errors.New("this attempt of the job is over")
)

// JobState is what the cluster keeps about a job beside its payload. It is zero for a job that was last written below
// format level 4.
type JobState struct {
	// Due orders the waiting jobs of a queue. It is the time in the key, but at least a millisecond after 1970. For a job
	// without a due time, it is when the job has arrived, and for an attempt that was extended, its new end.
	Due     time.Time
	Running bool   // whether an attempt has begun, and no worker has ended it
	Reason  string // why its last attempt has ended
	// Scheduled is the Due that the job had before its first attempt. It is zero until then, and if that attempt has begun
	// below format level 5.
	Scheduled time.Time
}

// JobMove gives a job its next key. It has no effect, and Result.Succeeded is false, if the job has another version or
// if that key exists. Result.Version is then the current version of Key, and otherwise that of To.
type JobMove struct {
	Key     string
	Version uint64
	To      string // must have the same queue and ID
	Reason  string // at most JobReasonMax bytes
}

// JobReasonMax is the longest reason of a job, in bytes.
const JobReasonMax = wire.JobReasonMax

// OpEnqueue adds a job. If the key exists with the same payload, it only gets a new version, and Succeeded is false.
// With another payload, the request fails as a whole with ErrJobExists.
func OpEnqueue(key string, payload []byte) Op {
	return Op{wire.Op{Kind: wire.OpEnqueue, Key: []byte(key), Value: payload}}
}

// OpGetJob is like OpGet, but also sets Result.Job.
func OpGetJob(key string) Op { return Op{wire.Op{Kind: wire.OpGetJob, Key: []byte(key)}} }

// OpListJobs lists up to limit waiting jobs of a queue in Result.Page, by JobState.Due and then by their keys. It only
// sets Pair.Key and Pair.Due, and omits the jobs without a state. It begins after a pair, which may be zero.
func OpListJobs(queue string, after Pair, limit int) Op {
	op := rangeOp(wire.OpListJobs, Prefix(queue+wire.JobsWaiting), nil, []RangeOption{Limit(limit)})
	op.Job = &wire.JobStep{DueMillis: jobMillis(after.Due)}
	if after.Key != "" {
		op.Job.From = []byte(after.Key + "\x00")
	}
	return Op{op}
}

// TakeDueJobsMax is the highest limit of OpTakeDue and Client.DueJobs.
const TakeDueJobsMax = wire.TakeDueJobsMax

// OpTakeDue takes up to limit of the oldest jobs of a queue that are due at now. It gives up those that have had
// attemptsMax attempts, and begins an attempt until end for each other one. Result.Page has the keys, versions and
// payloads of these attempts, and Page.More says whether further jobs were due. A transaction can have one such
// operation, in Then. It needs format level 5.
func OpTakeDue(queue string, limit int, now, end time.Time, attemptsMax int) Op {
	step := &wire.JobStep{DueMillis: jobMillis(now), EndMillis: jobMillis(end), AttemptsMax: uint64(attemptsMax)}
	return Op{wire.Op{Kind: wire.OpTakeDue, Key: []byte(queue + "/"), Limit: uint64(limit), Job: step}}
}

// JobPoll is the argument of Client.DueJobs.
type JobPoll struct {
	Queue  string
	Wanted int       // the highest answer
	Now    time.Time // up to when jobs are due
	// Waits lets the replica wait for up to ten seconds until a job is due. It only tells one such poll about each job.
	// Otherwise, it answers at once, and includes the jobs that this client has enqueued.
	Waits bool
	// Waiter is a random number. A poll ends the one that still waits with the same number, even if it wants no job.
	Waiter uint64
}

// DueJobs returns for how many jobs it is worth sending an OpTakeDue. It only asks the nearest replica, and reserves
// nothing. It needs format level 5, and the right to write the queue.
func (c *Client) DueJobs(ctx context.Context, poll JobPoll) (int, error) {
	queue := Prefix(poll.Queue + "/")
	payload := wire.AppendWatchRequest(nil, &wire.WatchRequest{
		From: []byte(queue.From), End: []byte(queue.End), WaitMillis: uint64(watchPollDuration.Milliseconds()),
		Offer: &wire.OfferRequest{
			Wanted: uint64(poll.Wanted), NowMillis: jobMillis(poll.Now), Waits: poll.Waits, Waiter: poll.Waiter,
		},
	})
	request := Request{ReadOnly: true, Consistency: SessionConsistent, Key: queue.From, Payload: payload}
	reply, err := c.pollAlone(ctx, request, watchPollDuration+watchResponseSlack)
	if err != nil {
		return 0, err
	}
	result, err := reply.sharedResult()
	switch {
	case err != nil:
		return 0, protocolError(reply.Replica, err)
	case len(result.Token) > 0: // a replica of the previous version has begun a watch
		return 0, invalidError(wire.TakeOfJobs.CheckLevel(wire.FormatOfChoices - 1))
	}
	return int(min(result.Offered, uint64(poll.Wanted))), nil
}

// OpMoveJob ends the attempt of a job, or puts a failed one back.
func OpMoveJob(move JobMove) Op { return Op{move.op(wire.OpMoveJob)} }

// OpExtendJob lets an attempt last at least until end, if its key has the version. Unlike all other changes of a key,
// it keeps the version. Result.Job.Due is the end afterwards.
func OpExtendJob(key string, version uint64, end time.Time) Op {
	step := &wire.JobStep{Version: version, DueMillis: jobMillis(end)}
	return Op{wire.Op{Kind: wire.OpExtendJob, Key: []byte(key), Job: step}}
}

// OpCheckJob makes its transaction fail as a whole with ErrStaleJob, unless the key of a job has the version.
func OpCheckJob(key string, version uint64) Op {
	return Op{wire.Op{Kind: wire.OpCheckJob, Key: []byte(key), Job: &wire.JobStep{Version: version}}}
}

func (m JobMove) op(kind wire.OpKind) wire.Op {
	step := &wire.JobStep{Version: m.Version, To: []byte(m.To), Reason: []byte(m.Reason)}
	return wire.Op{Kind: kind, Key: []byte(m.Key), Job: step}
}

func publicJobState(s *wire.JobState) JobState {
	if s == nil {
		return JobState{}
	}
	return JobState{
		Due: jobTime(s.DueMillis), Running: s.IsRunning, Reason: string(s.Reason), Scheduled: jobTime(s.ScheduledMillis),
	}
}

// jobMillis and jobTime convert due times. In both forms, zero means that there is none.
func jobMillis(t time.Time) uint64 {
	if t.IsZero() {
		return 0
	}
	return wire.JobMillis(t)
}

func jobTime(millis uint64) time.Time {
	if millis == 0 {
		return time.Time{}
	}
	return time.UnixMilli(int64(millis)).UTC()
}
