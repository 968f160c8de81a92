package clients

import (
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

// OpTakeJob begins the next attempt of a job, or gives it up if it moves to the failed ones. due and payload are from
// OpGetJob. It has no effect if an attempt was extended since then.
func OpTakeJob(move JobMove, due time.Time, payload []byte) Op {
	op := move.op(wire.OpTakeJob)
	op.Value = payload
	op.Job.DueMillis = jobMillis(due)
	return Op{op}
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
	return JobState{Due: jobTime(s.DueMillis), Running: s.IsRunning, Reason: string(s.Reason)}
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
