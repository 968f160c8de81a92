package wire

import "math"

// The fields of the operations on jobs, and of their results (rule F9 of docs/internals/protocol).

const (
	// JobReasonMax is the longest text about the end of an attempt that is kept with a job, in bytes.
	JobReasonMax = 1 << 10
	// JobMillisMax limits due times to 48 bits, which last beyond JobTimeMax.
	JobMillisMax = 1<<48 - 1
	// JobAttemptsMax is the highest number of attempts. A key has four digits for it.
	JobAttemptsMax = 9999
	// TakeDueJobsMax limits the jobs of one OpTakeDue. With two keys for each, it is not wide (rule L10).
	TakeDueJobsMax = 120
)

// JobStep has the arguments of an operation on jobs, apart from Op.Key and Op.Value.
//
//	OpListJobs   DueMillis and From are the place in the order at which the list begins
//	OpTakeJob    Version and DueMillis are those that the worker has read; To, Reason
//	OpMoveJob    Version, To, Reason
//	OpExtendJob  Version; DueMillis is the new end of the attempt
//	OpCheckJob   Version
//	OpTakeDue    DueMillis is the time of the worker; EndMillis, AttemptsMax
type JobStep struct {
	Version   uint64
	DueMillis uint64
	From      []byte
	To        []byte // the next key of the job
	Reason    []byte // why its last attempt has ended

	EndMillis   uint64 // when the attempts end that it begins
	AttemptsMax uint64 // a job that is due after so many attempts has failed
}

// JobState is what a replica keeps about a job beside its payload. It is zero for a job that was last written below
// FormatOfJobs.
type JobState struct {
	// DueMillis orders the waiting jobs of a queue, see JobMillis. It is the time in the key, unless the job has no due
	// time or its attempt was extended. It is then the time of its arrival, or the new end.
	DueMillis uint64
	IsRunning bool   // whether an attempt has begun, and no worker has ended it
	Reason    []byte // why its last attempt has ended
	// ScheduledMillis is the DueMillis that the job had before its first attempt. It is 0 until then, and if that attempt
	// has begun below FormatOfScheduledTimes.
	ScheduledMillis uint64
}

// IsForJobs reports whether operations of this kind are only for the keys of jobs.
func (k OpKind) IsForJobs() bool { return OpEnqueue <= k && k <= OpTakeDue }

// jobFields writes or reads the fields of an operation on jobs after its key.
func (c *coder) jobFields(op *Op) {
	switch op.Kind {
	case OpEnqueue, OpTakeJob:
		c.bytesNoCopy("value", &op.Value, math.MaxInt)
	case OpListJobs:
		c.bytesNoCopy("end", &op.End, math.MaxInt)
		c.uint("limit", &op.Limit)
	case OpTakeDue:
		c.boundedNumber("limit", &op.Limit, 1, TakeDueJobsMax)
	}
	if op.Kind == OpEnqueue || op.Kind == OpGetJob {
		return
	}
	c.pointer("job", &op.Job, (*coder).jobStep)
	c.require(op.Job != nil, "job", "it is missing")
	if op.Job != nil { // older programs cannot decode the further fields
		c.require((op.Job.AttemptsMax > 0) == (op.Kind == OpTakeDue), "attempts", "only a take of due jobs has them")
	}
}

func (c *coder) jobStep(s *JobStep) {
	defer c.end(c.begin("job"))
	c.uint("job version", &s.Version)
	c.boundedNumber("due", &s.DueMillis, 0, JobMillisMax)
	c.bytesNoCopy("from", &s.From, KeyBytesMax+1)
	c.bytesNoCopy("to", &s.To, KeyBytesMax)
	c.bytesNoCopy("reason", &s.Reason, JobReasonMax)
	if c.hasOptional(2, s.AttemptsMax != 0) {
		c.boundedNumber("end", &s.EndMillis, 0, JobMillisMax)
		c.boundedNumber("attempts", &s.AttemptsMax, 1, JobAttemptsMax)
	}
}

func (c *coder) jobState(s *JobState) {
	defer c.endSkippingNew(c.begin("job"))
	c.boundedNumber("due", &s.DueMillis, 0, JobMillisMax)
	c.bool("running", &s.IsRunning)
	c.bytesNoCopy("reason", &s.Reason, JobReasonMax)
	c.trailingNumbers("scheduled", &s.ScheduledMillis)
}
