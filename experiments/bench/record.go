package bench

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// Histograms use microseconds with three significant digits.
const (
	latencyMax        = 10 * time.Minute
	significantDigits = 3
)

func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, latencyMax.Microseconds(), significantDigits)
}

func percentile(h *hdrhistogram.Histogram, percent float64) time.Duration {
	return time.Duration(h.ValueAtPercentile(percent)) * time.Microsecond
}

func recordLatency(h *hdrhistogram.Histogram, d time.Duration) {
	// This cannot fail, because the value is within the bounds of the histogram.
	_ = h.RecordValue(min(max(d, time.Microsecond), latencyMax).Microseconds())
}

// Failure describes how an operation ended if there was no response.
type Failure struct {
	Cause   string
	Outcome clients.Outcome
}

func (f Failure) String() string { return fmt.Sprintf("%s (%s)", f.Cause, f.Outcome) }

// kindName returns the name of an operation in tables.
func kindName(op *wire.Op) string {
	switch op.Kind {
	case wire.OpPut:
		return "put"
	case wire.OpAdd:
		return "add"
	case wire.OpTxn:
		return "txn"
	default:
		return "get"
	}
}

// Kinds contains the names of all operations, in the order of tables.
var Kinds = []string{"get", "put", "add", "txn"}

// recorder measures one region. Its methods are safe for concurrent use. Times are relative to the start of the run.
type recorder struct {
	windowStart, windowEnd time.Duration // operations that are due in this interval are measured

	mu                sync.Mutex
	latencyByKind     map[string]*hdrhistogram.Histogram
	sendDelay         *hdrhistogram.Histogram // delay between due and sent
	begunCount        int
	answeredCount     int
	responsesInWindow int // responses in the measured time
	commandCount      int
	fastCount         int
	failures          map[Failure]int
	unresolved        []Answer
	lastResponseAt    time.Duration // last response in the measured time
	longestGap        time.Duration
	longestGapAt      time.Duration
	inFlight          int

	recentLatency *hdrhistogram.Histogram // latencies since the last call of takeRecent
	recentErrors  int
}

func newRecorder(from, to time.Duration) *recorder {
	return &recorder{
		windowStart: from, windowEnd: to, latencyByKind: map[string]*hdrhistogram.Histogram{}, sendDelay: newHistogram(),
		failures: map[Failure]int{}, lastResponseAt: from, recentLatency: newHistogram(),
	}
}

func (r *recorder) inWindow(due time.Duration) bool { return due >= r.windowStart && due < r.windowEnd }

func (r *recorder) beginOp(due, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight++
	if r.inWindow(due) {
		r.begunCount++
		recordLatency(r.sendDelay, now-due)
	}
}

// unresolvedMax limits the number of unknown outcomes that are looked up at the end.
const unresolvedMax = 10_000

func (r *recorder) endOp(kind string, due, now time.Duration, a Answer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.inFlight--
	measured := r.inWindow(due)
	if a.FailureCause != "" {
		r.recentErrors++
		if !measured {
			return
		}
		r.failures[Failure{a.FailureCause, a.Outcome}]++
		if a.Resolve != nil && len(r.unresolved) < unresolvedMax {
			r.unresolved = append(r.unresolved, a)
		}
		return
	}
	recordLatency(r.recentLatency, now-due)
	if r.inWindow(now) {
		r.responsesInWindow++
		r.updateGap(now)
	}
	if !measured {
		return
	}
	r.answeredCount++
	h := r.latencyByKind[kind]
	if h == nil {
		h = newHistogram()
		r.latencyByKind[kind] = h
	}
	recordLatency(h, now-due)
	if a.IsCommand {
		r.commandCount++
		if a.FastPath {
			r.fastCount++
		}
	}
}

// updateGap updates the longest time without a response. Responses may be slightly out of order.
func (r *recorder) updateGap(now time.Duration) {
	if now-r.lastResponseAt > r.longestGap {
		r.longestGap, r.longestGapAt = now-r.lastResponseAt, r.lastResponseAt-r.windowStart
	}
	r.lastResponseAt = max(r.lastResponseAt, now)
}

// takeRecent moves the latencies and errors since the previous call to its arguments, and adds the operations in flight
// to s.
func (r *recorder) takeRecent(latencies *hdrhistogram.Histogram, s *SecondStats) {
	r.mu.Lock()
	defer r.mu.Unlock()
	latencies.Merge(r.recentLatency)
	r.recentLatency.Reset()
	s.Errors += r.recentErrors
	r.recentErrors = 0
	s.InFlight += r.inFlight
}

// stop ends the measured time early.
func (r *recorder) stop(now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.windowEnd = min(r.windowEnd, max(now, r.windowStart))
}

// recordUnsent counts a request that was due but never sent.
func (r *recorder) recordUnsent(due time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.inWindow(due) {
		r.begunCount++
		r.failures[Failure{"not sent in time", clients.NotApplied}]++
	}
}

// WriteHDR writes the distribution in milliseconds, in the text format of the HdrHistogram tools.
func (p *Stats) WriteHDR(out io.Writer) error {
	const ticks, microsPerMilli = 5, 1000
	if _, err := p.Latency.PercentilesPrint(out, ticks, microsPerMilli); err != nil {
		return fmt.Errorf("write the histogram: %w", err)
	}
	return nil
}
