package consul

import (
	"cmp"
	"context"
	"errors"
	"hash/maphash"
	"iter"
	"net/http"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
	"github.com/epaxos/epaxos/clients"
)

const (
	pairOverheadBytes = 256 // what a key with its value adds to an answer, besides their lengths
	nameOverheadBytes = 16  // the same for a name in a list of keys
)

// errNeedsSnapshot means that one page is not sufficient to answer a query.
var errNeedsSnapshot = errors.New("the read needs a snapshot")

// reader is one attempt to answer a query from the state of one moment.
type reader struct {
	query
	ctx      context.Context
	client   *clients.Client
	snapshot *clients.Snapshot // if nil, the answer must fit into one page
	memory   *memory.Reservation

	contentHash    *maphash.Hash // the keys and versions that determine the index
	singleKeyIndex uint64        // only set if the query is for one key that exists
	stateAge       time.Duration
}

// read implements readFunc.
func (h *Handler) read(ctx context.Context, key readKey, reserved *memory.Reservation) (answer, error) {
	r := reader{query: key.query, ctx: ctx, client: key.client, memory: reserved, contentHash: h.indexes.newContentHash()}
	if key.withSnapshot {
		snapshot, release, err := h.createSnapshot(ctx, key.user, key.client)
		if err != nil {
			return answer{}, err
		}
		defer release()
		r.snapshot = snapshot
	}
	body, err := r.readBody()
	if err != nil {
		return answer{}, err
	}
	if r.singleKeyIndex == 0 {
		r.singleKeyIndex = h.indexes.indexOf(key.query, r.contentHash)
	}
	return answer{body: body, index: r.singleKeyIndex, age: r.stateAge}, nil
}

// createSnapshot waits until the user may have another snapshot, and creates it. release does not wait, because it must
// reach all replicas, and one may be far away or down.
func (h *Handler) createSnapshot(
	ctx context.Context, user *agent.User, client *clients.Client,
) (snapshot *clients.Snapshot, release func(), err error) {
	value, _ := h.snapshotSlots.LoadOrStore(user, make(chan struct{}, snapshotsPerUserMax))
	slots := value.(chan struct{})
	waiting, cancel := context.WithTimeout(ctx, contentionTimeout)
	defer cancel()
	select {
	case slots <- struct{}{}:
	case <-waiting.Done():
		return nil, nil, errorf(http.StatusTooManyRequests,
			"Too many reads of large trees: try again later, or use a longer prefix")
	}
	detached := context.WithoutCancel(ctx) // always release the snapshot, since a cluster can only have a few
	if snapshot, err = client.CreateSnapshot(detached, time.Minute); err != nil {
		<-slots
		return nil, nil, err
	}
	return snapshot, func() {
		go func() {
			_ = snapshot.Release(detached) // if this fails, the snapshot expires
			<-slots
		}()
	}, nil
}

// readBody returns the body of the answer, or nil if nothing was found.
func (r *reader) readBody() ([]byte, error) {
	switch r.kind {
	case queryKey, queryRawValue:
		return r.readKey()
	case queryTree:
		return r.readTree()
	case queryNames:
		return r.readNames()
	default:
		return r.readSessions()
	}
}

// readKey returns the answer for a single key. It only reads the key's markers if it needs them to tell whether the
// holder is alive, because a range read can be as expensive as a write.
func (r *reader) readKey() ([]byte, error) {
	result, err := r.client.Get(r.ctx, r.span.From, r.consistency())
	r.stateAge = result.Age
	if err != nil || !result.Found {
		return nil, err
	}
	e := parseEntry(r.span.From, result.Value, result.Version)
	if e.usesLockMarker() {
		entries, err := r.readEntries()
		if len(entries) == 0 {
			return nil, err
		}
		e = entries[0]
	} else if err := r.reserve(len(result.Value)); err != nil {
		return nil, err
	}
	r.singleKeyIndex = e.modifyIndex
	if r.kind == queryRawValue {
		return append([]byte{}, e.value...), nil
	}
	return marshal([]kvPair{e.toKVPair()}, r.indentsJSON)
}

func (r *reader) readTree() ([]byte, error) {
	entries, err := r.readEntries()
	if len(entries) == 0 {
		return nil, err
	}
	pairs := make([]kvPair, len(entries))
	for i, e := range entries {
		pairs[i] = e.toKVPair()
		addToHash(r.contentHash, e.key, e.modifyIndex)
	}
	return marshal(pairs, r.indentsJSON)
}

func (r *reader) readEntries() ([]entry, error) {
	pairs, err := r.readPairs(pairBytes)
	if err != nil {
		return nil, err
	}
	return entriesOf(pairs), nil
}

