package measure

import (
	"time"
)

// Request is a request that was sent in the measured time.
type Request struct {
	Site    string
	IsRead  bool
	Outcome Outcome
	SentAt  time.Duration // since the start of the measured time
	Latency time.Duration // only if it was answered

	commitLatency time.Duration
}

// Outcome is how a request has ended.
type Outcome uint8

const (
	Unanswered Outcome = iota
	Answered
	Refused
	abandoned // its client has stopped; such requests are in no result
)

func (o Outcome) String() string {
	return [...]string{"unanswered", "answered", "refused", "abandoned"}[o]
}

// latencies returns a time of each answered request for which of returns true.
func latencies(requests []Request, of func(*Request) (time.Duration, bool)) []time.Duration {
	var all []time.Duration
	for i := range requests {
		if latency, included := of(&requests[i]); included && requests[i].Outcome == Answered {
			all = append(all, latency)
		}
	}
	return all
}

func commitLatency(r *Request) (time.Duration, bool) { return r.commitLatency, true }
func execLatency(r *Request) (time.Duration, bool)   { return r.Latency, true }
func readLatency(r *Request) (time.Duration, bool)   { return r.Latency, r.IsRead }
func writeLatency(r *Request) (time.Duration, bool)  { return r.Latency, !r.IsRead }

// newTotals returns the totals of requests, and of the responses that arrived in the measured time.
func newTotals(requests []Request, responseCount int, length time.Duration) Totals {
	t := Totals{
		Begun:         len(requests),
		CommitLatency: estimate(latencies(requests, commitLatency)),
		ExecLatency:   estimate(latencies(requests, execLatency)),
		ReadLatency:   estimate(latencies(requests, readLatency)),
		WriteLatency:  estimate(latencies(requests, writeLatency)),
	}
	t.Answered, t.Reads = t.ExecLatency.Count, t.ReadLatency.Count
	t.Refused = len(filter(requests, func(r Request) bool { return r.Outcome == Refused }))
	t.Unanswered, t.Throughput = t.Begun-t.Answered-t.Refused, Ratio(float64(responseCount), length.Seconds())
	return t
}

func filter(requests []Request, keep func(Request) bool) []Request {
	var kept []Request
	for _, r := range requests {
		if keep(r) {
			kept = append(kept, r)
		}
	}
	return kept
}
