package experiments

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/wan"
)

var planExperiment = experiment{
	name: "plan", summary: "Predict the latency of all replica placements, and measure the best",
	title: "Where to put replicas",
	method: "Predictions use only round trips, quorums and the conflict rate, and know no homes. Clients are in the " +
		"regions of the replicas. The best placements of each protocol and the worst one are run to verify them.",
	defaults: Options{
		Protocols: "epaxos-plain,multipaxos", ReplicaCounts: []int{3, 5}, ConflictPercents: []float64{2},
		RTTProfile: "aws7", Duration: 30 * time.Second,
	},
	points: planPoints, report: planReport,
}

// measuredPlacementCount is the number of the best predictions that a run verifies.
const measuredPlacementCount = 3

// prediction is the predicted latency of a protocol for one placement.
type prediction struct {
	point    measure.Point
	p50, p99 []float64 // response times by site
	meanP50  float64   // mean of the medians, which determines the order of placements
}

// predict computes latencies without a run. If there is a leader, a command takes the round trip to the leader and the
// leader's round trip to its quorum. For EPaxos*, see conflictModel.
func predict(p measure.Point) prediction {
	q := p.Protocol.Quorums(p.ReplicaCount)
	sync := measure.Millis(p.Emulation.SyncTime)
	jitterFactor := 1 + p.Emulation.JitterPercent/200 // half of the jitter, on average
	leader := p.LeaderOrder()[0]
	out := prediction{point: p}
	var conflicts *conflictModel
	if !p.Protocol.HasLeader() {
		conflicts = newConflictModel(&p)
	}
	for i := range p.ReplicaCount {
		if p.Protocol.HasLeader() {
			latency := jitterFactor*(p.Profile.RTT[i][leader]+p.Profile.NearestQuorumRTT(leader, q.Accept)) + 2*sync
			out.p50, out.p99 = append(out.p50, latency), append(out.p99, latency*(1+p.Emulation.JitterPercent/200))
		} else {
			p50, p99 := conflicts.quantiles(i)
			out.p50, out.p99 = append(out.p50, p50), append(out.p99, p99)
		}
		out.meanP50 += out.p50[i] / float64(p.ReplicaCount)
	}
	return out
}

// placements returns all choices of n sites of a profile.
func placements(full wan.Profile, n int) []wan.Profile {
	var all []wan.Profile
	chosen := make([]int, 0, n)
	var choose func(from int)
	choose = func(from int) {
		if len(chosen) == n {
			all = append(all, full.PickSites(chosen))
			return
		}
		for i := from; i < len(full.Sites); i++ {
			chosen = append(chosen, i)
			choose(i + 1)
			chosen = chosen[:len(chosen)-1]
		}
	}
	choose(0)
	return all
}

// placementSitesMax limits the sites of a profile, because the number of placements grows exponentially with them.
const placementSitesMax = 16

// predictions returns the predictions for n replicas, best first for each protocol.
func (o *Options) predictions(n int) ([][]prediction, error) {
	base, err := o.basePoint(n)
	if err != nil {
		return nil, err
	}
	if base.Workload.Load.Rate == 0 {
		return nil, fmt.Errorf("a plan needs a rate: --load open:RATE")
	}
	full, err := o.fullProfile(n)
	if err != nil {
		return nil, err
	}
	if len(full.Sites) > placementSitesMax {
		return nil, fmt.Errorf("profile %q has %d sites: select at most %d with --sites", full.Name, len(full.Sites),
			placementSitesMax)
	}
	protocols, err := measure.ParseProtocols(o.Protocols, n)
	if err != nil {
		return nil, err
	}
	var all [][]prediction
	for _, protocol := range protocols {
		if protocol.Early || !protocol.NoHomes && protocol.Family != "multipaxos" && protocol.Family != "flexiblepaxos" {
			return nil, fmt.Errorf("plan supports epaxos-plain, multipaxos and flexiblepaxos, not %s", protocol.Name)
		}
		var selected []prediction
		for _, profile := range placements(full, n) {
			p := base
			p.Protocol, p.Profile = protocol, profile
			p.Workload.ConflictPercent = o.firstConflictPercent()
			selected = append(selected, predict(p))
		}
		slices.SortStableFunc(selected, func(a, b prediction) int {
			switch {
			case a.meanP50 < b.meanP50:
				return -1
			case a.meanP50 > b.meanP50:
				return 1
			}
			return 0
		})
		all = append(all, selected)
	}
	return all, nil
}

