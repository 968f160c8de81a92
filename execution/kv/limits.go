package kv

// The limits with which a leader chooses jobs. Replicas may differ in them, because execution does not use them.

// A choice.
const (
	// takeBytesMax limits the jobs of one take, unless it has only one. They must fit into its result.
	takeBytesMax = 1 << 20
	// chosenJobOverheadBytes covers what a take writes and returns for a job besides its keys, payload and reason.
	chosenJobOverheadBytes = 64
	// nextKeyTriesMax is how many jobs with one ID can get their next keys from takes with the same time.
	nextKeyTriesMax = 256
)

// A search.
const (
	// busyJobsMax is more than the takes in the window of a home can have (rule L5).
	busyJobsMax = 8192
	// A job without a due time is in the index at its arrival, which can be later than the time of a worker. So a search
	// passes up to laterJobsMax jobs that are due within arrivalAheadMillisMax. Beyond that, such a job waits for its
	// time.
	laterJobsMax          = 128
	arrivalAheadMillisMax = 5000
	// unindexedPageKeys is how many keys one search checks for jobs from before format level 4.
	unindexedPageKeys = 256
	// unindexedQueuesMax limits the memory for how far these searches have come. Beyond it, they begin again.
	unindexedQueuesMax = 16 << 10
)
