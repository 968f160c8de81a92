package experiments

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/virtual"
	"github.com/epaxos/epaxos/experiments/workload"
)

// These experiments inject faults: a failed site, a slow replica, and lost packets.

// firstConflictPercent returns the conflict rate for experiments that use only one.
func (o *Options) firstConflictPercent() float64 {
	if len(o.ConflictPercents) == 0 {
		return 0
	}
	return o.ConflictPercents[0]
}

func failoverPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Fault.CrashedReplica = -1
		for _, c := range o.ConflictPercents {
			p.Workload.ConflictPercent = c
			points = append(points, p)
		}
	})
	return points, err
}

func failoverReport(o *Options, results []measure.Result) report.Report {
	groups := groupRepetitions(results)
	page := report.Report{
		Title: "Failure of a site",
		Intro: []string{
			"One replica stops for good, together with its clients. This is the leader or coordinator or, if there " +
				"is none, the replica that would be the best leader. The others suspect it after " +
				virtual.SuspectTimeout().String() + " without messages. Time lines show what the clients of the other sites " +
				"observe.",
		},
	}
	for _, n := range o.ReplicaCounts {
		for _, c := range o.ConflictPercents {
			selected := filter(groups, withReplicas(n), withConflict(c))
			if len(selected) == 0 {
				continue
			}
			heading := fmt.Sprintf("%d replicas at %s, conflicts %g %%", n, selected[0][0].Sites, c)
			note := parametersText(o, heading)
			page.Sections = append(page.Sections, report.Section{
				Title: "Longest time without a response, " + heading, Note: "Milliseconds, by region. " + note,
				Table: gapTable(selected),
			}, timeLineSection("Responses per second in the other regions, "+heading, note, selected, false),
				timeLineSection("Slowest response in each quarter of a second in the other regions, "+heading, note, selected,
					true))
		}
	}
	return page
}

func gapTable(groups []repetitions) report.Table {
	sites := strings.Fields(groups[0][0].Sites)
	t := report.Table{Header: append([]string{"protocol", "stops", "worst"}, sites...)}
	t.Header = append(t.Header, "unanswered", "answered p50", "p99", "max")
	for _, g := range groups {
		r := &g[0]
		row := []string{r.Protocol, r.Fault, g.format(worstGap, "%.0f")}
		for _, site := range sites {
			if r.Fault == "site "+site+" stops" {
				row = append(row, "–")
				continue
			}
			row = append(row, g.format(regionMetric(site, func(x *measure.Region) float64 { return x.LongestGapMS }), "%.0f"))
		}
		row = append(row, g.format(unanswered, "%.0f"), g.format(execP50, "%.1f"), g.format(execP99, "%.1f"),
			g.format(execMax, "%.0f"))
		t.Rows = append(t.Rows, row)
	}
	return t
}

// timeLineSection charts the responses per second, or the slowest response if slowest is set, of all regions whose site
// has not failed. Only the first repetition is shown.
func timeLineSection(title, note string, groups []repetitions, slowest bool) report.Section {
	chart := &report.Chart{Title: title, XLabel: "seconds", YLabel: "responses per second"}
	if slowest {
		chart.YLabel = "milliseconds"
		chart.LogY = true
	}
	for _, g := range groups {
		r := &g[0]
		s := report.Series{Name: r.Protocol}
		for i := 0; len(r.TimeLine) > 0 && i < len(r.TimeLine[0].Counts); i++ {
			count, highest := 0, math.NaN()
			for _, line := range r.TimeLine {
				if r.Fault == "site "+line.Site+" stops" {
					continue
				}
				count += line.Counts[i]
				if line.Max[i] >= 0 && (math.IsNaN(highest) || line.Max[i] > highest) {
					highest = line.Max[i]
				}
			}
			s.X = append(s.X, measure.Round(float64(i)*measure.TimeLineStepSeconds))
			if slowest {
				s.Y = append(s.Y, highest)
			} else {
				s.Y = append(s.Y, float64(count)/measure.TimeLineStepSeconds)
			}
		}
		chart.Series = append(chart.Series, s)
		chart.Marks = []report.Mark{{X: r.CrashAtS, Text: "a site stops"}}
	}
	t := report.Table{Header: []string{"second"}}
	for i, s := range chart.Series {
		t.Header = append(t.Header, s.Name)
		for j := range s.X {
			if i == 0 {
				t.Rows = append(t.Rows, []string{report.FormatNumber(s.X[j])})
			}
			text := "–"
			if !math.IsNaN(s.Y[j]) {
				text = report.FormatNumber(s.Y[j])
			}
			t.Rows[j] = append(t.Rows[j], text)
		}
	}
	return report.Section{Title: title, Note: note, Chart: chart, Table: t, Collapsed: true}
}

func slowReplicaPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Workload.ConflictPercent = o.firstConflictPercent()
		points = append(points, p)
		p.Fault.SlowReplica, p.Fault.SlowBy = p.LeaderOrder()[0]+1, o.SlowBy
		points = append(points, p)
		p.Fault.SlowReplica = p.LeaderOrder()[p.ReplicaCount-1] + 1
		points = append(points, p)
	})
	return points, err
}

func slowReplicaReport(o *Options, results []measure.Result) report.Report {
	page := sweepReport(o, results, parameterSweep{
		title: "One slow replica", parameter: "slow",
		intro: "Each turn of one replica takes longer. This is either the best leader or the worst one.",
		value: func(r *measure.Result) string {
			if r.Fault == "" {
				return "none"
			}
			return r.Fault
		},
	})
	for _, n := range o.ReplicaCounts {
		selected := filter(groupRepetitions(results), withReplicas(n))
		if len(selected) == 0 {
			continue
		}
		var columns []metricColumn
		for _, site := range strings.Fields(selected[0][0].Sites) {
			columns = append(columns, metricColumn{
				site, regionMetric(site, func(x *measure.Region) float64 { return x.ExecLatency.P99 }), "%.0f",
			})
		}
		rowLabels := func(r *measure.Result) []string { return []string{r.Protocol, cmp.Or(r.Fault, "none")} }
		page.Sections = append(page.Sections, report.Section{
			Title: fmt.Sprintf("99th percentile by region, %d replicas", n), Note: "Milliseconds.",
			Table: metricTable(selected, []string{"protocol", "slow"}, rowLabels, columns),
		})
	}
	return page
}

func lossPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Workload.ConflictPercent = o.firstConflictPercent()
		for _, loss := range []float64{0, 0.1, 1, 5} {
			p.Emulation.LossPercent = loss
			points = append(points, p)
		}
	})
	return points, err
}

func lossReport(o *Options, results []measure.Result) report.Report {
	return sweepReport(o, results, parameterSweep{
		title: "Lost packets", parameter: "loss %",
		intro: "A frame is lost with this probability and sent again after 9/8 of a round trip. Later frames on " +
			"the same link wait for it, as in a TCP stream.",
		value: func(r *measure.Result) string { return report.FormatNumber(r.LossPercent) },
	})
}

func skewPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Workload.ConflictPercent = o.firstConflictPercent()
		points = append(points, p)
		for i := range p.ReplicaCount {
			p.ActiveRegions = []int{i}
			points = append(points, p)
		}
	})
	return points, err
}

func skewReport(o *Options, results []measure.Result) report.Report {
	return sweepReport(o, results, parameterSweep{
		title: "Clients in some regions", parameter: "clients at",
		intro: "All clients are in one region, or each region has the same number. The leader is placed where it is best " +
			"for them.",
		value: func(r *measure.Result) string { return r.ClientRegions },
	})
}

// parameterSweep describes a report on one parameter.
type parameterSweep struct {
	title, intro string
	parameter    string // name of the parameter
	value        func(*measure.Result) string
}

