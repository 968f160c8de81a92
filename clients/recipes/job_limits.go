package recipes

import (
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// The limits and intervals of job queues.

// These are the defaults and the limit for JobLimits.
const (
	JobTimeoutDefault  = 30 * time.Second
	JobAttemptsDefault = 10
	JobAttemptsMax     = wire.JobAttemptsMax
)

// JobCountMax is where the counts of JobQueue.Stats end, so that a long queue costs no more than a short one.
const JobCountMax = 10_000

// Recurring jobs.
const (
	// repeatPeriodMax limits a period. More is probably meant in another unit.
	repeatPeriodMax = 366 * 24 * time.Hour
	// scheduleGapYearsMax is how far the next time of a schedule can be: 2100 has no February 29.
	scheduleGapYearsMax = 8
	// repeatPauseMax limits the wait for the next period, because the clock may be set, or the machine be suspended.
	repeatPauseMax = time.Minute
)

// One transaction that reads jobs.
const (
	// batchJobsMax is below 256, which is the lowest limits.request_keys.
	batchJobsMax = 120
	// batchKeyBytesMax is below the 512 KiB of keys that a request may have.
	batchKeyBytesMax = 128 << 10
)

// A taker.
const (
	// takesPerRoundTrip limits how often it sends a take. The workers that come meanwhile share the next one.
	takesPerRoundTrip = 6
	// takeIntervalMax keeps one slow take from delaying the next ones.
	takeIntervalMax = 200 * time.Millisecond
	// timerResolution is the shortest pause that is worth a timer.
	timerResolution = time.Millisecond
	// idleTakerLifetime is for how long a taker without workers remembers that the queue has a backlog.
	idleTakerLifetime = time.Minute
	// releaseWaitMax is for how long a worker that stops waits for its take, and for the release of its job. That is two
	// round trips, perhaps after a replica has failed.
	releaseWaitMax = 3 * time.Second
)

// JobQueue.Work.
const (
	// drainTimeoutDefault leaves time for the last requests within the 30 seconds that Kubernetes gives a pod to stop.
	drainTimeoutDefault = 20 * time.Second
	// extensionsPerTimeout leaves two thirds of the timeout for an extension to get through.
	extensionsPerTimeout = 3
	// The default delay of a retry doubles from the first to the second of these. Ten attempts take about six minutes.
	retryDelayMin = time.Second
	retryDelayMax = time.Hour
)
