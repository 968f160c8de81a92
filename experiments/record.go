package experiments

import (
	"runtime"
	"runtime/debug"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/rtt"
)

// Record is the content of run.json: what is needed to run an experiment again, and where it has run.
type Record struct {
	Experiment string     `json:"experiment"`
	Command    []string   `json:"command"`
	Version    string     `json:"version"`
	Commit     string     `json:"commit"` // empty if the program was not built from a repository
	Go         string     `json:"go"`
	Machine    string     `json:"machine"`
	Processors int        `json:"processors"`
	Runs       int        `json:"runs"`
	Finished   string     `json:"finished"`
	WallS      float64    `json:"wall_s"`
	RoundTrips *rtt.Table `json:"round_trips,omitempty"` // as they were emulated; nil for a real network
}

func (o *Options) record(results []measure.Result, wall time.Duration) Record {
	r := Record{
		Experiment: o.Name, Command: o.Command, Version: o.Version, Go: runtime.Version(),
		Machine: runtime.GOOS + "/" + runtime.GOARCH, Processors: runtime.NumCPU(), Runs: len(results),
		Finished: time.Now().UTC().Format(time.RFC3339), WallS: wall.Seconds(),
	}
	if build, found := debug.ReadBuildInfo(); found {
		for _, setting := range build.Settings {
			if setting.Key == "vcs.revision" {
				r.Commit = setting.Value
			}
		}
	}
	replicaCount := 0
	for i := range results {
		replicaCount = max(replicaCount, results[i].ReplicaCount)
	}
	if p, err := o.fullProfile(replicaCount); err == nil { // a benchmark has no profile
		r.RoundTrips = new(rtt.TableOf(p))
	}
	return r
}
