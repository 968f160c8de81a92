package experiments

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/workload"
)

var updatesExperiment = experiment{
	name: "read-modify-write", summary: "All regions update one key: compare-and-set loops, increments and adds",
	title: "Read-modify-write on one key",
	method: "All clients update the same key. In a loop, a client gets the key, sends a compare-and-set, and begins " +
		"again if another update came between them. An increment reads and writes the key in one command. An add does " +
		"not return the sum, so adds commute.",
	defaults: Options{Protocols: "epaxos,multipaxos", Load: "closed:1", Duration: time.Minute},
	points:   updatesPoints, report: updatesReport,
}

func updatesPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		for _, w := range []workload.Spec{
			{Name: "Compare-and-set loop", WritePercent: 100, Update: workload.CompareAndSet},
			{Name: "Increment", WritePercent: 100, Update: workload.Increment},
			{Name: "Add", AddPercent: 100},
		} {
			w.Load = p.Workload.Load
			w.ValueBytes = o.ValueBytes
			w.ConflictPercent = 100
			p.Workload = w
			points = append(points, p)
		}
	})
	return points, err
}

func updatesReport(c comparison) report.Report {
	rate := func(r *measure.Region) float64 { return r.Throughput }
	sites := c.sites()
	figure := report.Figure{
		Name: "read-modify-write", Title: "Successful updates of one key, by region", Subtitle: c.subtitle(""),
		Legend: c.keys(), Caption: "Higher is better. Each panel has its own scale.",
	}
	var findings []report.Finding
	for _, w := range c.split(workloadName) {
		bars := &report.Bars{Title: w.first().Workload, XLabel: "updates per second"}
		for _, site := range sites {
			bar := func(g repetitions) report.Bar {
				return report.Bar{Style: styleOf(figure.Legend, &g[0]), Value: g.mean(regionMetric(site, rate))}
			}
			bars.Groups = append(bars.Groups, report.BarGroup{Name: c.siteName(site), Bars: mapSlice(w.groups, bar)})
		}
		figure.Panels = append(figure.Panels, bars)
		sentences := mapSlice(w.groups, func(g repetitions) string {
			count := func(site string) float64 { return g.mean(regionMetric(site, rate)) * g[0].DurationS }
			last := slices.MinFunc(sites, func(a, b string) int { return cmp.Compare(count(a), count(b)) })
			return fmt.Sprintf("%s makes %.1f updates per second, and %s gets %.0f of all %.0f.", g[0].Title,
				g.mean(throughput), c.siteName(last), count(last), g.mean(throughput)*g[0].DurationS)
		})
		findings = append(findings, report.Finding{
			Claim: w.first().Workload + ": " + sentences[0], Evidence: strings.Join(sentences[1:], " "),
		})
	}
	return report.Report{Findings: findings, Figures: []report.Figure{figure}, Tables: []report.Table{
		c.regionTable("Updates per minute", "update", workloadName, func(r *measure.Region) float64 { return 60 * rate(r) }),
	}}
}
