package bench

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/measure"
)

// Outcome contains the measurements of a run. It includes all operations that were due in the measured time.
type Outcome struct {
	MeasuredTime time.Duration
	Interrupted  bool
	Total        Stats
	Regions      []Stats          // one entry per region, in the order of Config.Regions
	ByKind       map[string]Stats // statistics by kind of operation, for the kinds with responses
	Failures     map[Failure]int  // operations without a response
	SendDelay    measure.Latency  // delay between due and sent, in milliseconds
	PerSecond    []SecondStats

	unresolved []Answer
}

// Stats contains the operations of one region, of one kind, or all of them.
type Stats struct {
	Name              string
	Begun             int
	Answered          int                     // operations that were executed, at any time
	ResponsesInWindow int                     // responses in the measured time, including those to earlier requests
	AppliedUnanswered int                     // no response, but it took effect
	Refused           int                     // no response, and no effect
	Unknown           int                     // no response, and the effect is unknown
	Commands          int                     // answered operations that needed an instance
	FastCommands      int                     // commands that took the fast path
	LongestGap        time.Duration           // longest time without a response in the measured time
	LongestGapAt      time.Duration           // start of that gap, relative to the start of the measured time
	Latency           *hdrhistogram.Histogram // response times in microseconds

	reads, writes *hdrhistogram.Histogram // the parts of Latency
}

func newStats(name string) Stats {
	return Stats{Name: name, Latency: newHistogram(), reads: newHistogram(), writes: newHistogram()}
}

// add merges the counts and latencies of other into p.
func (p *Stats) add(other *Stats) {
	p.Begun += other.Begun
	p.Answered += other.Answered
	p.ResponsesInWindow += other.ResponsesInWindow
	p.AppliedUnanswered += other.AppliedUnanswered
	p.Refused += other.Refused
	p.Unknown += other.Unknown
	p.Commands += other.Commands
	p.FastCommands += other.FastCommands
	p.LongestGap = max(p.LongestGap, other.LongestGap)
	p.Latency.Merge(other.Latency)
	p.reads.Merge(other.reads)
	p.writes.Merge(other.writes)
}

// Errors returns the number of operations without a response.
func (p *Stats) Errors() int { return p.AppliedUnanswered + p.Refused + p.Unknown }

// Summary returns the distribution in milliseconds.
func (p *Stats) Summary() measure.Latency { return summarize(p.Latency) }

func summarize(h *hdrhistogram.Histogram) measure.Latency {
	if h.TotalCount() == 0 {
		return measure.Latency{}
	}
	ms := func(micros int64) float64 { return float64(micros) / 1000 }
	return measure.Latency{
		Count: int(h.TotalCount()), P50: ms(h.ValueAtPercentile(50)), P90: ms(h.ValueAtPercentile(90)),
		P99: ms(h.ValueAtPercentile(99)), P999: ms(h.ValueAtPercentile(99.9)), Max: ms(h.Max()),
		Mean: float64(int64(h.Mean())) / 1000,
	}
}

// outcome combines the measurements of all regions.
func (r *runner) outcome(interrupted bool, seconds []SecondStats) *Outcome {
	o := &Outcome{
		Interrupted: interrupted, PerSecond: seconds, Total: newStats("all"),
		ByKind: map[string]Stats{}, Failures: map[Failure]int{},
	}
	sendDelay := newHistogram()
	for _, g := range r.regions {
		rec := g.recorder
		rec.mu.Lock()
		o.MeasuredTime = rec.windowEnd - rec.windowStart
		rec.updateGap(rec.windowEnd)
		stats := Stats{
			Name: g.Name, Begun: rec.begunCount, Answered: rec.answeredCount, ResponsesInWindow: rec.responsesInWindow,
			Commands: rec.commandCount, FastCommands: rec.fastCount,
			LongestGap: rec.longestGap, LongestGapAt: rec.longestGapAt,
			Latency: newHistogram(), reads: newHistogram(), writes: newHistogram(),
		}
		sendDelay.Merge(rec.sendDelay)
		for name, h := range rec.latencyByKind {
			stats.Latency.Merge(h)
			if name == "get" {
				stats.reads.Merge(h)
			} else {
				stats.writes.Merge(h)
			}
			kind, known := o.ByKind[name]
			if !known {
				kind = newStats(name)
			}
			kind.Latency.Merge(h)
			kind.Answered += int(h.TotalCount())
			o.ByKind[name] = kind
		}
		for failure, n := range rec.failures {
			o.Failures[failure] += n
			switch failure.Outcome {
			case clients.Applied:
				stats.AppliedUnanswered += n
			case clients.NotApplied:
				stats.Refused += n
			default:
				stats.Unknown += n
			}
		}
		o.unresolved = append(o.unresolved, rec.unresolved...)
		rec.mu.Unlock()
		o.Regions = append(o.Regions, stats)
		o.Total.add(&stats)
	}
	o.SendDelay = summarize(sendDelay)
	return o
}

// Rate returns the responses per second in the measured time.
func (o *Outcome) Rate(p *Stats) float64 {
	if o.MeasuredTime <= 0 {
		return 0
	}
	return float64(p.ResponsesInWindow) / o.MeasuredTime.Seconds()
}

// FailureList returns Failures in a deterministic order, most frequent first.
func (o *Outcome) FailureList() []Failure {
	var all []Failure
	for f := range o.Failures {
		all = append(all, f)
	}
	slices.SortFunc(all, func(a, b Failure) int {
		return cmp.Or(cmp.Compare(o.Failures[b], o.Failures[a]), cmp.Compare(a.Cause, b.Cause),
			cmp.Compare(a.Outcome, b.Outcome))
	})
	return all
}

// Resolved counts the outcomes that were unknown when the load ended.
type Resolved struct{ Applied, NotApplied, Unknown int }

// Resolve looks up the unknown outcomes, until ctx ends.
func (o *Outcome) Resolve(ctx context.Context) Resolved {
	r := Resolved{Unknown: o.Total.Unknown}
	for _, a := range o.unresolved {
		outcome, err := a.Resolve(ctx)
		switch {
		case ctx.Err() != nil:
			return r
		case err != nil:
		case outcome == clients.Applied:
			r.Applied++
			r.Unknown--
		case outcome == clients.NotApplied:
			r.NotApplied++
			r.Unknown--
		}
	}
	return r
}
