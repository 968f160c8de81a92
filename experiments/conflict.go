package experiments

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
)

var conflictExperiment = experiment{
	name: "conflict-rate", summary: "Latency by the share of requests that interfere, or by skew (--zipf)",
	title: "What conflicts do to EPaxos",
	method: fmt.Sprintf("The conflict rate is the share of requests that use one key, which all regions share. The "+
		"others use keys of their own region. With a Zipf exponent, all keys are shared. Multi-Paxos has a leader, and "+
		"the same round trips as Raft. In EPaxos, each replica leads the writes of its own clients, and only writes of the "+
		"same key are ordered. Plain EPaxos is the published protocol: our replica with homes switched off. A protocol "+
		"loses if it is more than %d %% slower.", marginPercent),
	defaults: Options{ConflictPercents: []float64{0, 2, 5, 10, 25, 50, 100}},
	points:   conflictPoints, report: conflictReport,
}

func conflictPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	err := o.forEachBasePoint(func(p measure.Point) {
		for _, c := range slices.Compact(slices.Sorted(slices.Values(o.ConflictPercents))) {
			p.Workload.ConflictPercent, p.Workload.ZipfExponent = c, 0
			points = append(points, p)
		}
		for _, exponent := range slices.Compact(slices.Sorted(slices.Values(o.ZipfExponents))) {
			p.Workload.ConflictPercent = 0
			p.Workload.ZipfExponent = exponent
			p.Workload.ShareAllKeys = true
			points = append(points, p)
		}
	})
	return points, err
}

// sweep contains the runs of all protocols for the same ascending values of one parameter.
type sweep struct {
	comparison
	parameter string // its name
	axis      string
	fileName  string
	format    string // turns a value into a phrase
	value     metric
}

func conflictReport(c comparison) report.Report {
	var page report.Report
	isSkewed := func(r *measure.Result) bool { return r.Point().Workload.ShareAllKeys }
	for _, part := range c.split(func(r *measure.Result) string { return fmt.Sprint(isSkewed(r)) }) {
		s := sweep{
			part, "conflict rate", "conflict rate: % of requests on one shared key", "conflict-rate", "%g %% conflicts",
			func(r *measure.Result) float64 { return r.ConflictPercent },
		}
		if isSkewed(part.first()) {
			s = sweep{
				part, "Zipf exponent", fmt.Sprintf("Zipf exponent of %d shared keys", c.options.KeyCount), "zipf", "Zipf %g",
				func(r *measure.Result) float64 { return r.Zipf },
			}
		}
		appendReport(&page, report.Report{Findings: s.findings(), Figures: s.figures(), Tables: s.tables()})
	}
	return page
}

func (s *sweep) phrase(r *measure.Result) string { return fmt.Sprintf(s.format, s.value(r)) }

func (s *sweep) number(r *measure.Result) string { return report.FormatNumber(s.value(r)) }

func (s *sweep) numbers() []string {
	return mapSlice(s.split(s.number), func(c comparison) string { return s.number(c.first()) })
}

// variants returns the runs of each variant of EPaxos, the plain ones first.
func (s *sweep) variants() []comparison {
	var plain, others []comparison
	for _, runs := range s.split(protocolTitle) {
		if p := runs.protocol(); p.NoHomes {
			plain = append(plain, runs)
		} else if p.Family == "epaxos" {
			others = append(others, runs)
		}
	}
	return append(plain, others...)
}

func (s *sweep) findings() []report.Finding {
	var findings []report.Finding
	var mentioned []string
	for _, runs := range s.variants() {
		if leader, found := s.leaderFor(runs.protocol()); found {
			findings = append(findings, s.verdict(runs, leader))
			mentioned = append(mentioned, runs.first().Title, leader.first().Title)
		}
	}
	ends := slices.Compact([]int{0, len(s.numbers()) - 1})
	others := report.Finding{Claim: "Medians:"}
	if len(findings) > 0 {
		others.Claim = "Medians of the other protocols:"
	}
	for _, runs := range s.split(protocolTitle) {
		if r := runs.first(); !slices.Contains(mentioned, r.Title) {
			medians := mapSlice(ends, func(i int) string {
				return runs.groups[i].estimate(medianOfAll) + " at " + s.phrase(&runs.groups[i][0])
			})
			others.Items = append(others.Items, fmt.Sprintf("%s (%s): %s.", r.Title, toleranceText(r), enumerate(medians)))
		}
	}
	if len(others.Items) > 0 {
		findings = append(findings, others)
	}
	return findings
}

// outcomes returns, for each outcome against a leader, the indexes of the values that have it.
func outcomes(runs, leader comparison, of statistic) map[outcome][]int {
	at := map[outcome][]int{}
	for i, g := range runs.groups {
		result := compare(g, leader.groups[i], of)
		at[result] = append(at[result], i)
	}
	return at
}

// losesFrom reports whether a protocol loses from some value on, and keeps up at all values before it.
func losesFrom(at map[outcome][]int) bool {
	return len(at[loses]) > 0 && len(at[undecided]) == 0 && at[loses][0] == len(at[keepsUp]) && at[loses][0] > 0
}