func planPoints(o *Options) ([]measure.Point, error) {
	var points []measure.Point
	for _, n := range o.ReplicaCounts {
		all, err := o.predictions(n)
		if err != nil {
			return nil, err
		}
		for _, selected := range all {
			for _, p := range selected[:min(measuredPlacementCount, len(selected))] {
				points = append(points, p.point)
			}
			if worst := len(selected) - 1; worst >= measuredPlacementCount {
				points = append(points, selected[worst].point)
			}
		}
	}
	return points, nil
}

// listedPlacementCount is the number of the best predictions that a report lists, besides the worst one.
const listedPlacementCount = 8

func planReport(c comparison) report.Report {
	all, _ := c.options.predictions(c.first().ReplicaCount) // planPoints has reported any error
	table := report.Table{
		Title:  "Predicted response times in ms: the best placements of each protocol, and the worst",
		Header: []string{"protocol", "placement", "leader", "mean of medians", "worst median", "worst p99"},
	}
	var findings []report.Finding
	for _, ranked := range all {
		best, worst := ranked[0], ranked[len(ranked)-1]
		findings = append(findings, report.Finding{
			Claim: fmt.Sprintf("The best placement for %s is %s.", best.point.Protocol.Title,
				enumerate(mapSlice(best.point.Profile.Sites, c.siteName))),
			Evidence: fmt.Sprintf("The predicted median of a region is %s on average, and %s in the worst placement.",
				millis(best.meanP50), millis(worst.meanP50)),
		})
		for i, p := range ranked {
			if i >= listedPlacementCount && i < len(ranked)-1 {
				continue
			}
			leader := "–"
			if p.point.Protocol.HasLeader() {
				leader = p.point.Profile.Sites[p.point.LeaderOrder()[0]]
			}
			table.Rows = append(table.Rows, []string{
				p.point.Protocol.Title, listSites(p.point.Profile.Sites), leader, fmt.Sprintf("%.1f", p.meanP50),
				fmt.Sprintf("%.1f", slices.Max(p.p50)), fmt.Sprintf("%.1f", slices.Max(p.p99)),
			})
		}
	}
	check, verdict := checkPredictions(c)
	return report.Report{Findings: append(findings, verdict), Tables: []report.Table{table, check}}
}

// checkPredictions sets the predictions against the runs.
func checkPredictions(c comparison) (report.Table, report.Finding) {
	t := report.Table{
		Title: "Predictions and runs, in ms", PageOnly: true,
		Header: []string{"protocol", "placement", "site", "p50 predicted", "run", "p99 predicted", "run"},
	}
	error50, error99 := 0.0, 0.0 // NaN if any site has too few samples
	for _, g := range c.groups {
		p := predict(g[0].Point())
		for i, site := range p.point.Profile.Sites {
			p50, p99 := g.mean(latencyAt(site).p50), g.mean(latencyAt(site).p99)
			if math.IsNaN(p50) {
				continue
			}
			t.Rows = append(t.Rows, []string{
				g[0].Title, listSites(p.point.Profile.Sites), site, fmt.Sprintf("%.1f", p.p50[i]), fmt.Sprintf("%.1f", p50),
				fmt.Sprintf("%.1f", p.p99[i]), fmt.Sprintf("%.1f", p99),
			})
			error50 = max(error50, g.relativeError(p.p50[i], latencyAt(site).median()))
			error99 = max(error99, g.relativeError(p.p99[i], latencyAt(site).tail()))
		}
	}
	text := func(relativeError float64) string {
		if math.IsNaN(relativeError) {
			return unknownValue
		}
		return percent(100 * relativeError)
	}
	return t, report.Finding{Claim: fmt.Sprintf("The largest difference between predictions and runs is %s at the "+
		"median, and %s at the 99th percentile.", text(error50), text(error99))}
}

// relativeError returns how far a prediction is from the runs, or NaN if they have too few samples.
func (g repetitions) relativeError(predicted float64, s statistic) float64 {
	if !g.interval(s).IsBounded() {
		return math.NaN()
	}
	return math.Abs(predicted/g.mean(s.value) - 1)
}
