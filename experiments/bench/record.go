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
	latencyMax = 10 * time.Minute
	digits     = 3
)

func newHistogram() *hdrhistogram.Histogram {
	return hdrhistogram.New(1, latencyMax.Microseconds(), digits)
}

func percentile(h *hdrhistogram.Histogram, percent float64) time.Duration {
	return time.Duration(h.ValueAtPercentile(percent)) * time.Microsecond
}

func count(h *hdrhistogram.Histogram, d time.Duration) {
	// This cannot fail, because the value is within the bounds of the histogram.
	_ = h.RecordValue(min(max(d, time.Microsecond), latencyMax).Microseconds())
}

// Failure describes how an operation ended if there was no response.
type Failure struct {
	Cause   string
	Outcome clients.Outcome
}

func (f Failure) String() string { return fmt.Sprintf("%s (%s)", f.Cause, f.Outcome) }

// kind returns the name of an operation in tables.
func kind(op *wire.Op) string {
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
	from, to time.Duration // operations that are due in this interval are measured

	mu       sync.Mutex
	kinds    map[string]*hdrhistogram.Histogram
	late     *hdrhistogram.Histogram // delay between due and sent
	begun    int
	answered int
	done     int // responses in the measured time
	commands int
	fast     int
	failures map[Failure]int
	unsure   []Answer
	last     time.Duration // last response in the measured time
	gap      time.Duration
	gapAt    time.Duration
	open     int

	recent       *hdrhistogram.Histogram // since the last call of second
	recentErrors int
}

func newRecorder(from, to time.Duration) *recorder {
	return &recorder{
		from: from, to: to, kinds: map[string]*hdrhistogram.Histogram{}, late: newHistogram(),
		failures: map[Failure]int{}, last: from, recent: newHistogram(),
	}
}

func (r *recorder) measures(due time.Duration) bool { return due >= r.from && due < r.to }

func (r *recorder) begin(due, now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open++
	if r.measures(due) {
		r.begun++
		count(r.late, now-due)
	}
}

// unsureMax limits the number of unknown outcomes that are looked up at the end.
const unsureMax = 10_000

func (r *recorder) end(kind string, due, now time.Duration, a Answer) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.open--
	measured := r.measures(due)
	if a.Cause != "" {
		r.recentErrors++
		if !measured {
			return
		}
		r.failures[Failure{a.Cause, a.Outcome}]++
		if a.Resolve != nil && len(r.unsure) < unsureMax {
			r.unsure = append(r.unsure, a)
		}
		return
	}
	count(r.recent, now-due)
	if r.measures(now) {
		r.done++
		r.responded(now)
	}
	if !measured {
		return
	}
	r.answered++
	h := r.kinds[kind]
	if h == nil {
		h = newHistogram()
		r.kinds[kind] = h
	}
	count(h, now-due)
	if a.Command {
		r.commands++
		if a.Fast {
			r.fast++
		}
	}
}

// responded updates the longest time without a response. Responses might be slightly out of order.
func (r *recorder) responded(now time.Duration) {
	if now-r.last > r.gap {
		r.gap, r.gapAt = now-r.last, r.last-r.from
	}
	r.last = max(r.last, now)
}

// second adds the measurements since the previous call.
func (r *recorder) second(latencies *hdrhistogram.Histogram, s *SecondStats) {
	r.mu.Lock()
	defer r.mu.Unlock()
	latencies.Merge(r.recent)
	r.recent.Reset()
	s.Errors += r.recentErrors
	r.recentErrors = 0
	s.Open += r.open
}

// stop ends the measured time early.
func (r *recorder) stop(now time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.to = min(r.to, max(now, r.from))
}

// missed counts a request that was due but never sent.
func (r *recorder) missed(due time.Duration) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.measures(due) {
		r.begun++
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