// lossText says at which of the values that were run a protocol loses to a leader, and where we cannot tell.
func (s *sweep) lossText(runs, leader comparison, of statistic) string {
	at := outcomes(runs, leader, of)
	last := len(runs.groups) - 1
	name := leader.first().Title
	phrase := func(i int) string { return s.phrase(&runs.groups[i][0]) }
	where := func(o outcome) string { return enumerate(mapSlice(at[o], phrase)) }
	text := fmt.Sprintf("loses to %s at %s", name, where(loses))
	switch lost := at[loses]; {
	case len(at[undecided]) > last:
		return fmt.Sprintf("cannot be compared with %s: there are %s", name, tooFewSamples)
	case len(at[keepsUp]) > last && last > 0:
		text = fmt.Sprintf("is never more than %d %% slower than %s, up to %s", marginPercent, name, phrase(last))
	case len(lost) == 0:
		text = fmt.Sprintf("is at most %d %% slower than %s at %s", marginPercent, name, where(keepsUp))
	case losesFrom(at):
		if len(lost) > 1 {
			text = fmt.Sprintf("loses to %s at %s and above", name, phrase(lost[0]))
		}
		text += ", but not yet at " + phrase(lost[0]-1)
	case len(lost) > last && last > 0:
		text = fmt.Sprintf("loses to %s at every %s that was run", name, s.parameter)
	}
	if len(at[undecided]) > 0 {
		text += fmt.Sprintf("; at %s, there are %s to tell", where(undecided), tooFewSamples)
	}
	return text
}

// verdict says where a variant of EPaxos loses to a leader, and why.
func (s *sweep) verdict(runs, leader comparison) report.Finding {
	last := len(runs.groups) - 1
	f := report.Finding{
		Claim: fmt.Sprintf("By the median, %s %s. By the 99th percentile, it %s.", runs.first().Title,
			s.lossText(runs, leader, medianOfAll), s.lossText(runs, leader, p99OfAll)),
		Evidence: s.cause(runs.groups[last]),
	}
	if compare(runs.groups[last], leader.groups[last], p99OfAll) == loses &&
		runs.groups[last].mean(forwardedPercent) > 0 {
		f.Evidence += " Forwarded writes can still wait for commands that other replicas lead."
	}
	for _, i := range slices.Compact([]int{0, last}) {
		ours, theirs := runs.groups[i], leader.groups[i]
		f.Items = append(f.Items, fmt.Sprintf("At %s: median %s and p99 %s, against %s and %s for %s.", s.phrase(&ours[0]),
			ours.estimate(medianOfAll), ours.estimate(p99OfAll), theirs.estimate(medianOfAll),
			theirs.estimate(p99OfAll), theirs[0].Title))
	}
	return f
}

// cause explains the latency of a run of EPaxos by the paths of its writes.
func (s *sweep) cause(g repetitions) string {
	switch at := s.phrase(&g[0]); {
	case g.mean(forwardedPercent) > 0:
		return fmt.Sprintf("When writes of a key conflict, the replicas forward them to one replica, the home, "+
			"which acts as a leader for such keys alone. At %s, %s of the writes are forwarded, and %s take the slow path.",
			at, percent(g.mean(forwardedPercent)), percent(g.mean(slowPercent)))
	case g.mean(slowPercent) > 0:
		return fmt.Sprintf("If replicas see concurrent writes of a key in different orders, a write needs a second round "+
			"trip, the slow path. It must also wait for the writes that it depends on. At %s, %s of the writes take the slow "+
			"path, and %s wait.", at, percent(g.mean(slowPercent)), percent(g.mean(waitingPercent)))
	}
	return ""
}

// offScaleFactor is how much slower than all others a protocol must be to be left out of plots, in which the others
// would look flat.
const offScaleFactor = 5

// drawable returns the runs that plots show, and the legend, which also names a protocol that is left out.
func (s *sweep) drawable() (comparison, []report.LegendEntry) {
	keys, protocols := s.keys(), s.split(protocolTitle)
	highest := mapSlice(protocols, func(runs comparison) float64 {
		return slices.Max(mapSlice(runs.groups, func(g repetitions) float64 { return g.mean(execP99) }))
	})
	sorted := slices.Sorted(slices.Values(highest))
	if n := len(sorted); n < 3 || !(sorted[n-1] > offScaleFactor*sorted[n-2]) {
		return s.comparison, keys
	}
	worst := slices.Index(highest, sorted[len(sorted)-1])
	keys[worst].Note = fmt.Sprintf("tolerates %d; off the scale", protocols[worst].first().F)
	rest := slices.DeleteFunc(slices.Clone(s.groups), func(g repetitions) bool { return g[0].Title == keys[worst].Name })
	return comparison{s.options, rest}, keys
}

func (s *sweep) figures() []report.Figure {
	figures := []report.Figure{s.latencyFigure()}
	if f := s.pathFigure(); len(f.Panels) > 0 {
		figures = append(figures, f)
	}
	return append(figures, s.regionFigure())
}

