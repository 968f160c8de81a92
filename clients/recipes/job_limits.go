package recipes

import "time"

// The limits and intervals of job queues.

// These are the defaults and the limit for JobLimits.
const (
	JobTimeoutDefault  = 30 * time.Second
	JobAttemptsDefault = 10
	JobAttemptsMax     = 9999 // a key has four digits for them
)

// JobCountMax is where the counts of JobQueue.Stats end, so that a long queue costs no more than a short one.
const JobCountMax = 10_000

// repeatPeriodMax limits the period of a recurring job. More is probably meant in another unit.
const repeatPeriodMax = 366 * 24 * time.Hour

// scheduleGapYearsMax is how far the next time of a schedule can be: 2100 has no February 29.
const scheduleGapYearsMax = 8

// One transaction that reads or takes jobs.
const (
	// batchJobsMax leaves room for two keys of each job below 256. That is the lowest limits.request_keys, and a request
	// with so many keys is wide (rule L10).
	batchJobsMax = 120
	// batchKeyBytesMax does the same for the 512 KiB of keys that a request may have.
	batchKeyBytesMax = 128 << 10
	// takesPerRoundTrip limits how often a taker sends a take. The workers that come meanwhile share the next one.
	takesPerRoundTrip = 6
	// timerResolution is the shortest pause that is worth a timer.
	timerResolution = time.Millisecond
)

// How takers avoid each other, see takeContention.
const (
	// choiceWindowAtFirstLoss is the least size of the window after a taker first loses a job. The jump saves further
	// losses if many takers start together.
	choiceWindowAtFirstLoss = 32
	// choiceWindowMax is the bound that docs/jobs.md promises for the order.
	choiceWindowMax = 2048
	// The window is multiplied by one of these after each take, depending on whether another taker was faster. It settles
	// where one take in 20 loses a job.
	windowFactorAfterLoss = 4
	windowFactorAfterWin  = 0.93

	// dueJobsWithoutPauseMin is the number of due jobs from which a taker never pauses, however large its window is.
	dueJobsWithoutPauseMin = 256
	takeDurationInitial    = 2 * time.Millisecond
	takePauseMax           = time.Second
	// listAgeRoundTripsMax is for how many round trips a list is used at most.
	listAgeRoundTripsMax = 12
)

const (
	// relistInterval limits the wait for a watch, because the clock may be set, or the client may change its replica.
	relistInterval = 10 * time.Second
	// repeatPauseMax limits the wait for the next period, because the clock may be set, or the machine be suspended.
	repeatPauseMax = time.Minute
	// idleTakerLifetime is for how long a taker without workers keeps what it has learned about the other ones.
	idleTakerLifetime = time.Minute
)

// The search for jobs from before format level 4, see unindexedJobs.
const (
	unindexedPageKeys = 256
	// listsPerUnindexedPage keeps the search cheap while it finds nothing, and other jobs are due.
	listsPerUnindexedPage = 8
)