// sweepReport returns a table of latencies for each number of replicas, and a chart for each value of the parameter.
func sweepReport(o *Options, results []measure.Result, p parameterSweep) report.Report {
	title, name, value := p.title, p.parameter, p.value
	groups := groupRepetitions(results)
	page := report.Report{Title: title, Intro: []string{p.intro}}
	for _, n := range o.ReplicaCounts {
		selected := filter(groups, withReplicas(n))
		if len(selected) == 0 {
			continue
		}
		heading := fmt.Sprintf("%d replicas at %s", n, selected[0][0].Sites)
		rowLabels := func(r *measure.Result) []string { return []string{r.Protocol, value(r), leaderText(r)} }
		page.Sections = append(page.Sections, report.Section{
			Title: title + ", " + heading,
			Note:  "Milliseconds. " + parametersText(o, fmt.Sprintf("%s, conflicts %g %%", heading, o.firstConflictPercent())),
			Table: metricTable(selected, []string{"protocol", name, "leader"}, rowLabels, []metricColumn{
				{"chosen p50", commitP50, "%.1f"}, {"p99", commitP99, "%.1f"}, {"answered p50", execP50, "%.1f"},
				{"p99", execP99, "%.1f"},
				{"p99.9", execP999, "%.1f"}, {"fast %", fastPathPercent, "%.1f"}, {"answers/s", throughput, "%.0f"},
			}),
		})
		var values []string
		for _, g := range selected {
			if v := value(&g[0]); !slices.Contains(values, v) {
				values = append(values, v)
			}
		}
		for _, v := range values {
			same := filter(selected, func(r *measure.Result) bool { return value(r) == v })
			s := tailSection(fmt.Sprintf("%s: %s %s, %s", title, name, v, heading), "", same)
			s.Collapsed = true
			page.Sections = append(page.Sections, s)
		}
	}
	return page
}

func leaderText(r *measure.Result) string {
	if r.Leader == "" {
		return "–"
	}
	return r.Leader
}

// shortRunClientsMin is the number of clients above which we use a shorter measured time.
const shortRunClientsMin = 100

func scalePoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		p.Workload.ConflictPercent = o.firstConflictPercent()
		points = append(points, p)
	})
	if err != nil {
		return nil, err
	}
	growing := *o
	growing.ReplicaCounts = []int{5}
	for _, clients := range o.ClientCounts {
		growing.Load = workload.Load{ClientCount: clients}.String()
		err := growing.forEachBasePoint(func(p measure.Point) {
			p.Workload.ConflictPercent = o.firstConflictPercent()
			if clients > shortRunClientsMin { // this many clients send enough requests in a second
				p.Warmup, p.Duration = min(p.Warmup, 2*time.Second), min(p.Duration, time.Second)
			}
			p.Experiment = "scale: clients"
			points = append(points, p)
		})
		if err != nil {
			return nil, err
		}
	}
	return points, err
}

func scaleReport(o *Options, results []measure.Result) report.Report {
	groups := groupRepetitions(results)
	columns := []metricColumn{
		{"answers/s", throughput, "%.0f"}, {"answered p50", execP50, "%.1f"}, {"p99", execP99, "%.1f"},
		{"msgs/cmd", messagesPerCommand, "%.2f"},
		{"busiest", busiestMessages, "%.2f"}, {"bytes/cmd", bytesPerCommand, "%.0f"}, {"syncs/cmd", syncsPerCommand, "%.3f"},
		{"fast %", fastPathPercent, "%.1f"},
	}
	size := filter(groups, inPhase("scale"))
	growing := filter(groups, inPhase("scale: clients"))
	byReplicas := func(r *measure.Result) float64 { return float64(r.ReplicaCount) }
	byClients := func(r *measure.Result) float64 {
		load, _ := workload.ParseLoad(r.Load)
		return float64(load.ClientCount)
	}
	page := report.Report{Title: "Cost of a command under load", Intro: []string{
		"The busiest replica is the one that sends and receives the most messages. Throughput stops growing when they use " +
			"all of its processor's time. All requests of one turn share an instance or a slot, so a command " +
			"becomes cheaper with load.",
	}}
	chart := metricChart(size, "Messages of the busiest replica for each command", "replicas", byReplicas, busiestMessages)
	chart.YLabel, chart.LogY = "messages", false
	page.Sections = append(page.Sections, report.Section{
		Title: chart.Title, Chart: chart, Note: parametersText(o, "All sites at the same distance"),
		Table: metricTable(size, []string{"protocol", "replicas"}, func(r *measure.Result) []string {
			return []string{r.Protocol, fmt.Sprint(r.ReplicaCount)}
		}, columns),
	})
	if len(growing) > 0 {
		chart := metricChart(growing, "Responses per second by clients in each of 5 regions", "clients in each region",
			byClients, throughput)
		chart.YLabel = "responses per second"
		page.Sections = append(page.Sections, report.Section{
			Title: chart.Title, Chart: chart, Note: parametersText(o,
				"Five replicas, all sites at the same distance, closed loops"),
			Table: metricTable(growing, []string{"protocol", "clients"}, func(r *measure.Result) []string {
				return []string{r.Protocol, report.FormatNumber(byClients(r))}
			}, columns),
		})
	}
	return page
}
