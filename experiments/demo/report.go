package demo

import (
	"encoding/json"
	"errors"
	"fmt"
	"math"
	"os"
	"time"
)

// Report is the result of a run. It is also written to Options.JSONPath.
type Report struct {
	ReplicaCount int      `json:"replicas"`
	Regions      []Region `json:"regions"` // one entry per site of the profile

	TotalOps   int     `json:"total_ops"`
	Throughput float64 `json:"throughput"` // operations that started in the window, per second
	Errors     int     `json:"errors"`     // errors in regions whose replica was not killed
	MaxGapMS   float64 `json:"max_gap_ms"` // longest gap in those regions
	// CPUMicrosPerOp is the processor time of the whole process, including replicas and clients.
	CPUMicrosPerOp float64 `json:"cpu_us_per_op"`

	// Linearizable is true if this was proved, false if it is violated, and null if it is undecided or was not
	// requested.
	Linearizable *bool `json:"linearizable"`
	StateEqual   *bool `json:"state_equal"`

	Settings         Settings `json:"settings"`
	SuspectTimeoutMS float64  `json:"suspicion_ms"` // how long a replica can be silent before it is suspected
	HistoryOps       int      `json:"history_ops"`  // checked operations and keys
	HistoryKeys      int      `json:"history_keys"`
	Version          string   `json:"version"`
	Problems         []string `json:"problems,omitempty"` // each problem is a full sentence
	Error            string   `json:"error,omitempty"`    // why the run failed
}

// Region contains the measurements of one region's clients and replica. It includes all operations that were started
// in the window.
type Region struct {
	Name    string  `json:"name"`
	Replica int     `json:"replica"`
	Killed  bool    `json:"killed"`
	Anchor  bool    `json:"anchor"` // whether its replica was the anchor at the end
	Ops     int     `json:"ops"`    // successful operations
	P50MS   float64 `json:"p50_ms"`
	P99MS   float64 `json:"p99_ms"`
	// FastPathShare is the share of puts that were committed on the fast path, or null if there were none.
	FastPathShare      *float64 `json:"fast_path"`
	NearestQuorumRTTMS *float64 `json:"nearest_quorum_rtt_ms"` // null without a profile
	Errors             int      `json:"errors"`                // operations without a definite result
	MaxGapMS           float64  `json:"max_gap_ms"`            // longest time in the window without a successful operation
	MaxGapAtMS         float64  `json:"max_gap_at_ms"`         // start of that gap, relative to the start of the window
}

// Settings contains the options of a run.
type Settings struct {
	RTTProfile       string  `json:"rtt"`
	DurationMS       float64 `json:"duration_ms"`
	ClientsPerRegion int     `json:"clients"` // clients per region
	ConflictPercent  float64 `json:"conflict"`
	WritePercent     float64 `json:"writes"`
	Kill             string  `json:"kill,omitempty"`
	Verify           bool    `json:"verify"`
	Seed             uint64  `json:"seed"`
}

// report returns the measurements so far.
func (r *run) report() *Report {
	o := &r.options
	report := &Report{
		ReplicaCount: o.ReplicaCount, Version: o.Version, Regions: []Region{},
		Settings: Settings{
			RTTProfile: o.RTTProfile, DurationMS: millis(o.Duration), ClientsPerRegion: o.ClientsPerRegion,
			ConflictPercent: o.ConflictPercent, WritePercent: o.WritePercent, Verify: o.Verify, Seed: o.Seed,
		},
	}
	if o.Kill != nil {
		report.Settings.Kill = o.Kill.String()
	}
	if r.cluster == nil || o.Duration == 0 {
		return report
	}
	report.SuspectTimeoutMS = millis(r.cluster.SuspectTimeout)
	for i := range o.ReplicaCount {
		report.addRegion(r.regionReport(i))
	}
	report.Throughput = float64(report.TotalOps) / o.Duration.Seconds()
	if report.TotalOps > 0 {
		report.CPUMicrosPerOp = float64(r.cpuTime) / float64(time.Microsecond) / float64(report.TotalOps)
	}
	return report
}

// regionReport returns the measurements of one region. If the run failed before anything was measured, they are zero.
func (r *run) regionReport(i int) Region {
	kill := r.options.Kill
	row := Region{
		Name: r.cluster.Region(i), Replica: i + 1, Killed: kill != nil && int(kill.Replica) == i+1,
	}
	if r.outcome == nil {
		return row
	}
	p := &r.outcome.Regions[i]
	latency := p.Summary()
	row.Ops = p.Answered
	row.Errors = p.Errors()
	row.P50MS = latency.P50
	row.P99MS = latency.P99
	row.MaxGapMS, row.MaxGapAtMS = millis(p.LongestGap), millis(p.LongestGapAt)
	if p.Commands > 0 {
		row.FastPathShare = new(float64(p.FastCommands) / float64(p.Commands))
	}
	status := r.cluster.Replicas[i].Status()
	row.Anchor = status.Anchor == status.Replica
	if r.cluster.Profile != nil {
		quorum := status.FastQuorum
		if rtt := r.cluster.Profile.NearestQuorumRTT(i, quorum); !math.IsNaN(rtt) {
			row.NearestQuorumRTTMS = &rtt
		}
	}
	return row
}

// addRegion adds a region to the report and its totals.
func (r *Report) addRegion(row Region) {
	r.Regions = append(r.Regions, row)
	r.TotalOps += row.Ops
	if !row.Killed {
		r.Errors += row.Errors
		r.MaxGapMS = max(r.MaxGapMS, row.MaxGapMS)
	}
}

func (r *Report) addProblem(format string, args ...any) {
	r.Problems = append(r.Problems, fmt.Sprintf(format, args...))
}

// err returns the reason if the run has failed, or nil.
func (r *Report) err() error {
	var reasons []error
	if r.TotalOps == 0 {
		reasons = append(reasons, errors.New("no operation succeeded"))
	}
	if r.Errors > 0 {
		reasons = append(reasons,
			fmt.Errorf("%d operations had no definite result within %v", r.Errors, operationTimeout))
	}
	if r.Settings.Verify {
		reasons = append(reasons,
			errorUnlessProved("linearizability", r.Linearizable), errorUnlessProved("equality of the states", r.StateEqual))
	}
	if err := errors.Join(reasons...); err != nil {
		for _, problem := range r.Problems {
			err = errors.Join(err, errors.New(problem))
		}
		return fmt.Errorf("%w: %w", ErrFailed, err)
	}
	return nil
}

func errorUnlessProved(what string, answer *bool) error {
	switch {
	case answer == nil:
		return fmt.Errorf("%s is undecided", what)
	case !*answer:
		return fmt.Errorf("%s is violated", what)
	default:
		return nil
	}
}

func (r *Report) write(path string) error {
	body, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return fmt.Errorf("encode the report: %w", err)
	}
	if err := os.WriteFile(path, append(body, '\n'), 0o644); err != nil {
		return fmt.Errorf("write the report: %w", err)
	}
	return nil
}

// millis converts a duration to milliseconds with three decimals.
func millis(d time.Duration) float64 { return math.Round(float64(d)/1e3) / 1e3 }

func formatCheck(answer *bool, asked bool) string {
	switch {
	case !asked:
		return "not checked"
	case answer == nil:
		return "UNDECIDED"
	case *answer:
		return "yes"
	default:
		return "NO"
	}
}
