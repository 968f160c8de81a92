package httpapi

import (
	"cmp"
	"context"
	"errors"
	"time"
	_ "time/tzdata" // for job/repeat: our image has no database of time zones

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/internal/wire"
)

// These are the bodies of requests. Jobs are added by the operation "enqueue", and a transaction can acknowledge one.
type (
	takeRequest struct {
		Queue    string   `json:"queue"`
		Wait     float64  `json:"wait_s,omitempty" doc:"How many seconds to wait for a job. The default is not to wait."`
		Timeout  *float64 `json:"timeout_s,omitempty" doc:"When another worker may take the job. The default is 30."`
		Attempts *int     `json:"attempts,omitempty" doc:"After how many attempts a job has failed. The default is 10."`

		Ack kvjson.Receipt `json:"ack,omitempty" doc:"The receipt of a job of this queue to acknowledge first."`
	}
	receiptRequest struct {
		Receipt kvjson.Receipt `json:"receipt"`
	}
	extendRequest struct {
		Receipt kvjson.Receipt `json:"receipt"`
		Timeout float64        `json:"timeout_s" doc:"For how many seconds from now on the attempt lasts at least."`
	}
	retryRequest struct {
		Receipt kvjson.Receipt `json:"receipt"`
		Delay   float64        `json:"delay_s,omitempty" doc:"In how many seconds the job is due. The default is now."`
		Reason  jobReason      `json:"reason,omitempty" doc:"Why the attempt has ended. Its first KiB is kept."`
	}
	failRequest struct {
		Receipt kvjson.Receipt `json:"receipt"`
		Reason  jobReason      `json:"reason,omitempty" doc:"Why the job has failed. Its first KiB is kept."`
	}
	repeatRequest struct {
		Queue    string     `json:"queue"`
		ID       kvjson.Key `json:"id" doc:"Identifies the recurring job. The ID of each job adds a slash and its time."`
		Period   *float64   `json:"period_s,omitempty" doc:"Periods begin at the multiples of so many seconds since 1970."`
		Cron     string     `json:"cron,omitempty" doc:"Instead of period_s: periods begin at the times of this expression."`
		TimeZone string     `json:"time_zone,omitempty" doc:"The time zone for cron, such as Europe/Berlin or UTC."`
		kvjson.Value
	}
	listFailedRequest struct {
		Queue string         `json:"queue"`
		After kvjson.Receipt `json:"after,omitempty" doc:"The receipt of the last job of the previous page."`
	}
)

// jobReason is the text of an error. Unlike a name, it may be long, for example with a stack trace.
type jobReason struct{ error }

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *jobReason) UnmarshalText(text []byte) error {
	r.error = errors.New(string(text))
	return nil
}

// taken is the response to job/take.
type taken struct {
	Job *kvjson.Job `json:"job,omitempty" doc:"Missing if no job was due."`

	Acknowledged *bool `json:"acknowledged,omitempty" doc:"With ack: false if that attempt was over."`
}

// extended is the response to job/extend.
type extended struct {
	Succeeded bool   `json:"succeeded" doc:"False if the attempt was over."`
	Receipt   string `json:"receipt,omitempty" doc:"The same as in the request."`
}

// repeated is the response to job/repeat.
type repeated struct {
	Succeeded bool      `json:"succeeded" doc:"False if this period already had its job, or gets none."`
	Next      time.Time `json:"next" doc:"When the next period begins."`
}

type jobPage struct {
	Jobs []kvjson.Job `json:"jobs" nullable:"false"`
	More bool         `json:"more"`
}

func (all operations) addJobs() {
	all.add("job/take", "Begin the next attempt of a job that is due", takeJob)
	all.add("job/ack", "Remove a job", ackJob)
	all.add("job/extend", "Let an attempt last longer", extendJob)
	all.add("job/retry", "End an attempt and make the job due again, or put a failed job back", retryJob)
	all.add("job/fail", "End an attempt, and move the job to those that have failed", failJob)
	all.add("job/failed", "List a page of the jobs that have failed", listFailedJobs)
	all.add("job/repeat", "Add the job of the current period, unless it was added before", repeatJob)
}

func (in *takeRequest) limits() (limits recipes.JobLimits, err error) {
	if in.Attempts != nil {
		limits.Attempts = *in.Attempts
		if limits.Attempts < 1 || limits.Attempts > recipes.JobAttemptsMax {
			return limits, invalidf("attempts is %d, but must be between 1 and %d", limits.Attempts, recipes.JobAttemptsMax)
		}
	}
	if in.Timeout != nil {
		limits.Timeout, err = durationFromSeconds("timeout_s", *in.Timeout, jobDelayMax)
	}
	return limits, err
}

