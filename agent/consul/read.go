package consul

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
)

const (
	waitDefault = 5 * time.Minute
	waitMax     = 10 * time.Minute

	largeReadsMax     = 4        // concurrent large reads of one user; each one needs a snapshot
	largeReadBytesMax = 64 << 20 // size of one large read
	pairOverheadBytes = 256      // bytes that each key adds to the size of a read
	indexesPerUserMax = 1 << 16  // entries of one user in indexTable
)

// spanReader returns the content of a span, and its index.
type spanReader[T any] func(*clients.Client, clients.Span) (content []T, index uint64, err error)

// runBlockingQuery executes a query. If the program already has the current index, it first waits for a change of the
// span.
func runBlockingQuery[T any](r *request, span clients.Span, read spanReader[T]) ([]T, error) {
	known, wait, err := r.parseBlockingParams()
	if err != nil {
		return nil, err
	}
	var f *sharedWatch
	if known != 0 {
		if f, err = r.watches.acquire(r.user, span, r.consistency() == clients.Stale); err != nil {
			return nil, err
		}
		defer r.watches.release(f)
	}
	waiting, cancel := context.WithTimeout(r.ctx, wait)
	defer cancel()
	for before := r.memory.Held(); ; {
		var watch watchState
		if f != nil {
			watch = *f.state.Load() // before the read, so that we miss no change after it
		}
		if errors.Is(watch.err, clients.ErrIsolated) { // fail now: a lock could expire while the read waits for a replica
			return nil, watch.err
		}
		// A stale read must use the replica of the watch. Others may not have the change yet.
		content, index, err := read(cmp.Or(watch.client, r.user.Client), span)
		switch {
		case err != nil:
			return nil, err
		case index != known || waiting.Err() != nil:
			r.w.Header().Set("X-Consul-Index", strconv.FormatUint(index, 10))
			return content, nil
		case watch.err != nil:
			return nil, watch.err
		}
		r.releaseLargeReadSlot()
		r.memory.Set(before)
		select {
		case <-watch.changed:
		case <-waiting.Done():
		}
	}
}

// parseBlockingParams returns the query parameters "index" and "wait". wait defaults to waitDefault and is limited to
// waitMax.
func (r *request) parseBlockingParams() (index uint64, wait time.Duration, err error) {
	if text := r.query.Get("wait"); text != "" {
		if wait, err = time.ParseDuration(text); err != nil || wait < 0 {
			return 0, 0, errorf(http.StatusBadRequest, "Invalid wait time: must be a duration such as 30s")
		}
	}
	if r.query.Get("index") != "" {
		index, err = r.uintParam("index")
	}
	return index, min(cmp.Or(wait, waitDefault), waitMax), cmp.Or(err, r.checkExclusiveParams("stale", "consistent"))
}

func (r *request) consistency() clients.Consistency {
	if r.query.Has("stale") {
		return clients.Stale
	}
	return clients.Linearizable
}

// setAgeHeader reports to the program how old a stale result can be. It must be a number, so an unknown age is a day.
func (r *request) setAgeHeader(age time.Duration) {
	if age < 0 {
		age = 24 * time.Hour
	}
	r.w.Header().Set("X-Consul-LastContact", strconv.FormatInt(age.Milliseconds(), 10))
}

// readRange reads all keys of a span at one moment. If they do not fit into a page, it uses a snapshot.
func (r *request) readRange(
	client *clients.Client, span clients.Span, options ...clients.RangeOption,
) (pairs []clients.Pair, err error) {
	page, err := client.Range(r.ctx, span, append(options, r.consistency())...)
	if err != nil || !page.More() {
		r.setAgeHeader(page.Age)
		return page.Pairs, cmp.Or(err, r.reservePairs(page.Pairs...))
	}
	if err := r.acquireLargeReadSlot(); err != nil {
		return nil, err
	}
	detached := context.WithoutCancel(r.ctx) // always release the snapshot, since a cluster can only have a few
	snapshot, err := client.CreateSnapshot(detached, time.Minute)
	if err != nil {
		return nil, err
	}
	defer snapshot.Release(detached) //nolint:errcheck // a snapshot expires anyway
	size := 0
	for pair, err := range snapshot.Scan(r.ctx, span, options...) {
		if err != nil {
			return nil, err
		}
		if size += pairBytes(pair); size > largeReadBytesMax {
			return nil, errorf(http.StatusRequestEntityTooLarge,
				"Result too large, max size: %d bytes: use a longer prefix", largeReadBytesMax)
		}
		if err := r.reservePairs(pair); err != nil {
			return nil, err
		}
		pairs = append(pairs, pair)
	}
	return pairs, nil
}

// reservePairs reserves memory for keys that were read, and for their part of the response.
func (r *request) reservePairs(pairs ...clients.Pair) error {
	size := 0
	for _, p := range pairs {
		size += pairBytes(p)
	}
	return r.reserveMemory(bufferCopies * size)
}

func pairBytes(p clients.Pair) int { return len(p.Key) + len(p.Value) + pairOverheadBytes }

func (r *request) acquireLargeReadSlot() error {
	value, _ := r.largeReadSlots.LoadOrStore(r.user, make(chan struct{}, largeReadsMax))
	semaphore := value.(chan struct{})
	ctx, cancel := context.WithTimeout(r.ctx, retryTimeout)
	defer cancel()
	select {
	case semaphore <- struct{}{}:
		r.largeReadSlot = semaphore
		return nil
	case <-ctx.Done():
		return errorf(http.StatusTooManyRequests, "Too many reads of large trees: try again later, or use a longer prefix")
	}
}

// releaseLargeReadSlot frees the request's slot for large reads, if it has one. It must be called when the result of
// readRange is no longer needed.
func (r *request) releaseLargeReadSlot() {
	if r.largeReadSlot != nil {
		<-r.largeReadSlot
		r.largeReadSlot = nil
	}
}

// indexTable issues the indexes of prefixes and missing keys, for which the cluster has no version. A span gets a
// higher index whenever we see a different content. Indexes follow the clock, so they also grow across restarts, and
// two agents are unlikely to use the same one.
type indexTable struct {
	seed maphash.Seed

	mu        sync.Mutex
	lastIndex uint64
	spans     map[string]map[uint64]spanIndex // indexes by user, and by the hash of the span
}

type spanIndex struct{ contentHash, index uint64 }

func newIndexTable() *indexTable {
	return &indexTable{seed: maphash.MakeSeed(), spans: map[string]map[uint64]spanIndex{}}
}

func (x *indexTable) indexOf(user string, span clients.Span, pairs []clients.Pair) uint64 {
	var content maphash.Hash
	content.SetSeed(x.seed)
	for _, p := range pairs {
		maphash.WriteComparable(&content, p.Key)
		maphash.WriteComparable(&content, p.Version)
	}
	name := maphash.Comparable(x.seed, span)

	x.mu.Lock()
	defer x.mu.Unlock()
	if known, ok := x.spans[user][name]; ok && known.contentHash == content.Sum64() {
		return known.index
	}
	if n := len(x.spans[user]); n == 0 || n >= indexesPerUserMax {
		// Forget all indexes of the user. Each blocking query then returns once without a change, which Consul allows.
		x.spans[user] = map[uint64]spanIndex{}
	}
	x.lastIndex = max(x.lastIndex+1, uint64(time.Now().UnixMicro()))
	x.spans[user][name] = spanIndex{content.Sum64(), x.lastIndex}
	return x.lastIndex
}
