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
	name          string
	summary       string // for the help
	title, method string // for the report
	defaults      Options
	points        func(o *Options) ([]measure.Point, error)
	// report presents the runs with one number of replicas or, with comparesSizes, all runs.
	report        func(c comparison) report.Report
	comparesSizes bool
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

const (
	allProtocols = "epaxos,epaxos-plain,multipaxos,flexiblepaxos,fastpaxos,basicpaxos,multipaxos-early"
	// usualProtocols leaves out those that only matter for conflicts, and Basic Paxos, which is always far behind.
	usualProtocols = "epaxos,multipaxos,flexiblepaxos,fastpaxos"
)

// setSharedDefaults sets the defaults that the experiments share.
func setSharedDefaults(o *Options) {
	if o.Protocols == "" {
		o.Protocols = allProtocols
	}
	if o.ReplicaCounts == nil {
		o.ReplicaCounts = []int{5}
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
	if o.KeyCount == 0 {
		o.KeyCount = 100_000
	}
	o.WritePercent = 100
	o.ValueBytes = 16
	o.Seed = 1
	o.RepeatCount = 1
	if o.Emulation == (measure.Emulation{}) {
		o.Emulation = DefaultEmulation()
	}
}

// The experiments are listed in this order in the help.
var experiments = []experiment{
	conflictExperiment, workloadsExperiment, updatesExperiment, familyExperiment, hotKeyExperiment, movingKeyExperiment,
	failoverExperiment, slowReplicaExperiment, lossExperiment, outagesExperiment, skewExperiment,
	scaleExperiment, planExperiment,
}
