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

// firstConflict returns the conflict rate for experiments that use only one.
func (o *Options) firstConflict() float64 {
	if len(o.Conflicts) == 0 {
		return 0
	}
	return o.Conflicts[0]
}

func failoverPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.each(func(p measure.Point) {
		p.Fault.Crash = -1
		for _, c := range o.Conflicts {
			p.Workload.Conflict = c
			points = append(points, p)
		}
	})
	return points, err
}

func showFailover(o *Options, results []measure.Result) report.Report {
	groups := grouped(results)
	page := report.Report{
		Title: "Failure of a site",
		Intro: []string{
			"One replica stops for good, together with its clients. This is the leader or coordinator or, if there " +
				"is none, the replica that would be the best leader. The others suspect it after " +
				virtual.SuspectAfter.String() + " without messages. Time lines show what the clients of the other sites " +
				"observe.",
		},
	}
	for _, n := range o.Replicas {
		for _, c := range o.Conflicts {
			mine := where(groups, withReplicas(n), withConflict(c))
			if len(mine) == 0 {
				continue
			}
			head := fmt.Sprintf("%d replicas at %s, conflicts %g %%", n, mine[0][0].Sites, c)
			note := parametersText(o, head)
			page.Sections = append(page.Sections, report.Section{
				Title: "Longest time without a response, " + head, Note: "Milliseconds, by region. " + note, Table: gaps(mine),
			}, timeLineSection("Responses per second in the other regions, "+head, note, mine, false),
				timeLineSection("Slowest response in each quarter of a second in the other regions, "+head, note, mine, true))
		}
	}
	return page
}

func gaps(groups []group) report.Table {
	sites := strings.Fields(groups[0][0].Sites)
	t := report.Table{Header: append([]string{"protocol", "stops", "worst"}, sites...)}
	t.Header = append(t.Header, "unanswered", "answered p50", "p99", "max")
	for _, g := range groups {
		r := &g[0]
		row := []string{r.Protocol, r.Fault, g.text(worstGap, "%.0f")}
		for _, site := range sites {
			if r.Fault == "site "+site+" stops" {
				row = append(row, "–")
				continue
			}
			row = append(row, g.text(ofRegion(site, func(x *measure.Region) float64 { return x.GapMS }), "%.0f"))
		}
		row = append(row, g.text(unanswered, "%.0f"), g.text(execP50, "%.1f"), g.text(execP99, "%.1f"),
			g.text(execMax, "%.0f"))
		t.Rows = append(t.Rows, row)
	}
	return t
}

// timeLineSection combines all regions whose site has not failed. Only the first repetition is shown.
func timeLineSection(title, note string, groups []group, slowest bool) report.Section {
	chart := &report.Chart{Title: title, X: "seconds", Y: "responses per second"}
	if slowest {
		chart.Y = "milliseconds"
		chart.LogY = true
	}
	for _, g := range groups {
		r := &g[0]
		s := report.Series{Name: r.Protocol}
		for i := 0; len(r.TimeLine) > 0 && i < len(r.TimeLine[0].Counts); i++ {
			count, most := 0, math.NaN()
			for _, line := range r.TimeLine {
				if r.Fault == "site "+line.Site+" stops" {
					continue
				}
				count += line.Counts[i]
				if line.Max[i] >= 0 && (math.IsNaN(most) || line.Max[i] > most) {
					most = line.Max[i]
				}
			}
			s.X = append(s.X, measure.Round(float64(i)*measure.TimeLineStep))
			if slowest {
				s.Y = append(s.Y, most)
			} else {
				s.Y = append(s.Y, float64(count)/measure.TimeLineStep)
			}
		}
		chart.Series = append(chart.Series, s)
		chart.Marks = []report.Mark{{X: r.CrashS, Text: "a site stops"}}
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

func slowPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.each(func(p measure.Point) {
		p.Workload.Conflict = o.firstConflict()
		points = append(points, p)
		p.Fault.Slow, p.Fault.SlowBy = p.Succession()[0]+1, o.SlowBy
		points = append(points, p)
		p.Fault.Slow = p.Succession()[p.Replicas-1] + 1
		points = append(points, p)
	})
	return points, err
}

func showSlow(o *Options, results []measure.Result) report.Report {
	page := plainReport(o, results, plain{
		title: "One slow replica", name: "slow",
		intro: "Each turn of one replica takes longer. This is either the best leader or the worst one.",
		value: func(r *measure.Result) string {
			if r.Fault == "" {
				return "none"
			}
			return r.Fault
		},
	})
	for _, n := range o.Replicas {
		mine := where(grouped(results), withReplicas(n))
		if len(mine) == 0 {
			continue
		}
		var columns []columnOf
		for _, site := range strings.Fields(mine[0][0].Sites) {
			columns = append(columns, columnOf{site, ofRegion(site, func(x *measure.Region) float64 { return x.Execution.P99 }), "%.0f"})
		}
		naming := func(r *measure.Result) []string { return []string{r.Protocol, cmp.Or(r.Fault, "none")} }
		page.Sections = append(page.Sections, report.Section{
			Title: fmt.Sprintf("99th percentile by region, %d replicas", n), Note: "Milliseconds.",
			Table: tableOf(mine, []string{"protocol", "slow"}, naming, columns),
		})
	}
	return page
}

func lossPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.each(func(p measure.Point) {
		p.Workload.Conflict = o.firstConflict()
		for _, loss := range []float64{0, 0.1, 1, 5} {
			p.Emulation.Loss = loss
			points = append(points, p)
		}
	})
	return points, err
}

