package server

import (
	"cmp"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// Go does not move objects, and only reuses a page of its heap for objects of the same size. So a user can make each
// short key that we hold keep 8 KiB, by surrounding it with garbage. No share can count that. Instead, we measure it,
// and release most such objects if it becomes too much (docs/protocol.md, rule U23).

const (
	// defragmentInterval is the shortest time between two evictions, unless the heap has become nearly full.
	defragmentInterval = time.Second
	// evictedAgeMin is the age below which a call in the callTable is never evicted.
	evictedAgeMin = 500 * time.Millisecond
	// The older calls of a user may keep this part of the memory in the worst case.
	keptMemoryDivisor = 32
	// Its long reads may keep this part.
	keptQueryMemoryDivisor = 16
	// After oversizedQueriesMax reads of a user have not fit, we do not spend time on its later ones.
	oversizedQueriesMax = 8
	// preparedScanBytesMax is the worst case for the keys that state.PrepareQuery keeps for a long read.
	preparedScanBytesMax = 1 << 20
	// runningQueryBytes is about what the most expensive reads of the key-value store allocate.
	runningQueryBytes = 10 << 20
)

var errEvicted = errors.New("the replica needs the memory of this request: send it again")

// fragmentationMonitor decides when the replica defragments its heap. Only the event loop uses it.
type fragmentationMonitor struct {
	liveBytes, unusedBytes int64 // the last measurement
	// lostBytes is what was still unused at the end of the last cycle of the collector. Within a cycle, much more can be
	// unused, but new objects fill it.
	lostBytes     int64
	isHandled     bool          // whether an eviction has followed this cycle
	nextAt        time.Duration // see defragmentInterval
	wasNearlyFull bool          // at the last eviction
}

// update reports whether the caller must evict requests, because the heap is fragmented or nearly full, and whether it
// must also defragment the heap.
func (m *fragmentationMonitor) update(now time.Duration, liveBytes, unusedBytes, limit int64) (evict, defragment bool) {
	if liveBytes != m.liveBytes { // a collection has ended
		m.lostBytes, m.isHandled = m.unusedBytes, false
	}
	m.liveBytes, m.unusedBytes, m.lostBytes = liveBytes, unusedBytes, min(m.lostBytes, unusedBytes)
	isDue, nearlyFull := !m.isHandled && now >= m.nextAt, m.isNearlyFull(limit)
	defragment = isDue && m.isFragmented(limit)
	// An eviction for fragmentation alone spares running reads, and the heap can overflow before the next one is due.
	if evict = defragment || nearlyFull && (isDue || !m.wasNearlyFull); evict {
		m.wasNearlyFull = nearlyFull
	}
	if evict && isDue {
		m.nextAt, m.isHandled = now+defragmentInterval, true
	}
	return evict, defragment
}

func (m *fragmentationMonitor) isFragmented(limit int64) bool {
	return m.lostBytes > limit/6 && m.liveBytes+m.lostBytes > limit/2
}

func (m *fragmentationMonitor) isNearlyFull(limit int64) bool {
	return m.liveBytes+m.lostBytes > limit/6*5
}

// evictRequests ends the requests with which restricted users keep much memory. A shortage alone takes nothing back, so
// a user could fill its shares before it, and add what no share counts (rule U19).
func (s *Server) evictRequests(now time.Duration) {
	s.calls.evictOlderThan(now-evictedAgeMin, int(s.config.MemoryBytes/keptMemoryDivisor), s.isAdmin)
	nearlyFull := s.fragmentation.isNearlyFull(s.config.MemoryBytes)
	s.queries.evict(now, int(s.config.MemoryBytes/keptQueryMemoryDivisor), nearlyFull)
	if nearlyFull {
		s.log.Warn("the heap is nearly full, so the replica drops waiting requests: raise limits.memory")
	}
}

// defragment releases the other small objects that users can make the replica keep.
func (s *Server) defragment() {
	s.log.Warn("the heap is fragmented, so the replica drops caches and waiting requests: raise limits.memory")
	s.instruments.defragmentations.Inc()
	s.node.Defragment()
	s.store.ShrinkCaches()
	go s.gateway.Defragment()
}

// evictOlderThan makes expireCalls end the calls of restricted users that have arrived before this time. Each user
// keeps its oldest one, and further ones within keptBytes. Polls count separately, because they are old by design.
func (c *callTable) evictOlderThan(at time.Duration, keptBytes int, isAdmin func(user string) bool) {
	var old []*call
	for _, one := range c.open {
		if user := one.user(); one.progress.arrivedAt < at && one.class != classKeepAlive && user != "" && !isAdmin(user) {
			old = append(old, one)
		}
	}
	slices.SortFunc(old, func(a, b *call) int { return cmp.Compare(a.id, b.id) })
	type account struct {
		user   string
		isPoll bool
	}
	pinned := map[account]int{}
	for _, one := range old {
		a := account{one.user(), one.poll != nil}
		isOldest := pinned[a] == 0
		if pinned[a] <= keptBytes { // the estimate can be slow
			pinned[a] += one.pinnedBytesMax()
		}
		one.evicted = !isOldest && pinned[a] > keptBytes
	}
}

// pinnedBytesMax estimates how much of the heap a call keeps if each of its objects is surrounded by garbage.
func (c *call) pinnedBytesMax() int {
	bytes := 2 * heapPageBytes // for its token and its structs
	if c.poll != nil {
		r := &c.poll.Request
		// The bounds and the token are also in the payload, and the index has a prefix.
		return bytes + heapPageBytes + spanBytesMax(len(r.From)) + spanBytesMax(len(r.End)) + spanBytesMax(len(r.Token)) +
			spanBytesMax(len(r.From)+len(r.End)+len(r.Token)) + decodedTokenBytesMax(r.Token)
	}
	footprint, payload := cmp.Or(c.confirmsFor, c).footprintAndPayload()
	for i := range footprint {
		if a := &footprint[i]; a.Space != epaxos.SpaceSession {
			bytes += spanBytesMax(len(a.Key)) + spanBytesMax(len(a.End))
		}
	}
	return bytes + spanBytesMax(len(payload))
}

// decodedTokenBytesMax is like pinnedBytesMax for the objects whose number and sizes a watch token determines.
func decodedTokenBytesMax(encoded []byte) int {
	const runBytes = 16
	token, err := wire.DecodeWatchToken(encoded)
	if err != nil {
		return 0 // a new watch has no token
	}
	bytes := spanBytesMax(len(token.Cursor))
	for _, column := range token.Delivered.Columns {
		bytes += spanBytesMax(cap(column.Above) * runBytes)
	}
	return bytes
}

// unsavedBytesMax is like pinnedBytesMax for unsaved writes, whose keys and values are separate objects.
func unsavedBytesMax(u state.Unsaved) int {
	objects := 2 * len(u)
	return min(objects*heapPageBytes+spanFactorMax*u.Bytes(), objects*largestSpanBytes)
}

// These figures are from the size classes of Go's allocator. A span is a run of pages with objects of one size.
const (
	heapPageBytes    = 8 << 10
	largestSpanBytes = 10 * heapPageBytes
	spanFactorMax    = 13 // how much larger than one of its objects a span of several pages can be
)

// spanBytesMax returns an upper bound for the pages that an object of this size shares with others.
func spanBytesMax(size int) int {
	switch {
	case size == 0 || size > 4*heapPageBytes:
		return 0
	case size <= 1280:
		return heapPageBytes
	default:
		return min(spanFactorMax*size, largestSpanBytes)
	}
}

// evict ends long reads of restricted users, whether they wait or run. Each user keeps the oldest ones that fit into
// keptBytes. These release the unsaved writes that they do not need.
//
// We cannot count what the state machine and the store allocate for a running read. So it also ends if it was already
// running at a call defragmentInterval ago. If there is no time to wait for this, it counts as runningQueryBytes.
func (q *queryPool) evict(now time.Duration, keptBytes int, isUrgent bool) {
	q.mu.Lock()
	pinned := map[string]int{}
	byArrival := func(a, b *query) int { return cmp.Compare(a.call.id, b.call.id) }
	for _, one := range slices.SortedFunc(maps.Keys(q.open), byArrival) {
		user, bytes := one.call.user(), preparedScanBytesMax
		isRestricted := !one.admin && user != ""
		if isRestricted && one.evictAt != 0 && now >= one.evictAt {
			one.evicted.Store(true)
			continue
		}
		if one.isRunning && one.evictAt == 0 {
			one.evictAt = now + defragmentInterval
		}
		if one.isRunning && isUrgent {
			bytes += runningQueryBytes
		}
		if pinned[user]+bytes <= keptBytes {
			q.narrowWrites(one)
			bytes += one.call.pinnedBytesMax() + unsavedBytesMax(one.writes.unsaved)
		}
		if pinned[user]+bytes > keptBytes {
			one.evicted.Store(isRestricted)
			bytes = keptBytes / oversizedQueriesMax
		}
		pinned[user] += bytes
	}
	var cancelled []*query
	q.waiting.DeleteFunc(func(one *query) bool {
		if !one.evicted.Load() {
			return false
		}
		q.remove(one)
		cancelled = append(cancelled, one)
		return true
	})
	q.mu.Unlock()
	for _, one := range cancelled {
		one.refuse(errEvicted)
	}
}

// narrowWrites makes a read keep only the unsaved writes that it needs. A running read releases the others when it
// calls state.Query. mu must be held.
func (q *queryPool) narrowWrites(one *query) {
	narrowed := one.narrow(one.writes.unsaved)
	if len(narrowed) == len(one.writes.unsaved) {
		return
	}
	q.releaseWrites(one)
	one.writes = &pinnedUnsavedWrites{unsaved: narrowed, bytes: narrowed.Bytes(), readCount: 1}
	q.memory.Add(one.call.user(), one.writes.bytes)
}
