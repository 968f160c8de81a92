package experiments

import (
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/workload"
)

// These experiments vary where the clients are, and how many.

var skewExperiment = experiment{
	name: "skew", summary: "Only some regions have clients",
	title: "Clients in some regions",
	method: "All clients are in one region, or each region has the same number. The leader is placed where it is best " +
		"for them.",
	defaults: Options{Protocols: usualProtocols, ConflictPercents: []float64{2}},
	points:   skewPoints, report: skewReport,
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

func skewReport(c comparison) report.Report {
	return c.casesReport("skew", "Response times by where the clients are, at "+conflictText(c.first()),
		func(r *measure.Result) string {
			if r.ClientRegions == r.Sites {
				return "Clients everywhere"
			}
			return "Only in " + c.siteName(r.Regions[0].Site)
		})
}

var scaleExperiment = experiment{
	name: "scale", summary: "Cost of a command with 3 to 13 replicas, and with more clients",
	title: "Cost of a request under load",
	method: "The busiest replica is the one that sends and receives the most messages. Throughput stops growing when " +
		"they use all of its processor's time. All requests of one turn share an instance or a slot, so a request " +
		"becomes cheaper with load.",
	defaults: Options{
		Protocols: usualProtocols, ReplicaCounts: []int{3, 5, 7, 9, 11, 13}, ConflictPercents: []float64{2},
		RTTProfile: "uniform:80", Load: "closed:10", Duration: 4 * time.Second, Warmup: 2 * time.Second,
		ClientCounts: []int{1, 10, 100, 1000},
		Emulation:    measure.Emulation{JitterPercent: 2, SyncTime: time.Millisecond, CPUPerMessage: 5 * time.Microsecond},
	},
	points: scalePoints, report: scaleReport, comparesSizes: true,
}

const (
	// shortRunClientsMin is the number of clients above which we use a shorter measured time.
	shortRunClientsMin = 100
	// scaleReplicaCount is the size of the cluster for a growing number of clients.
	scaleReplicaCount = 5
	// scaleClients names the runs with a growing number of clients.
	scaleClients = "scale: clients"
)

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
	growing.ReplicaCounts = []int{scaleReplicaCount}
	for _, clients := range o.ClientCounts {
		growing.Load = workload.Load{ClientCount: clients}.String()
		err := growing.forEachBasePoint(func(p measure.Point) {
			p.Workload.ConflictPercent = o.firstConflictPercent()
			if clients > shortRunClientsMin { // this many clients send enough requests in a second
				p.Warmup, p.Duration = min(p.Warmup, 2*time.Second), min(p.Duration, time.Second)
			}
			p.Experiment = scaleClients
			points = append(points, p)
		})
		if err != nil {
			return nil, err
		}
	}
	return points, nil
}

func scaleReport(c comparison) report.Report {
	keys := c.keys()
	for i := range keys {
		keys[i].Note = "" // the failures that a protocol tolerates depend on the size
	}
	figure := report.Figure{Name: "scale", Title: "More replicas, and more clients", Legend: keys}
	figure.Subtitle = fmt.Sprintf("%s: round trips of %s.", c.sourceText(), c.options.RTTProfile)
	var page report.Report
	for _, part := range c.split(func(r *measure.Result) string { return r.Experiment }) {
		lines := &report.Lines{Title: "Busiest replica", XLabel: "replicas", YLabel: "messages per request"}
		x, y := label(func(r *measure.Result) string { return fmt.Sprint(r.ReplicaCount) }), metric(busiestMessages)
		if part.first().Experiment == scaleClients {
			lines = &report.Lines{Title: "Five replicas", XLabel: "clients per region", YLabel: "responses per second"}
			x = func(r *measure.Result) string { return fmt.Sprint(r.Point().Workload.Load.ClientCount) }
			y = throughput
		}
		values := part.split(x)
		lines.XNames = mapSlice(values, func(v comparison) string { return x(v.first()) })
		for _, runs := range part.split(protocolTitle) {
			s := report.Series{Style: styleOf(keys, runs.first())}
			for _, g := range runs.groups {
				s.X, s.Y = append(s.X, float64(slices.Index(lines.XNames, x(&g[0])))), append(s.Y, g.mean(y))
			}
			lines.Series = append(lines.Series, s)
		}
		last := values[len(values)-1]
		page.Findings = append(page.Findings, report.Finding{
			Claim: fmt.Sprintf("%s, with %s %s: %s.", lines.Title, x(last.first()), lines.XLabel,
				enumerate(mapSlice(last.groups, func(g repetitions) string {
					return fmt.Sprintf("%s %s with %s", report.FormatNumber(g.mean(y)), lines.YLabel, g[0].Title)
				}))),
		})
		figure.Panels = append(figure.Panels, lines)
		page.Tables = append(page.Tables, part.table("Response times in ms and cost of a request, by "+lines.XLabel,
			lines.XLabel, x, slices.Concat(latencyColumns, costColumns)))
	}
	page.Figures = []report.Figure{figure}
	return page
}
