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
		commits = append(commits, region.commit...)
		executions = append(executions, region.execution...)
		r.Begun += region.begun
		r.Answered += len(region.execution)
		r.Refused += region.refused
		r.Unanswered += region.unanswered
		if region.begun == 0 {
			continue
		}
		r.Regions = append(r.Regions, Region{
			Site: p.Profile.Sites[i], Begun: region.begun, Answered: len(region.execution), Refused: region.refused,
			Unanswered: region.unanswered, Commit: Summarize(region.commit), Execution: Summarize(region.execution),
			GapMS: Millis(region.longestGap),
		})
	}
	slices.Sort(commits)
	slices.Sort(executions)
	r.Commit, r.Execution = Summarize(commits), Summarize(executions)
	for _, q := range Quantiles {
		r.CommitCDF = append(r.CommitCDF, quantile(commits, q))
		r.ExecCDF = append(r.ExecCDF, quantile(executions, q))
	}
	m.fillCosts(&r)
	if m.crashedColumn >= 0 {
		r.Fault = fmt.Sprintf("site %s stops", p.Profile.Sites[m.crashedColumn])
		r.CrashS = (m.crashAt - m.from).Seconds()
	}
	r.TimeLine = m.timeLine()
	return r
}

// fillCosts computes the cost of a command.
func (m *Meter) fillCosts(r *Result) {
	p := m.point
	done := float64(m.responses)
	r.Throughput = Ratio(done, p.Duration.Seconds())
	r.Messages, r.Bytes = Ratio(float64(m.messages), done), Ratio(float64(m.bytes), done)
	r.Syncs, r.SyncBytes = Ratio(float64(m.syncs), done), new(Ratio(float64(m.syncBytes), done))
	r.BusiestMessages = Ratio(float64(slices.Max(m.messagesByReplica)), done)
	if p.Protocol.Family == "epaxos" || p.Protocol.Family == "fastpaxos" {
		r.FastShare = new(Ratio(float64(m.fastCommits), float64(m.commits)))
	}
	if p.Protocol.Family == "epaxos" {
		r.Deps = new(Ratio(float64(m.depsSum), float64(m.epaxosCommits)))
		r.DepsMax = new(m.depsMax)
		r.WaitingShare = new(Ratio(float64(m.waitingCommits), float64(m.epaxosCommits)))
		r.ComponentMean = new(Ratio(float64(m.componentSizeSum), float64(m.components)))
		r.ComponentMax = new(m.componentMax)
	}
}

// newResult returns a Result with the parameters of a Point.
func newResult(p *Point) Result {
	q := p.Protocol.Quorums(p.Replicas)
	w, e := &p.Workload, &p.Emulation
	var clients []string
	for _, i := range p.Regions() {
		clients = append(clients, p.Profile.Sites[i])
	}
	r := Result{
		Experiment: p.Experiment, Mode: "sim", Reads: "command", Protocol: p.Protocol.Name,
		Family: p.Protocol.Family, Replicas: p.Replicas,
		F: p.Protocol.F, E: p.Protocol.E, Prepare: q.Prepare, Accept: q.Accept, Fast: q.Fast,
		Profile: p.Profile.Name, Sites: strings.Join(p.Profile.Sites, " "), Clients: strings.Join(clients, " "),
		Load: w.Load.String(), Conflict: w.Conflict, Zipf: w.Zipf, Writes: w.Writes, Adds: w.Adds, Txns: w.Txns,
		ValueBytes: w.ValueBytes,
		WarmupS:    p.Warmup.Seconds(), DurationS: p.Duration.Seconds(), Seed: p.Seed, Repeat: p.Repeat,
		SyncMS: new(Millis(e.Sync)), CPUMicros: new(float64(e.CPU) / float64(time.Microsecond)),
		Jitter: e.Jitter, Loss: e.Loss,
		point: *p,
	}
	r.Window, r.Gather, r.NoHomes = p.Tuning.Window, p.Tuning.Gather, p.Tuning.NoHomes
	r.FastWaitMS = Millis(p.Tuning.FastPathWait)
	if p.Protocol.Family != "epaxos" {
		r.F = p.Replicas - max(q.Prepare, q.Accept)
	}
	if w.Zipf > 0 {
		r.Keys = w.Keys
	}
	if p.Protocol.HasLeader() {
		r.Leader = p.Profile.Sites[p.Succession()[0]]
	}
	if p.Fault.Slow > 0 {
		r.Fault = fmt.Sprintf("each turn of %s takes %v longer", p.Profile.Sites[p.Fault.Slow-1], p.Fault.SlowBy)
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
	done := float64(m.responses)
	r.Mode, r.SyncMS, r.CPUMicros, r.SyncBytes = "real", nil, nil, nil
	r.Bytes, r.Syncs = Ratio(float64(c.Bytes), done), Ratio(float64(c.Syncs), done)
	r.CPU = new(Ratio(float64(c.CPU)/float64(time.Microsecond), done))
	r.Wall = new(Round(c.Wall.Seconds()))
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
