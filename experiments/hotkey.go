package experiments

import (
	"fmt"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/workload"
)

const (
	hotAddsOwnKeys  = "hot-key: adds, own keys"
	hotAdds         = "hot-key: adds, one key"
	hotPutsOwnKeys  = "hot-key: puts, own keys"
	hotPuts         = "hot-key: puts, one key"
	hotPutsOpenLoop = "hot-key: puts, one key, open loop"
)

// unlimitedWindow is a value of Tuning.Window, the limit of commands in flight on a key, that no run reaches.
const unlimitedWindow = 1 << 20

// hotTunings vary the number of commands on a key that can be in flight, and whether waiting requests are batched. This
// matters most if several replicas lead commands on the key.
var hotTunings = []struct {
	name   string
	tuning measure.Tuning
}{
	{"default", measure.Tuning{}},
	{"1 in flight, batched", measure.Tuning{Window: 1, NoHomes: true}},
	{"1 in flight, one by one", measure.Tuning{Window: 1, Gather: 1, NoHomes: true}},
	{"16 in flight, one by one", measure.Tuning{Window: 16, Gather: 1, NoHomes: true}},
	{"no bound", measure.Tuning{Window: unlimitedWindow, NoHomes: true}},
}

// hotOpenLoopRate is the request rate of each region in the open loop. It is higher than what clients can achieve in a
// closed loop.
const hotOpenLoopRate = 50

func hotKeyPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		add := func(phase string, adds, conflict float64, tuning measure.Tuning) {
			p := p
			p.Experiment, p.Tuning = phase, tuning
			p.Workload.AddPercent, p.Workload.WritePercent, p.Workload.ConflictPercent = adds, 100-adds, conflict
			if phase == hotPutsOpenLoop {
				p.Workload.Load = workload.Load{Rate: hotOpenLoopRate}
			}
			points = append(points, p)
		}
		add(hotAddsOwnKeys, 100, 0, o.Tuning)
		add(hotAdds, 100, 100, o.Tuning)
		add(hotPutsOwnKeys, 0, 0, o.Tuning)
		if p.Protocol.Family != "epaxos" {
			add(hotPuts, 0, 100, o.Tuning)
			add(hotPutsOpenLoop, 0, 100, o.Tuning)
			return
		}
		for _, t := range hotTunings {
			add(hotPuts, 0, 100, t.tuning)
			add(hotPutsOpenLoop, 0, 100, t.tuning)
		}
	})
	return points, err
}

func tuningName(r *measure.Result) string {
	if r.Family != "epaxos" {
		return "–"
	}
	for _, t := range hotTunings {
		if t.tuning.Window == r.InFlightPerKey && t.tuning.Gather == r.BatchSize {
			return t.name
		}
	}
	return fmt.Sprintf("%d in flight, %d together", r.InFlightPerKey, r.BatchSize)
}

func hotKeyReport(o *Options, results []measure.Result) report.Report {
	groups := groupRepetitions(results)
	page := report.Report{
		Title: "One hot key",
		Intro: []string{
			"All clients of all regions use one key. Adds commute, so they should be as fast as on separate keys. Puts " +
				"wait for each other. Two settings matter: how many commands a replica has in flight, and whether " +
				"it combines waiting requests into one command.",
			"A component is a set of commands that depend on each other in a cycle, so they execute together. With at most M " +
				"commands in flight on each of n replicas, it has at most n × M commands. Without a limit, it can grow forever.",
		},
	}
	columns := []metricColumn{
		{"answers/s", throughput, "%.0f"}, {"chosen p50", commitP50, "%.1f"}, {"p99", commitP99, "%.1f"},
		{"answered p50", execP50, "%.1f"}, {"p99", execP99, "%.1f"}, {"p99.9", execP999, "%.1f"}, {"max", execMax, "%.1f"},
		{"fast %", fastPathPercent, "%.1f"}, {"component", componentSizeMean, "%.1f"}, {"largest", componentSizeMax, "%.0f"},
		{"unanswered", unanswered, "%.0f"}, {"msgs/cmd", messagesPerCommand, "%.1f"},
	}
	for _, n := range o.ReplicaCounts {
		selected := filter(groups, withReplicas(n))
		if len(selected) == 0 {
			continue
		}
		heading := fmt.Sprintf("%d replicas at %s", n, selected[0][0].Sites)
		adds := filter(selected, func(r *measure.Result) bool {
			return r.Experiment == hotAdds || r.Experiment == hotAddsOwnKeys
		})
		puts := filter(selected, func(r *measure.Result) bool {
			return r.Experiment == hotPuts || r.Experiment == hotPutsOwnKeys
		})
		open := filter(selected, inPhase(hotPutsOpenLoop))
		keys := func(r *measure.Result) string {
			if r.ConflictPercent == 0 {
				return "own keys"
			}
			return "one key"
		}
		byKeys := func(r *measure.Result) []string { return []string{r.Protocol, keys(r)} }
		load := *o
		load.AddPercent, load.WritePercent = 100, 0
		addNote := parametersText(&load, heading)
		page.Sections = append(page.Sections, report.Section{
			Title: "Adds, " + heading, Note: "Milliseconds. " + addNote,
			Table: metricTable(adds, []string{"protocol", "keys"}, byKeys, columns),
		})
		rowLabels := func(r *measure.Result) []string { return append(byKeys(r), tuningName(r)) }
		names := []string{"protocol", "keys", "on a key"}
		page.Sections = append(page.Sections, report.Section{
			Title: "Puts in a closed loop, " + heading, Note: "Milliseconds. " + parametersText(o, heading),
			Table: metricTable(puts, names, rowLabels, columns),
		})
		stream := *o
		stream.Load = workload.Load{Rate: hotOpenLoopRate}.String()
		note := "Milliseconds. " + parametersText(&stream, heading)
		page.Sections = append(page.Sections, report.Section{
			Title: "Puts in an open loop, " + heading, Note: note,
			Table: metricTable(open, names, rowLabels, columns), Chart: hotKeyChart(open, heading),
		})
	}
	return page
}

// hotKeyChart shows the distribution for each tuning.
func hotKeyChart(groups []repetitions, heading string) *report.Chart {
	chart := tailSection("Response times on one hot key, "+heading, "", groups).Chart
	for i := range groups {
		r := &groups[i][0]
		chart.Series[i].Name = r.Protocol
		if r.Family == "epaxos" {
			chart.Series[i].Name += ", " + tuningName(r)
		}
	}
	return chart
}
