package measure

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// Result returns the Result of a completed run.
func (m *Meter) Result() Result {
	p := m.point
	r := newResult(p)
	var commits, executions []time.Duration
	for i := range m.regions {
		region := &m.regions[i]
		commits = append(commits, region.commitLatencies...)
		executions = append(executions, region.executionLatencies...)
		r.Begun += region.begun
		r.Answered += len(region.executionLatencies)
		r.Refused += region.refused
		r.Unanswered += region.unanswered
		if region.begun == 0 {
			continue
		}
		r.Regions = append(r.Regions, Region{
			Site: p.Profile.Sites[i], Begun: region.begun, Answered: len(region.executionLatencies), Refused: region.refused,
			Unanswered:    region.unanswered,
			CommitLatency: Summarize(region.commitLatencies), ExecLatency: Summarize(region.executionLatencies),
			LongestGapMS: Millis(region.longestGap),
		})
	}
	slices.Sort(commits)
	slices.Sort(executions)
	r.CommitLatency, r.ExecLatency = Summarize(commits), Summarize(executions)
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

// fillCosts sets the throughput, the costs per command, and the statistics of the fast path and of dependencies.
func (m *Meter) fillCosts(r *Result) {
	p := m.point
	done := float64(m.responseCount)
	r.Throughput = Ratio(done, p.Duration.Seconds())
	r.MessagesPerCommand, r.BytesPerCommand = Ratio(float64(m.messageCount), done), Ratio(float64(m.frameBytes), done)
	r.SyncsPerCommand, r.SavedBytesPerCommand = Ratio(float64(m.syncCount), done), new(Ratio(float64(m.syncBytes), done))
	r.BusiestMessages = Ratio(float64(slices.Max(m.messagesByReplica)), done)
	if p.Protocol.Family == "epaxos" || p.Protocol.Family == "fastpaxos" {
		r.FastShare = new(Ratio(float64(m.fastCommits), float64(m.commitCount)))
	}
	if p.Protocol.Family == "epaxos" {
		r.DepsMean = new(Ratio(float64(m.depsSum), float64(m.epaxosCommits)))
		r.DepsMax = new(m.depsMax)
		r.WaitingShare = new(Ratio(float64(m.waitingCommits), float64(m.epaxosCommits)))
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
		Experiment: p.Experiment, Mode: "sim", ReadMode: "command", Protocol: p.Protocol.Name,
		Family: p.Protocol.Family, ReplicaCount: p.ReplicaCount,
		F: p.Protocol.F, E: p.Protocol.E, PrepareQuorum: q.Prepare, AcceptQuorum: q.Accept, FastQuorum: q.Fast,
		Profile: p.Profile.Name, Sites: strings.Join(p.Profile.Sites, " "), ClientRegions: strings.Join(clients, " "),
		Load: w.Load.String(), ConflictPercent: w.ConflictPercent, Zipf: w.ZipfExponent,
		WritePercent: w.WritePercent, AddPercent: w.AddPercent, TxnPercent: w.TxnPercent,
		ValueBytes: w.ValueBytes,
		WarmupS:    p.Warmup.Seconds(), DurationS: p.Duration.Seconds(), Seed: p.Seed, Repetition: p.Repetition,
		SyncMS: new(Millis(e.SyncTime)), CPUMicrosPerMessage: new(float64(e.CPUPerMessage) / float64(time.Microsecond)),
		JitterPercent: e.JitterPercent, LossPercent: e.LossPercent,
		point: *p,
	}
	r.InFlightPerKey, r.BatchSize, r.NoHomes = p.Tuning.Window, p.Tuning.Gather, p.Tuning.NoHomes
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
	r.Mode, r.SyncMS, r.CPUMicrosPerMessage, r.SavedBytesPerCommand = "real", nil, nil, nil
	r.BytesPerCommand, r.SyncsPerCommand = Ratio(float64(c.Bytes), done), Ratio(float64(c.Syncs), done)
	r.CPUMicrosPerCommand = new(Ratio(float64(c.CPU)/float64(time.Microsecond), done))
	r.WallS = new(Round(c.Wall.Seconds()))
	return r
}

func (m *Meter) timeLine() []TimeLine {
	var lines []TimeLine
	for i, buckets := range m.buckets {
		if m.regions[i].begun == 0 {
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
