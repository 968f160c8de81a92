package experiments

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/experiments/report"
	"github.com/epaxos/epaxos/experiments/wan"
)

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
		return nil, fmt.Errorf("profile %q has %d sites: plan supports at most %d", full.Name, len(full.Sites),
			placementSitesMax)
	}
	protocols, err := measure.ParseProtocols(o.Protocols, n)
	if err != nil {
		return nil, err
	}
	var all [][]prediction
	for _, protocol := range protocols {
		if protocol.Family == "basicpaxos" || protocol.Family == "fastpaxos" {
			return nil, fmt.Errorf("plan supports epaxos, multipaxos and flexiblepaxos, not %s", protocol.Family)
		}
		var selected []prediction
		for _, profile := range placements(full, n) {
			p := base
			p.Protocol, p.Profile = protocol, profile
			p.Workload.ConflictPercent, p.Tuning.NoHomes = o.firstConflictPercent(), true // a prediction does not know the homes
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

func planReport(o *Options, results []measure.Result) report.Report {
	page := report.Report{Title: "Where to put replicas", Intro: []string{
		"Predictions use only round trips, quorums and the conflict rate. Clients are in the regions of the replicas. " +
			"To verify them, we ran the best placements of each protocol and the worst one.",
	}}
	check := report.Table{Header: []string{"protocol, placement", "site", "p50 predicted", "measured", "p99 predicted",
		"measured"}}
	errors50, errors99, mean99 := 0.0, 0.0, 0.0
	for _, g := range groupRepetitions(results) {
		p := predict(g[0].Point())
		for i, site := range strings.Fields(g[0].Sites) {
			p50, _ := g.mean(regionMetric(site, func(r *measure.Region) float64 { return r.ExecLatency.P50 }))
			p99, _ := g.mean(regionMetric(site, func(r *measure.Region) float64 { return r.ExecLatency.P99 }))
			check.Rows = append(check.Rows, []string{
				g[0].Protocol + " " + g[0].Sites, site, fmt.Sprintf("%.1f", p.p50[i]), fmt.Sprintf("%.1f", p50),
				fmt.Sprintf("%.1f", p.p99[i]), fmt.Sprintf("%.1f", p99),
			})
			errors50, errors99 = max(errors50, math.Abs(p.p50[i]/p50-1)), max(errors99, math.Abs(p.p99[i]/p99-1))
			mean99 += math.Abs(p.p99[i]/p99 - 1)
		}
	}
	for _, n := range o.ReplicaCounts {
		all, err := o.predictions(n)
		if err != nil {
			continue // planPoints has already reported this error
		}
		table := report.Table{
			Header: []string{"protocol", "placement", "leader", "mean of medians", "worst median", "worst p99"},
		}
		for _, selected := range all {
			for i, p := range selected {
				if i >= 8 && i < len(selected)-1 {
					continue
				}
				leader := "–"
				if p.point.Protocol.HasLeader() {
					leader = p.point.Profile.Sites[p.point.LeaderOrder()[0]]
				}
				table.Rows = append(table.Rows, []string{
					p.point.Protocol.Name, strings.Join(p.point.Profile.Sites, " "), leader, fmt.Sprintf("%.1f", p.meanP50),
					fmt.Sprintf("%.1f", slices.Max(p.p50)), fmt.Sprintf("%.1f", slices.Max(p.p99)),
				})
			}
		}
		page.Sections = append(page.Sections, report.Section{
			Title: fmt.Sprintf("Predictions for %d replicas: the best eight and the worst of each protocol", n), Table: table,
			Note: "Response times in milliseconds. " +
				parametersText(o, fmt.Sprintf("Conflicts %g %%", o.firstConflictPercent())),
		})
	}
	page.Sections = append(page.Sections, report.Section{
		Title: "Predictions checked", Table: check,
		Note: fmt.Sprintf("Response times in milliseconds. The largest deviation of a median is %.0f %%, of a 99th "+
			"percentile %.0f %%, %.0f %% on average.",
			100*errors50, 100*errors99, 100*mean99/float64(max(len(check.Rows), 1))),
	})
	return page
}
