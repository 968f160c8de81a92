package measure

import (
	"encoding/csv"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Result returns the Result of a completed run.
func (m *Meter) Result() Result {
	p := m.point
	r := newResult(p)
	r.Requests, r.Totals = m.requests, newTotals(m.requests, m.responseCount, p.Duration)
	for _, column := range p.Regions() {
		site, region := p.Profile.Sites[column], &m.regions[column]
		own := filter(m.requests, func(r Request) bool { return r.Site == site })
		r.Regions = append(r.Regions, Region{
			Site: site, Totals: newTotals(own, region.responseCount, p.Duration), LongestGapMS: Millis(region.longestGap),
		})
	}
	commits, executions := latencies(m.requests, commitLatency), latencies(m.requests, execLatency)
	slices.Sort(commits)
	slices.Sort(executions)
	for _, q := range Quantiles {
		r.CommitCDF = append(r.CommitCDF, quantile(commits, q))
		r.ExecCDF = append(r.ExecCDF, quantile(executions, q))
	}
	m.fillCosts(&r)
	if m.crashedColumn >= 0 {
		r.Fault = fmt.Sprintf("site %s stops", p.Profile.Sites[m.crashedColumn])
		r.CrashAtS = (m.crashAt - m.windowStart).Seconds()
	}
	r.TimeLine = m.timeLine()
	return r
}

// fillCosts sets the costs per command, and the statistics of the fast path and of dependencies.
func (m *Meter) fillCosts(r *Result) {
	p := m.point
	done := float64(m.responseCount)
	each := func(n int) *float64 { return new(Ratio(float64(n), done)) }
	r.MessagesPerCommand, r.BytesPerCommand = each(m.messageCount), each(m.frameBytes)
	r.SyncsPerCommand, r.SavedBytesPerCommand = each(m.syncCount), each(m.syncBytes)
	r.BusiestMessages = each(slices.Max(m.messagesByReplica))
	writes := float64(r.WriteLatency.Count)
	if writes > 0 && (p.Protocol.Family == "epaxos" || p.Protocol.Family == "fastpaxos") {
		share := func(path Path) *float64 { return new(Ratio(float64(m.pathCounts[path]), writes)) }
		r.FastShare = share(FastPath)
		r.SlowShare = share(SlowPath)
		r.ForwardedShare = share(Forwarded)
	}
	if p.Protocol.Family == "epaxos" {
		r.DepsMean = new(Ratio(float64(m.depsSum), writes))
		r.DepsMax = new(m.depsMax)
		r.WaitingShare = new(Ratio(float64(m.waitingCommits), writes))
		r.ComponentSizeMean = new(Ratio(float64(m.componentSizeSum), float64(m.componentCount)))
		r.ComponentSizeMax = new(m.componentSizeMax)
	}
}

// newResult returns a Result with the parameters of a Point.
func newResult(p *Point) Result {
	q := p.Protocol.Quorums(p.ReplicaCount)
	w, e := &p.Workload, &p.Emulation
	var clients []string
	for _, i := range p.Regions() {
		clients = append(clients, p.Profile.Sites[i])
	}
	r := Result{
		Experiment: p.Experiment, Mode: "sim", ReadMode: "linearizable", Protocol: p.Protocol.Name,
		Title: p.Protocol.Title, Workload: w.Name,
		Family: p.Protocol.Family, ReplicaCount: p.ReplicaCount,
		F: p.Protocol.F, E: p.Protocol.E, PrepareQuorum: q.Prepare, AcceptQuorum: q.Accept, FastQuorum: q.Fast,
		Profile: p.Profile.Name, Sites: JoinSites(p.ReplicaSites()), ClientRegions: JoinSites(clients),
		Load: w.Load.String(), ConflictPercent: w.ConflictPercent, Zipf: w.ZipfExponent,
		WritePercent: w.WritePercent, AddPercent: w.AddPercent, TxnPercent: w.TxnPercent,
		ValueBytes: w.ValueBytes,
		WarmupS:    p.Warmup.Seconds(), DurationS: p.Duration.Seconds(), Seed: p.Seed, Repetition: p.Repetition,
		SyncMS: new(Millis(e.SyncTime)), CPUMicrosPerMessage: new(float64(e.CPUPerMessage) / float64(time.Microsecond)),
		JitterPercent: e.JitterPercent, LossPercent: e.LossPercent,
		Fault: p.Fault.Outage.Name, point: *p,
	}
	r.InFlightPerKey, r.BatchSize = p.Tuning.Window, p.Tuning.Gather
	r.FastWaitMS = Millis(p.Tuning.FastPathWait)
	if p.Protocol.Family != "epaxos" {
		r.F = p.ReplicaCount - max(q.Prepare, q.Accept)
	}
	if w.ZipfExponent > 0 {
		r.KeyCount = w.SharedKeyCount
	}
	if p.Protocol.HasLeader() {
		r.Leader = p.Profile.Sites[p.LeaderOrder()[0]]
	}
	if p.Fault.SlowReplica > 0 {
		r.Fault = fmt.Sprintf("each turn of %s takes %v longer", p.Profile.Sites[p.Fault.SlowReplica-1], p.Fault.SlowBy)
	}
	return r
}

// JoinSites separates names by spaces. Those that contain a space or a quote are quoted as in CSV.
func JoinSites(sites []string) string {
	var b strings.Builder
	w := csv.NewWriter(&b)
	w.Comma = ' '
	_ = w.WriteAll([][]string{sites}) // a Builder never fails
	return strings.TrimSuffix(b.String(), "\n")
}

// Cost contains the resources that were used in the measured time by a run on real replicas.
type Cost struct {
	Bytes uint64        // bytes sent between replicas
	Syncs uint64        // saved groups
	CPU   time.Duration // processor time of this process
	Wall  time.Duration // duration of the whole run
}

// RealResult returns the Result of a run on real replicas.
func (m *Meter) RealResult(c Cost) Result {
	r := m.Result()
	done := float64(m.responseCount)
	r.Mode = "real"
	r.SyncMS = nil
	r.CPUMicrosPerMessage = nil
	r.SavedBytesPerCommand = nil
	r.BytesPerCommand, r.SyncsPerCommand = new(Ratio(float64(c.Bytes), done)), new(Ratio(float64(c.Syncs), done))
	r.CPUMicrosPerCommand = new(Ratio(float64(c.CPU)/float64(time.Microsecond), done))
	r.WallS = new(Round(c.Wall.Seconds()))
	return r
}

func (m *Meter) timeLine() []TimeLine {
	var lines []TimeLine
	for i, buckets := range m.buckets {
		if !slices.Contains(m.point.Regions(), i) {
			continue
		}
		line := TimeLine{Site: m.point.Profile.Sites[i]}
		for _, b := range buckets {
			slices.Sort(b.latencies)
			p50, slowest := -1.0, -1.0
			if len(b.latencies) > 0 {
				p50, slowest = quantile(b.latencies, 0.5), quantile(b.latencies, 1)
			}
			line.Counts = append(line.Counts, b.count)
			line.P50, line.Max = append(line.P50, p50), append(line.Max, slowest)
		}
		lines = append(lines, line)
	}
	return lines
}