func (s *sweep) mixSubtitle(more string) string {
	return s.subtitle(strings.TrimSpace(s.options.mixText() + ". " + more))
}

func (s *sweep) latencyFigure() report.Figure {
	shown, keys := s.drawable()
	panel := func(title string, of statistic) report.Panel {
		lines := &report.Lines{Title: title, XLabel: s.axis, YLabel: "response time in ms", XNames: s.numbers()}
		for _, runs := range shown.split(protocolTitle) {
			series := report.Series{Style: styleOf(keys, runs.first())}
			for i, g := range runs.groups {
				series.X, series.Y = append(series.X, float64(i)), append(series.Y, g.mean(of.value))
			}
			lines.Series = append(lines.Series, series)
			leader, found := s.leaderFor(runs.protocol())
			if !found || !runs.protocol().NoHomes || len(lines.Marks) > 0 {
				continue
			}
			if at := outcomes(runs, leader, of); losesFrom(at) {
				lines.Marks = []report.Mark{{X: float64(at[loses][0]) - 0.5, Text: "plain EPaxos loses →"}}
			}
		}
		return lines
	}
	return report.Figure{
		Name: s.fileName + "-latency", Title: "Response time by " + s.parameter, Subtitle: s.mixSubtitle(s.leaderNote()),
		Legend:  keys,
		Caption: "Lower is better. The steps of the horizontal axis are the values that were run, and are not to scale.",
		Panels:  []report.Panel{panel("Median", medianOfAll), panel("99th percentile", p99OfAll)},
	}
}

// pathPanelsMax is the number of panels that fit side by side.
const pathPanelsMax = 3

func (s *sweep) pathFigure() report.Figure {
	f := report.Figure{
		Name: s.fileName + "-paths", Title: "Which path the writes take, in percent", Subtitle: s.mixSubtitle(""),
		Caption: "The fast path is one round trip from the client's replica to its nearest quorum. A forwarded write needs " +
			"a round trip to the home, and with more than three replicas also one from there to a quorum.",
		Legend: []report.LegendEntry{
			{Name: "fast", Note: "one round trip", Style: 0}, {Name: "slow", Note: "two round trips", Style: 1},
			{Name: "forwarded", Note: "to the home", Style: 7},
		},
	}
	for _, runs := range s.variants() {
		if len(f.Panels) == pathPanelsMax || math.IsNaN(runs.groups[0].mean(fastPercent)) {
			continue
		}
		f.Panels = append(f.Panels, &report.Shares{
			Title: runs.first().Title, XLabel: s.axis, Styles: []report.Style{0, 1, 7}, XNames: s.numbers(),
			Percents: mapSlice(runs.groups, func(g repetitions) []float64 {
				return []float64{g.mean(fastPercent), g.mean(slowPercent), g.mean(forwardedPercent)}
			}),
		})
	}
	return f
}

// regionFigure shows the distributions of each region at the lowest, the middle and the highest value.
func (s *sweep) regionFigure() report.Figure {
	shown, keys := s.drawable()
	f := report.Figure{
		Name: s.fileName + "-regions", Title: "Response times in each region", Legend: keys,
		Subtitle: s.mixSubtitle(s.leaderNote() + " " + barsCaption), Caption: "Each panel has its own scale.",
	}
	values := shown.split(s.number)
	for _, i := range slices.Compact([]int{0, len(values) / 2, len(values) - 1}) {
		bars := &report.Bars{Title: s.phrase(values[i].first()), XLabel: barsAxis}
		for _, site := range s.sites() {
			bars.Groups = append(bars.Groups, report.BarGroup{
				Name: s.siteName(site), Bars: values[i].latencyBars(keys, latencyAt(site)),
			})
		}
		f.Panels = append(f.Panels, bars)
	}
	return f
}

func (s *sweep) tables() []report.Table {
	return []report.Table{
		s.pivotTable("Median in ms", execP50), s.pivotTable("99th percentile in ms", execP99),
		pageOnly(s.table("All response times in ms, and paths", s.parameter, s.number,
			slices.Concat(latencyColumns, pathColumns))),
		pageOnly(s.regionTable("Median of each region in ms", s.parameter, s.number, regionP50)),
		s.dependencyTable(s.parameter, s.number),
		pageOnly(s.table("Cost of a request", s.parameter, s.number, costColumns)),
	}
}

// pivotTable has a row for each protocol, and a column for each value.
func (s *sweep) pivotTable(title string, m metric) report.Table {
	t := report.Table{
		Title: title + ", by " + s.parameter, Header: append([]string{"protocol", "failures tolerated"}, s.numbers()...),
	}
	for _, runs := range s.split(protocolTitle) {
		cells := mapSlice(runs.groups, func(g repetitions) string { return g.format(m, "%.0f") })
		t.Rows = append(t.Rows, append([]string{runs.first().Title, fmt.Sprint(runs.first().F)}, cells...))
	}
	return t
}
