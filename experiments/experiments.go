package experiments

import (
	"fmt"
	"strings"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

// experiment defines the runs that are required to answer a question, and how to present the results.
type experiment struct {
	name     string
	summary  string
	defaults Options
	points   func(o *Options) ([]measure.Point, error)
	report   func(o *Options, results []measure.Result) report.Report
}

// Names returns the names of all experiments.
func Names() []string {
	var names []string
	for i := range experiments {
		names = append(names, experiments[i].name)
	}
	return names
}

// Describe returns a one-line description of an experiment.
func Describe(name string) string {
	if e := findExperiment(name); e != nil {
		return e.summary
	}
	return ""
}

// Defaults returns the default options of an experiment.
func Defaults(name string) (Options, error) {
	e := findExperiment(name)
	if e == nil {
		return Options{}, fmt.Errorf("experiment %q is unknown: use one of %s", name, strings.Join(Names(), ", "))
	}
	o := e.defaults
	o.Name = name
	setSharedDefaults(&o)
	return o, nil
}

func findExperiment(name string) *experiment {
	for i := range experiments {
		if experiments[i].name == name {
			return &experiments[i]
		}
	}
	return nil
}

const allProtocols = "epaxos-all,basicpaxos,multipaxos,flexiblepaxos,fastpaxos"

// setSharedDefaults sets the defaults that the experiments share.
func setSharedDefaults(o *Options) {
	if o.Protocols == "" {
		o.Protocols = allProtocols
	}
	if o.ReplicaCounts == nil {
		o.ReplicaCounts = []int{3, 5}
	}
	if o.RTTProfile == "" {
		o.RTTProfile = "sosp13"
	}
	if o.Load == "" {
		o.Load = "open:50"
	}
	if o.Duration == 0 {
		o.Duration = 20 * time.Second
	}
	if o.Warmup == 0 {
		o.Warmup = 3 * time.Second
	}
	o.KeyCount, o.WritePercent, o.ValueBytes, o.Seed, o.RepeatCount = 100_000, 100, 16, 1, 1
	if o.Emulation == (measure.Emulation{}) {
		o.Emulation = DefaultEmulation()
	}
}

// The experiments are listed in this order in the help.
var experiments = []experiment{
	{
		name: "family", summary: "Latency and cost of each protocol: without conflicts, on one key, and when a site fails",
		points: familyPoints, report: familyReport,
	},
	{
		name: "conflict-rate", summary: "Latency by the share of requests that interfere, or by skew (--zipf)",
		defaults: Options{ConflictPercents: []float64{0, 2, 10, 25, 50, 75, 100}},
		points:   conflictPoints, report: conflictReport,
	},
	{
		name: "hot-key", summary: "All clients use one key: adds, which commute, and puts, with and without batching",
		defaults: Options{Protocols: "epaxos,multipaxos", ReplicaCounts: []int{5}, Load: "closed:20"},
		points:   hotKeyPoints, report: hotKeyReport,
	},
	{
		name: "moving-key", summary: "The demand for a hot key moves to another region every 30 s",
		defaults: Options{Protocols: "epaxos,multipaxos", ReplicaCounts: []int{5}, Duration: 6 * measure.MovePeriod},
		points:   movingKeyPoints, report: movingKeyReport,
	},
	{
		name: "failover", summary: "Response times while a site fails, the leader's if there is one",
		defaults: Options{
			Protocols: "epaxos,multipaxos,flexiblepaxos,fastpaxos", ReplicaCounts: []int{5}, ConflictPercents: []float64{2, 50},
			Duration: 15 * time.Second, RTTProfile: "sosp13",
		},
		points: failoverPoints, report: failoverReport,
	},
	{
		name: "slow-replica", summary: "One replica is slow, the leader if there is one",
		defaults: Options{
			Protocols: "epaxos,multipaxos,flexiblepaxos,fastpaxos", ReplicaCounts: []int{5}, ConflictPercents: []float64{2},
			SlowBy: 100 * time.Millisecond,
		},
		points: slowReplicaPoints, report: slowReplicaReport,
	},
	{
		name: "loss", summary: "Lost packets are sent again, and delay those behind them",
		defaults: Options{
			Protocols: "epaxos,multipaxos,flexiblepaxos,fastpaxos", ReplicaCounts: []int{5}, ConflictPercents: []float64{2},
		},
		points: lossPoints, report: lossReport,
	},
	{
		name: "skew", summary: "Only some regions have clients",
		defaults: Options{
			Protocols: "epaxos,multipaxos,flexiblepaxos,fastpaxos", ReplicaCounts: []int{5}, ConflictPercents: []float64{2},
		},
		points: skewPoints, report: skewReport,
	},
	{
		name: "scale", summary: "Cost of a command with 3 to 13 replicas, and with more clients",
		defaults: Options{
			Protocols: "epaxos,multipaxos,flexiblepaxos,fastpaxos", ReplicaCounts: []int{3, 5, 7, 9, 11, 13},
			ConflictPercents: []float64{2}, RTTProfile: "uniform:80", Load: "closed:10",
			Duration: 4 * time.Second, Warmup: 2 * time.Second,
			ClientCounts: []int{1, 10, 100, 1000, 2000},
			Emulation: measure.Emulation{JitterPercent: 2, SyncTime: time.Millisecond,
				CPUPerMessage: 5 * time.Microsecond},
		},
		points: scalePoints, report: scaleReport,
	},
	{
		name: "plan", summary: "Predict the latency of all replica placements, and measure the best",
		defaults: Options{
			Protocols: "epaxos,multipaxos", ReplicaCounts: []int{3, 5}, ConflictPercents: []float64{2}, RTTProfile: "aws7",
			Duration: 30 * time.Second,
		},
		points: planPoints, report: planReport,
	},
}

// parametersText describes the parameters that the runs of a section share.
func parametersText(o *Options, more string) string {
	e := &o.Emulation
	machine := fmt.Sprintf("sync %v, processor %v for a message", e.SyncTime, e.CPUPerMessage)
	if o.RealRunner != nil {
		machine = "real replicas, disks and processors"
	}
	text := fmt.Sprintf("%s; load %s in each region, %s; profile %s, jitter %g %%, loss %g %%; "+
		"%s; warm-up %v, measured %v; seed %d, %d repetition(s).",
		more, o.Load, o.mixText(), o.RTTProfile, e.JitterPercent, e.LossPercent, machine,
		o.Warmup, o.Duration, o.Seed, max(o.RepeatCount, 1))
	if o.Tuning != (measure.Tuning{}) {
		text += fmt.Sprintf(" EPaxos* uses other settings than by default: %+v.", o.Tuning)
	}
	return strings.ToUpper(text[:1]) + text[1:]
}

// mixText describes the operations.
func (o *Options) mixText() string {
	text := fmt.Sprintf("%g %% puts of %d bytes", o.WritePercent, o.ValueBytes)
	if o.AddPercent > 0 {
		text += fmt.Sprintf(", %g %% adds", o.AddPercent)
	}
	if o.TxnPercent > 0 {
		text += fmt.Sprintf(", %g %% transactions", o.TxnPercent)
	}
	return text
}