func showLoss(o *Options, results []measure.Result) report.Report {
	return plainReport(o, results, plain{
		title: "Lost packets", name: "loss %",
		intro: "A frame is lost with this probability and sent again after 9/8 of a round trip. Later frames on " +
			"the same link wait for it, as in a TCP stream.",
		value: func(r *measure.Result) string { return report.FormatNumber(r.Loss) },
	})
}

func skewPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.each(func(p measure.Point) {
		p.Workload.Conflict = o.firstConflict()
		points = append(points, p)
		for i := range p.Replicas {
			p.Active = []int{i}
			points = append(points, p)
		}
	})
	return points, err
}

func showSkew(o *Options, results []measure.Result) report.Report {
	return plainReport(o, results, plain{
		title: "Clients in some regions", name: "clients at",
		intro: "All clients are in one region, or each region has the same number. The leader is placed where it is best " +
			"for them.",
		value: func(r *measure.Result) string { return r.Clients },
	})
}

// plain describes a report on one parameter.
type plain struct {
	title, intro string
	name         string // of the parameter
	value        func(*measure.Result) string
}

// plainReport has one table for each number of replicas.
func plainReport(o *Options, results []measure.Result, p plain) report.Report {
	title, name, value := p.title, p.name, p.value
	groups := grouped(results)
	page := report.Report{Title: title, Intro: []string{p.intro}}
	for _, n := range o.Replicas {
		mine := where(groups, withReplicas(n))
		if len(mine) == 0 {
			continue
		}
		head := fmt.Sprintf("%d replicas at %s", n, mine[0][0].Sites)
		naming := func(r *measure.Result) []string { return []string{r.Protocol, value(r), leaderText(r)} }
		page.Sections = append(page.Sections, report.Section{
			Title: title + ", " + head,
			Note:  "Milliseconds. " + parametersText(o, fmt.Sprintf("%s, conflicts %g %%", head, o.firstConflict())),
			Table: tableOf(mine, []string{"protocol", name, "leader"}, naming, []columnOf{
				{"chosen p50", commitP50, "%.1f"}, {"p99", commitP99, "%.1f"}, {"answered p50", execP50, "%.1f"}, {"p99",
					execP99, "%.1f"},
				{"p99.9", execP999, "%.1f"}, {"fast %", fastShare, "%.1f"}, {"answers/s", throughput, "%.0f"},
			}),
		})
		var values []string
		for _, g := range mine {
			if v := value(&g[0]); !slices.Contains(values, v) {
				values = append(values, v)
			}
		}
		for _, v := range values {
			same := where(mine, func(r *measure.Result) bool { return value(r) == v })
			s := tailSection(fmt.Sprintf("%s: %s %s, %s", title, name, v, head), "", same)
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

// manyClients is the number of clients from which we use a shorter measured time.
const manyClients = 100

func scalePoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.each(func(p measure.Point) {
		p.Workload.Conflict = o.firstConflict()
		points = append(points, p)
	})
	if err != nil {
		return nil, err
	}
	growing := *o
	growing.Replicas = []int{5}
	for _, clients := range o.Clients {
		growing.Load = workload.Load{Clients: clients}.String()
		err := growing.each(func(p measure.Point) {
			p.Workload.Conflict = o.firstConflict()
			if clients > manyClients { // they send enough requests in a second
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

func showScale(o *Options, results []measure.Result) report.Report {
	groups := grouped(results)
	columns := []columnOf{
		{"answers/s", throughput, "%.0f"}, {"answered p50", execP50, "%.1f"}, {"p99", execP99, "%.1f"}, {"msgs/cmd",
			messages, "%.2f"},
		{"busiest", busiest, "%.2f"}, {"bytes/cmd", bytesSent, "%.0f"}, {"syncs/cmd", syncs, "%.3f"}, {"fast %",
			fastShare, "%.1f"},
	}
	size := where(groups, inPhase("scale"))
	growing := where(groups, inPhase("scale: clients"))
	byReplicas := func(r *measure.Result) float64 { return float64(r.Replicas) }
	byClients := func(r *measure.Result) float64 {
		load, _ := workload.ParseLoad(r.Load)
		return float64(load.Clients)
	}
	page := report.Report{Title: "Cost of a command under load", Intro: []string{
		"The busiest replica is the one that sends and receives the most messages. Throughput stops growing when they use " +
			"all of its processor's time. All requests of one turn share an instance or a slot, so a command " +
			"becomes cheaper with load.",
	}}
	chart := chartOf(size, "Messages of the busiest replica for each command", "replicas", byReplicas, busiest)
	chart.Y, chart.LogY = "messages", false
	page.Sections = append(page.Sections, report.Section{
		Title: chart.Title, Chart: chart, Note: parametersText(o, "All sites at the same distance"),
		Table: tableOf(size, []string{"protocol", "replicas"}, func(r *measure.Result) []string {
			return []string{r.Protocol, fmt.Sprint(r.Replicas)}
		}, columns),
	})
	if len(growing) > 0 {
		chart := chartOf(growing, "Responses per second by clients in each of 5 regions", "clients in each region",
			byClients, throughput)
		chart.Y = "responses per second"
		page.Sections = append(page.Sections, report.Section{
			Title: chart.Title, Chart: chart, Note: parametersText(o,
				"Five replicas, all sites at the same distance, closed loops"),
			Table: tableOf(growing, []string{"protocol", "clients"}, func(r *measure.Result) []string {
				return []string{r.Protocol, report.FormatNumber(byClients(r))}
			}, columns),
		})
	}
	return page
}
