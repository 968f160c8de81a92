package measure

import (
	"math"
	"time"
)

// Result contains the measurements of one run and all its parameters. In virtual time, runs of the same Point always
// have identical results.
type Result struct {
	Experiment          string   `json:"experiment"`
	Mode                string   `json:"mode"` // sim is virtual time, real is real replicas
	Protocol            string   `json:"protocol"`
	Title               string   `json:"title"` // the name of the protocol in reports
	Family              string   `json:"family"`
	ReplicaCount        int      `json:"replicas"`
	F                   int      `json:"f"`
	E                   int      `json:"e"`
	PrepareQuorum       int      `json:"prepare_quorum"`
	AcceptQuorum        int      `json:"accept_quorum"`
	FastQuorum          int      `json:"fast_quorum"`
	Leader              string   `json:"leader"`
	Profile             string   `json:"profile"`
	Sites               string   `json:"sites"`
	ClientRegions       string   `json:"client_regions"`
	Workload            string   `json:"workload"` // the name of a standard workload
	Load                string   `json:"load"`
	ConflictPercent     float64  `json:"conflict_percent"`
	Zipf                float64  `json:"zipf"`
	KeyCount            int      `json:"zipf_keys"`
	WritePercent        float64  `json:"writes_percent"`
	AddPercent          float64  `json:"adds_percent"`
	TxnPercent          float64  `json:"txns_percent"`
	ReadMode            string   `json:"consistency"` // of the gets
	ValueBytes          int      `json:"value_bytes"`
	WarmupS             float64  `json:"warmup_s"`
	DurationS           float64  `json:"duration_s"`
	Seed                uint64   `json:"seed"`
	Repetition          int      `json:"repeat"`
	SyncMS              *float64 `json:"sync_ms"`            // only in virtual time
	CPUMicrosPerMessage *float64 `json:"cpu_per_message_us"` // only in virtual time
	JitterPercent       float64  `json:"jitter_percent"`
	LossPercent         float64  `json:"loss_percent"`
	InFlightPerKey      int      `json:"epaxos_key_window"`
	BatchSize           int      `json:"epaxos_gather"`
	FastWaitMS          float64  `json:"epaxos_fast_path_wait_ms"`
	Fault               string   `json:"fault"`

	Totals
	FastShare            *float64   `json:"fast_path_share"` // of writes; nil without writes or without a fast path
	SlowShare            *float64   `json:"slow_path_share"`
	ForwardedShare       *float64   `json:"forwarded_share"`
	DepsMean             *float64   `json:"unexecuted_dependencies_mean"`
	DepsMax              *int       `json:"unexecuted_dependencies_max"`
	WaitingShare         *float64   `json:"share_that_waits"`
	ComponentSizeMean    *float64   `json:"component_mean"`
	ComponentSizeMax     *int       `json:"component_max"`
	MessagesPerCommand   *float64   `json:"messages_per_command"`
	BytesPerCommand      *float64   `json:"bytes_per_command"`
	SyncsPerCommand      *float64   `json:"syncs_per_command"`
	SavedBytesPerCommand *float64   `json:"saved_bytes_per_command"` // only in virtual time
	BusiestMessages      *float64   `json:"busiest_replica_messages_per_command"`
	Regions              []Region   `json:"regions"`
	CommitCDF            []float64  `json:"commit_cdf_ms"`    // latencies at the Quantiles
	ExecCDF              []float64  `json:"execution_cdf_ms"` // latencies at the Quantiles
	CrashAtS             float64    `json:"crash_s"`
	TimeLine             []TimeLine `json:"time_line,omitempty"`
	CPUMicrosPerCommand  *float64   `json:"cpu_us_per_command"` // only on real replicas; includes clients and network
	WallS                *float64   `json:"wall_s"`             // only on real replicas

	// Requests contains the measured requests in the order in which they were sent. It can be large.
	Requests []Request `json:"-"`

	point Point
}

// Totals describes the requests of a run, or of one of its regions.
type Totals struct {
	Begun         int     `json:"begun"`
	Answered      int     `json:"answered"`
	Reads         int     `json:"answered_reads"` // the other answered requests are writes
	Refused       int     `json:"refused"`
	Unanswered    int     `json:"unanswered"`
	CommitLatency Latency `json:"commit_ms"`
	ExecLatency   Latency `json:"execution_ms"`
	ReadLatency   Latency `json:"read_ms"`
	WriteLatency  Latency `json:"write_ms"`
	Throughput    float64 `json:"answers_per_s"`
}

// Point returns the parameters of the run.
func (r *Result) Point() Point { return r.point }

// Latency is a distribution in milliseconds. All values are zero if nothing was measured.
type Latency struct {
	Count     int       `json:"-"`
	Intervals Intervals `json:"-"` // only from a Meter

	Mean float64 `json:"mean"`
	P50  float64 `json:"p50"`
	P90  float64 `json:"p90"`
	P99  float64 `json:"p99"`
	P999 float64 `json:"p99.9"`
	Max  float64 `json:"max"`
}

// Region contains the measurements of one site's clients.
type Region struct {
	Site string `json:"site"`
	Totals
	LongestGapMS float64 `json:"longest_gap_ms"` // longest time between two responses
}

// TimeLine is the time line of a region, in intervals of TimeLineStepSeconds.
type TimeLine struct {
	Site   string    `json:"site"`
	Counts []int     `json:"answers"`
	P50    []float64 `json:"p50_ms"` // -1 if there was no response
	Max    []float64 `json:"max_ms"` // -1 if there was no response
}

// TimeLineStepSeconds is the length of an interval in seconds.
const TimeLineStepSeconds = float64(BucketWidth) / float64(time.Second)

// Quantiles are the points of the distributions in a Result. There are more of them near the tail, where they are
// needed.
var Quantiles = quantiles()

func quantiles() []float64 {
	var all []float64
	for q := 0; q <= 98; q += 2 {
		all = append(all, float64(q)/100)
	}
	return append(all, 0.985, 0.99, 0.9925, 0.995, 0.9975, 0.999, 0.9995, 0.9999, 1)
}

// Round limits the number of digits, so that results are short and the same on every machine.
func Round(v float64) float64 { return math.Round(v*1000) / 1000 }

func Millis(d time.Duration) float64 { return Round(float64(d) / float64(time.Millisecond)) }

// quantile returns a quantile of sorted durations, using the nearest rank.
func quantile(sorted []time.Duration, q float64) float64 {
	if len(sorted) == 0 {
		return 0
	}
	rank := int(math.Ceil(q*float64(len(sorted)))) - 1
	return Millis(sorted[min(max(rank, 0), len(sorted)-1)])
}

// Summarize returns the distribution of sorted durations.
func Summarize(sorted []time.Duration) Latency {
	var sum time.Duration
	for _, d := range sorted {
		sum += d
	}
	l := Latency{
		Count: len(sorted), P50: quantile(sorted, 0.5), P90: quantile(sorted, 0.9), P99: quantile(sorted, 0.99),
		P999: quantile(sorted, 0.999), Max: quantile(sorted, 1),
	}
	if len(sorted) > 0 {
		l.Mean = Millis(sum / time.Duration(len(sorted)))
	}
	return l
}

func Ratio(a, b float64) float64 {
	if b == 0 {
		return 0
	}
	return Round(a / b)
}
