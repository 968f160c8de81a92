package consul

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"strconv"
	"time"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/httpgate"
	"github.com/epaxos/epaxos/clients"
)

const (
	waitDefault = 5 * time.Minute
)

// query contains all that the answer to a GET depends on. Requests with equal queries share reads and watches.
type query struct {
	user            *agent.User
	kind            queryKind
	span            clients.Span
	separator       string // for queryNames
	allowsStaleRead bool
	indentsJSON     bool
}

type queryKind uint8

const (
	queryKey      queryKind = iota // the entry of span.From
	queryRawValue                  // its value
	queryTree                      // the entries with the prefix span.From
	queryNames                     // their keys, up to the separator
	querySessions                  // the sessions in the span
)

// answer is the result of a query. It is immutable.
type answer struct {
	body  []byte // nil if nothing was found
	index uint64
	age   time.Duration // how old the result of a stale read may be
}

// serveQuery responds to a query. If the program already has the current index, it first waits for a change.
func (r *request) serveQuery(q query) error {
	knownIndex, wait, badBlocking := r.parseBlockingParams()
	stale, badConsistency := r.allowsStale()
	if err := cmp.Or(badBlocking, badConsistency); err != nil {
		return err
	}
	q.user = r.user
	q.allowsStaleRead = stale
	q.indentsJSON = r.query.Has("pretty")
	if knownIndex != 0 {
		return r.serveBlockingQuery(q, knownIndex, wait)
	}
	read, err := r.reads.join(r.ctx, q, r.user.Client, time.Now())
	if err != nil {
		return err
	}
	defer r.reads.leave(read)
	r.sendAnswer(q.kind, read.answer)
	return nil
}

func (r *request) serveBlockingQuery(q query, knownIndex uint64, wait time.Duration) error {
	arrived := time.Now()
	watch, err := r.watches.acquire(q)
	if err != nil {
		return err
	}
	defer r.watches.release(watch)
	waiting, cancel := context.WithTimeout(r.ctx, wait)
	defer cancel()
	for {
		state := watch.state.Load()                    // before the read, so that we miss no change after it
		if errors.Is(state.err, clients.ErrIsolated) { // fail now: a lock could expire while the read waits for a replica
			return state.err
		}
		if state.index.Load() != knownIndex || waiting.Err() != nil {
			// A stale read must use the replica of the watch. Others may not have the change yet.
			read, err := r.reads.join(r.ctx, q, cmp.Or(state.client, r.user.Client), laterTime(arrived, state.publishedAt))
			if err != nil {
				return err
			}
			state.index.Store(read.answer.index)
			if read.answer.index != knownIndex || waiting.Err() != nil {
				defer r.reads.leave(read)
				r.sendAnswer(q.kind, read.answer)
				return nil
			}
			r.reads.leave(read)
		}
		if state.err != nil {
			return state.err
		}
		select {
		case <-state.changed:
		case <-waiting.Done():
		}
	}
}

func laterTime(a, b time.Time) time.Time {
	if a.After(b) {
		return a
	}
	return b
}

// parseBlockingParams returns the query parameters "index" and "wait". wait defaults to waitDefault and is limited to
// waitMax.
func (r *request) parseBlockingParams() (index uint64, wait time.Duration, err error) {
	wait, err = r.durationParam("wait", waitDefault)
	if err == nil && r.query.Get("index") != "" {
		index, err = r.uintParam("index")
	}
	return index, min(wait, waitMax), err
}

// allowsStale reports whether the answer may come from the nearest replica. Only a linearizable read is sure to keep
// within max_stale.
func (r *request) allowsStale() (bool, error) {
	_, err := r.durationParam("max_stale", 0)
	err = cmp.Or(err, r.checkExclusiveParams("stale", "consistent"), r.checkExclusiveParams("stale", "leader"))
	return r.query.Has("stale") && r.query.Get("max_stale") == "", err
}

func (r *request) sendAnswer(kind queryKind, a answer) {
	if a.age < 0 { // the header must be a number
		a.age = 24 * time.Hour
	}
	r.w.Header().Set("X-Consul-LastContact", strconv.FormatInt(a.age.Milliseconds(), 10))
	r.w.Header().Set("X-Consul-Index", strconv.FormatUint(a.index, 10))
	switch {
	case a.body == nil:
		httpgate.Send(r.w, http.StatusNotFound, "text/plain; charset=utf-8", nil)
	case kind == queryRawValue:
		r.w.Header().Set("Content-Security-Policy", "sandbox")
		httpgate.Send(r.w, http.StatusOK, "text/plain", a.body)
	default:
		httpgate.Send(r.w, http.StatusOK, "application/json", a.body)
	}
}