// readPairs reads the span of the query, and reserves the size of each pair.
func (r *reader) readPairs(sizeOf func(clients.Pair) int) ([]clients.Pair, error) {
	var pairs []clients.Pair
	for pair, err := range r.scan(r.span) {
		if err = cmp.Or(err, r.reserve(sizeOf(pair))); err != nil {
			return nil, err
		}
		pairs = append(pairs, pair)
	}
	return pairs, nil
}

// readNames lists the keys of the tree, each up to the first separator after the prefix.
func (r *reader) readNames() ([]byte, error) {
	prefix, names := r.span.From, []string{}
	for pair, err := range r.scan(r.span, clients.FirstKeyPerFolder(prefix, r.separator)) {
		if err != nil {
			return nil, err
		}
		name, version := pair.Key, pair.Version
		if folder, _, found := strings.Cut(name[len(prefix):], r.separator); found && r.separator != "" {
			name, version = prefix+folder+r.separator, 0
		}
		visible := !isHiddenKey(pair.Key)
		if !visible && !isHiddenKey(name) { // the delay marker of a deleted key may be all that is left of a folder
			if visible, err = r.hasVisibleKey(name); err != nil {
				return nil, err
			}
		}
		if visible || strings.HasSuffix(name, lockMarker) {
			addToHash(r.contentHash, name, version)
		}
		if visible {
			if err := r.reserve(escapedBytes(name) + nameOverheadBytes); err != nil {
				return nil, err
			}
			names = append(names, name)
		}
	}
	if len(names) == 0 && prefix != "" {
		return nil, nil
	}
	return marshal(names, r.indentsJSON)
}

// hasVisibleKey reports whether a folder has a key that the API shows.
func (r *reader) hasVisibleKey(folder string) (bool, error) {
	const pageKeys = 64
	if r.snapshot == nil {
		return false, errNeedsSnapshot
	}
	for _, span := range treeSpans(folder) {
		for pair, err := range r.scan(span, clients.KeysOnly(), clients.Limit(pageKeys)) {
			if err != nil || !isHiddenKey(pair.Key) {
				return err == nil, err
			}
		}
	}
	return false, nil
}

func (r *reader) readSessions() ([]byte, error) {
	pairs, err := r.readPairs(func(p clients.Pair) int { return sessionBytes(p.Value) + pairOverheadBytes })
	if err != nil {
		return nil, err
	}
	sessions := []session{}
	for _, pair := range pairs {
		if s := storedSessionOf(pair.Value, pair.Version); s != nil {
			sessions = append(sessions, s.session)
			addToHash(r.contentHash, pair.Key, pair.Version)
		}
	}
	return marshal(sessions, r.indentsJSON)
}

// scan iterates over the keys of a span at one moment. Without a snapshot, they must fit into one page.
func (r *reader) scan(span clients.Span, options ...clients.RangeOption) iter.Seq2[clients.Pair, error] {
	if r.snapshot != nil {
		return r.snapshot.Scan(r.ctx, span, options...)
	}
	return func(yield func(clients.Pair, error) bool) {
		page, err := r.client.Range(r.ctx, span, append(options, r.consistency())...)
		r.stateAge = page.Age
		if page.More() {
			err = errNeedsSnapshot
		}
		if err != nil {
			yield(clients.Pair{}, err)
			return
		}
		for _, pair := range page.Pairs {
			if !yield(pair, nil) {
				return
			}
		}
	}
}

func (r *reader) consistency() clients.Consistency {
	if r.allowsStaleRead {
		return clients.Stale
	}
	return clients.Linearizable
}

// reserve reserves memory for something that was read, and for its part of the answer.
func (r *reader) reserve(bytes int) error {
	switch {
	case r.memory.Bytes()/bufferCopies+bytes > readBytesMax:
		return errorf(http.StatusRequestEntityTooLarge,
			"Result too large, max size: %d bytes: use a longer prefix", readBytesMax)
	case !r.memory.TryGrow(bufferCopies * bytes):
		return errOutOfMemory
	}
	return nil
}

func pairBytes(p clients.Pair) int { return escapedBytes(p.Key) + len(p.Value) + pairOverheadBytes }

// jsonEscapeBytesMax is the length of the longest escape sequence for one byte in JSON.
const jsonEscapeBytesMax = len(`\u0000`)

// escapedBytes estimates the length of a text in JSON. It ignores the escape sequences that only double their byte.
func escapedBytes(text string) int {
	size := len(text)
	for _, c := range text {
		if c < ' ' || c == '<' || c == '>' || c == '&' || c == utf8.RuneError {
			size += jsonEscapeBytesMax - 1
		}
	}
	return size
}