func takeJob(ctx context.Context, r *request, in takeRequest) (out taken, _ error) {
	limits, err := in.limits()
	if err = cmp.Or(err, r.checkRoomForResult()); err != nil {
		return out, err
	}
	client, wait := r.user.Client, time.Duration(0)
	if in.Wait != 0 {
		if wait, err = durationFromSeconds("wait_s", in.Wait, clients.LeaseTTLMax); err != nil {
			return out, err
		}
		var release func()
		if ctx, client, release, err = r.clientForWaiting(ctx); err != nil {
			return out, err
		}
		defer release()
	}
	defer func() { r.user.Client.AdvanceReadToken(client.ReadToken()) }() // for the writes that came with the job
	if in.Ack.Job != nil {
		if out, err = ackAndTakeJob(ctx, client, in, limits); err != nil || out.Job != nil {
			return out, err
		}
	}
	j, err := recipes.NewJobQueue(in.Queue).TakeWithin(ctx, client, limits, wait)
	switch {
	case err == nil:
		out.Job = new(kvjson.NewJob(j))
	case errors.Is(err, recipes.ErrEmpty):
		err = nil
	case out.Acknowledged != nil && *out.Acknowledged: // an error would say that nothing was written
		err = nil
	}
	return out, err
}

// ackAndTakeJob acknowledges the job of a request, and takes the next one if that needs no wait.
func ackAndTakeJob(
	ctx context.Context, client *clients.Client, in takeRequest, limits recipes.JobLimits,
) (out taken, _ error) {
	if name, _ := wire.ParseJobKey(in.Ack.Job.Key); name.Queue != in.Queue {
		return out, invalidf("ack is the receipt of a job of queue %.200q: use job/ack for it", name.Queue)
	}
	next, err := in.Ack.Job.AckAndTake(ctx, client, limits)
	if next != nil {
		out.Job = new(kvjson.NewJob(next))
	}
	result, err := attemptResult(err)
	out.Acknowledged = &result.Succeeded
	return out, err
}

// attemptResult converts the error of a method of recipes.Job.
func attemptResult(err error) (fenced, error) {
	if errors.Is(err, recipes.ErrStaleJob) {
		return fenced{}, nil
	}
	return fenced{Succeeded: true}, err
}

func ackJob(ctx context.Context, r *request, in receiptRequest) (fenced, error) {
	return attemptResult(in.Receipt.Job.Ack(ctx, r.user.Client))
}

func failJob(ctx context.Context, r *request, in failRequest) (fenced, error) {
	return attemptResult(in.Receipt.Job.Fail(ctx, r.user.Client, in.Reason.error))
}

func retryJob(ctx context.Context, r *request, in retryRequest) (out fenced, _ error) {
	delay, err := durationFromSeconds("delay_s", in.Delay, jobDelayMax)
	if err != nil && in.Delay != 0 {
		return out, err
	}
	return attemptResult(in.Receipt.Job.Retry(ctx, r.user.Client, delay, in.Reason.error))
}

func extendJob(ctx context.Context, r *request, in extendRequest) (out extended, _ error) {
	timeout, err := durationFromSeconds("timeout_s", in.Timeout, jobDelayMax)
	if err != nil {
		return out, err
	}
	result, err := attemptResult(in.Receipt.Job.Extend(ctx, r.user.Client, timeout))
	if result.Succeeded {
		out = extended{true, in.Receipt.Job.Receipt()}
	}
	return out, err
}

func listFailedJobs(ctx context.Context, r *request, in listFailedRequest) (out jobPage, _ error) {
	r.mayWrite = false
	bytes := 0
	out.Jobs = []kvjson.Job{}
	for j, err := range recipes.NewJobQueue(in.Queue).Failed(ctx, r.user.Client, in.After.Job) {
		out.More = bytes >= jobPageBytes
		if err != nil || out.More {
			return out, err
		}
		out.Jobs = append(out.Jobs, kvjson.NewJob(j))
		bytes += decodedElementBytes + len(j.Key) + len(j.Payload) + len(j.Reason)
	}
	return out, nil
}

func repeatJob(ctx context.Context, r *request, in repeatRequest) (repeated, error) {
	switch {
	case (in.Period != nil) == (in.Cron != ""):
		return repeated{}, invalidf("job/repeat requires period_s or cron, but not both")
	case in.CountSetFields() != 1:
		return repeated{}, invalidf("job/repeat requires either value or value_base64")
	case in.Cron != "":
		return repeatJobOnSchedule(ctx, r, in)
	default:
		return repeatJobForPeriod(ctx, r, in)
	}
}

func repeatJobForPeriod(ctx context.Context, r *request, in repeatRequest) (out repeated, _ error) {
	period, err := durationFromSeconds("period_s", *in.Period, jobDelayMax)
	switch {
	case err != nil:
		return out, err
	case period%time.Millisecond != 0:
		return out, invalidf("period_s is %v, but must be a whole number of milliseconds", *in.Period)
	case in.TimeZone != "":
		return out, invalidf("time_zone is only for cron: the periods of period_s are in UTC")
	}
	queue := recipes.NewJobQueue(in.Queue)
	out.Succeeded, out.Next, err = queue.EnqueueForPeriod(ctx, r.user.Client, string(in.ID), period, in.Data())
	return out, err
}

func repeatJobOnSchedule(ctx context.Context, r *request, in repeatRequest) (out repeated, _ error) {
	schedule, err := recipes.ParseSchedule(in.Cron, in.TimeZone)
	if err != nil {
		return out, invalidRequest(err)
	}
	queue := recipes.NewJobQueue(in.Queue)
	out.Succeeded, out.Next, err = queue.EnqueueOnSchedule(ctx, r.user.Client, string(in.ID), schedule, in.Data())
	return out, err
}
