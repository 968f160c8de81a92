package experiments

import (
	"fmt"
	"math"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

func conflictPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		for _, c := range o.ConflictPercents {
			p.Workload.ConflictPercent, p.Workload.ZipfExponent = c, 0
			points = append(points, p)
		}
		for _, theta := range o.ZipfExponents {
			p.Workload.ConflictPercent, p.Workload.ZipfExponent = 0, theta
			points = append(points, p)
		}
	})
	return points, err
}

func conflictReport(o *Options, results []measure.Result) report.Report {
	groups := groupRepetitions(results)
	page := report.Report{
		Title: "Latency by conflict rate",
		Intro: []string{
			"The conflict rate is the share of requests that write one key shared by all regions. All other requests use " +
				"keys of their own region. A request is chosen when the client's replica knows its outcome, and answered " +
				"when that replica has executed it. EPaxos must first execute everything that the request depends on.",
		},
	}
	for _, n := range o.ReplicaCounts {
		selected := filter(groups, withReplicas(n))
		if len(selected) == 0 {
			continue
		}
		heading := fmt.Sprintf("%d replicas at %s", n, selected[0][0].Sites)
		if len(o.ConflictPercents) > 0 {
			fixed := filter(selected, func(r *measure.Result) bool { return r.Zipf == 0 })
			page.Sections = append(page.Sections, sweepSections(o, fixed, heading, "conflict %",
				func(r *measure.Result) float64 { return r.ConflictPercent })...)
		}
		if len(o.ZipfExponents) > 0 {
			skewed := filter(selected, func(r *measure.Result) bool { return r.Zipf > 0 })
			page.Sections = append(page.Sections, sweepSections(o, skewed, heading, "zipf exponent",
				func(r *measure.Result) float64 { return r.Zipf })...)
		}
	}
	return page
}

// sweepSections shows how latency depends on one parameter.
func sweepSections(o *Options, groups []repetitions, heading, parameter string, value metric) []report.Section {
	note := parametersText(o, heading)
	lines := func(title string, m metric) report.Section {
		title += ", " + heading
		return report.Section{
			Title: title, Note: note, Collapsed: true, Chart: metricChart(groups, title, parameter, value, m),
			Table: pivotTable(groups, parameter, value, m),
		}
	}
	name := func(r *measure.Result) []string { return []string{r.Protocol, report.FormatNumber(value(r))} }
	sections := []report.Section{
		{Title: "All numbers, " + heading, Note: "Milliseconds. " + note, Table: metricTable(groups, []string{"protocol",
			parameter}, name, []metricColumn{
			{"chosen p50", commitP50, "%.1f"}, {"p99", commitP99, "%.1f"}, {"answered mean", execMean, "%.1f"},
			{"p50", execP50, "%.1f"},
			{"p90", execP90, "%.1f"}, {"p99", execP99, "%.1f"}, {"p99.9", execP999, "%.1f"}, {"fast %", fastPathPercent, "%.1f"},
			{"answers/s", throughput, "%.0f"}, {"msgs/cmd", messagesPerCommand, "%.1f"}, {"bytes/cmd", bytesPerCommand, "%.0f"},
		})},
		lines("Median until chosen", commitP50), lines("99th percentile until chosen", commitP99),
		lines("Median response time", execP50), lines("99th percentile of the response time", execP99),
	}
	epaxosGroups := filter(groups, func(r *measure.Result) bool { return r.Family == "epaxos" })
	if len(epaxosGroups) > 0 {
		sections = append(sections, report.Section{
			Title: "EPaxos* with conflicts, " + heading,
			Note: "Dependencies count interfering commands that were not executed at the leader when the command was " +
				"chosen; waits is the share of commands with any; components are those that execute as one. " + note,
			Chart: metricChart(epaxosGroups, "Fast path, "+heading, parameter, value, fastPathPercent),
			Table: metricTable(epaxosGroups, []string{"protocol", parameter}, name, []metricColumn{
				{"fast %", fastPathPercent, "%.1f"}, {"waits %", waitingPercent, "%.1f"}, {"dependencies", depsMean, "%.2f"},
				{"component mean", componentSizeMean, "%.2f"}, {"component max", componentSizeMax, "%.0f"},
				{"answered p99.9", execP999, "%.1f"}, {"max", execMax, "%.1f"},
			}),
		})
		sections[len(sections)-1].Chart.YLabel = "percent on the fast path"
	}
	top := math.Inf(-1)
	for _, g := range groups {
		top = max(top, value(&g[0]))
	}
	highest := filter(groups, func(r *measure.Result) bool { return value(r) == top })
	return append(sections, tailSection(fmt.Sprintf("Response times at %s %s, %s", parameter, report.FormatNumber(top),
		heading), note, highest))
}

// metricChart draws a metric by a parameter, with one line for each protocol.
func metricChart(groups []repetitions, title, parameter string, value, m metric) *report.Chart {
	c := &report.Chart{Title: title, XLabel: parameter, YLabel: "milliseconds", LogY: true}
	for _, protocol := range protocolsOf(groups) {
		s := report.Series{Name: protocol}
		for _, g := range filter(groups, withProtocol(protocol)) {
			y, _ := g.mean(m)
			s.X, s.Y = append(s.X, value(&g[0])), append(s.Y, y)
		}
		c.Series = append(c.Series, s)
	}
	c.ClipOutliers()
	c.LogY = maxMinRatio(c) > 4
	return c
}

// maxMinRatio returns the ratio of the largest and the smallest value.
func maxMinRatio(c *report.Chart) float64 {
	low, high := math.Inf(1), 0.0
	for _, s := range c.Series {
		for _, y := range s.Y {
			if y > 0 && y <= c.MaxY {
				low, high = min(low, y), max(high, y)
			}
		}
	}
	return high / low
}

// pivotTable returns the table for a metricChart, with a row for each protocol and a column for each value.
func pivotTable(groups []repetitions, parameter string, value, m metric) report.Table {
	t := report.Table{Header: []string{"protocol, by " + parameter}}
	for _, protocol := range protocolsOf(groups) {
		row := []string{protocol}
		for _, g := range filter(groups, withProtocol(protocol)) {
			if len(t.Rows) == 0 {
				t.Header = append(t.Header, report.FormatNumber(value(&g[0])))
			}
			row = append(row, g.format(m, "%.1f"))
		}
		t.Rows = append(t.Rows, row)
	}
	return t
}
