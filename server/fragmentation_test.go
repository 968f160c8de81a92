package server

import (
	"fmt"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
	"weak"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/replica"
	"github.com/epaxos/epaxos/storage"
)

// These tests cover rule U23.

func TestOnlyLastingFragmentationCounts(t *testing.T) {
	const limit, seconds = 600, 4
	for name, test := range map[string]struct {
		live   int64
		unused [4]int64 // in the course of each cycle of the collector
		want   int
	}{
		"pages that stay unused":      {250, [4]int64{150, 150, 150, 150}, seconds},
		"pages that new objects fill": {250, [4]int64{200, 250, 150, 20}, 0},
		"few unused pages":            {350, [4]int64{100, 100, 100, 100}, 0},
		"a nearly full heap":          {490, [4]int64{20, 20, 20, 20}, seconds},
		"plenty of memory":            {150, [4]int64{140, 140, 140, 140}, 0},
	} {
		var m fragmentationMonitor
		got := 0
		for i := range seconds * time.Second / heapCheckInterval {
			if evict, _ := m.update(i*heapCheckInterval, test.live+int64(i/4%2), test.unused[i%4], limit); evict {
				got++
				require.Positive(t, m.lostBytes, "it must still count for a shortage")
			}
		}
		require.Equal(t, test.want, got, name)
	}
}

// Rule U19. The heap grew by a quarter of the limit in the second after a defragmentation.
func TestNearlyFullHeapDoesNotWaitForTheNextEviction(t *testing.T) {
	const limit, unused = 600, 150
	m := fragmentationMonitor{unusedBytes: unused}
	for i, step := range []struct {
		live              int64
		evict, defragment bool
	}{{300, true, true}, {310, false, false}, {360, true, false}, {370, false, false}, {300, false, false}, {380, false, false}} {
		evict, defragment := m.update(time.Duration(i)*heapCheckInterval, step.live, unused, limit)
		require.Equal(t, step.evict, evict, "violation of boundedness: eviction in step %d", i)
		require.Equal(t, step.defragment, defragment, "violation of progress: defragmentation in step %d", i)
	}
	_, defragment := m.update(defragmentInterval, 390, unused, limit)
	require.True(t, defragment, "violation of progress: the early eviction postpones the next defragmentation")
}

func TestFragmentationEvictsWaitingReads(t *testing.T) { checkEviction(t, 0, evictionLimit/2) }

// Rule U19.
func TestNearlyFullHeapEvictsWaitingReads(t *testing.T) { checkEviction(t, evictionLimit/8*7, 0) }

const evictionLimit = 256 << 20

func checkEviction(t *testing.T, liveBytes, unusedBytes int64) {
	synctest.Test(t, func(t *testing.T) {
		s := openIdleServer(t)
		time.Sleep(time.Second)
		members := s.status.Load().Members
		future := wire.ReadToken{HistoryID: members.HistoryID, Epoch: 1, Deps: epaxos.Dependencies{1 << 30}}
		evicted := map[string]int{}
		const limit = evictionLimit
		const many, kept = 2 * windowInitial, limit / keptMemoryDivisor / (2 * heapPageBytes) // half of many wait in the scheduler
		for user, count := range map[string]int{"heavy": many, "admin": many, "light": kept} {
			for range count {
				read := &replica.Read{
					User: user, Consistency: wire.SessionConsistency, Token: future, Footprint: epaxos.Footprint{{Mode: epaxos.Read}},
				}
				s.enqueue(&call{read: read, done: func(reply Reply, err error) {
					if a := answerOf(reply, err); a.Code == wire.CodeOverloaded && a.Retry && reply.Outcome == NotApplied {
						evicted[user]++
					}
				}})
			}
		}
		time.Sleep(time.Second)
		s.inbox.runOnLoop(func() {
			s.config.MemoryBytes, s.config.UnusedHeapBytes = limit, func() int64 { return unusedBytes }
			s.config.LiveHeapBytes = func() int64 { return liveBytes + s.now().Milliseconds() }
		})
		time.Sleep(5 * time.Second)
		s.inbox.runOnLoop(func() {}) // orders the writes of the event loop before our reads
		require.Equal(t, map[string]int{"heavy": many - kept}, evicted, "violation of boundedness: waiting reads")
	})
}

// endlessSnapshot is a state with scans that only end if their read must.
type endlessSnapshot struct {
	slowSnapshot

	yield func() error
}

func (s *endlessSnapshot) SetYield(yield func() error) { s.yield = yield }

func (s *endlessSnapshot) ScanHeads(_, _ []byte, _ storage.HeadVisitor) (err error) {
	for ; err == nil; err = s.yield() {
		time.Sleep(10 * time.Millisecond)
	}
	return err
}

// unsavedPuts returns count writes with the prefix "h", one with the prefix "l", and a pointer to one of the former.
func unsavedPuts(count int) (state.Unsaved, weak.Pointer[byte]) {
	s, value := state.New(&busySnapshot{}), make([]byte, 64)
	for i := range count {
		s.Put(epaxos.SpaceState, fmt.Sprint("h", i), value)
	}
	s.Put(epaxos.SpaceState, "l", nil)
	return s.Unsaved(), weak.Make(&value[0])
}

func TestFragmentationEvictsLongReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := openIdleServer(t)
		var (
			mu       sync.Mutex
			evicted  = map[string]int{}
			states   atomic.Int64
			hasEnded atomic.Bool
			value    weak.Pointer[byte]
		)
		defer hasEnded.Store(true)
		start := func(user string, count int, unsaved state.Unsaved) {
			payload := wire.AppendOp(nil, &wire.Op{Kind: wire.OpRange, Key: []byte(user[:1]), End: []byte(user)})
			footprint, err := s.machine.Footprint(payload)
			assert.NoError(t, err)
			for range count {
				c := &call{read: &replica.Read{User: user, Payload: payload, Footprint: footprint}, clientNotReading: hasEnded.Load}
				c.id = epaxos.ProposalID(states.Add(1))
				c.done = func(reply Reply, err error) {
					mu.Lock()
					defer mu.Unlock()
					if a := answerOf(reply, err); a.Code == wire.CodeOverloaded && a.Retry && reply.Outcome == NotApplied {
						evicted[user]++
					}
				}
				snapshot := &endlessSnapshot{slowSnapshot: slowSnapshot{openCount: &states}}
				s.startQuery(c, &replica.Answer{Snapshot: snapshot, Unsaved: unsaved}, Reply{})
			}
		}
		s.inbox.runOnLoop(func() {
			var unsaved state.Unsaved
			unsaved, value = unsavedPuts(1500)
			start("admin", 1, nil)      // runs
			start("heavy", 2, unsaved)  // both run
			start("light", 10, unsaved) // some run, and some wait
			start("many", 20, nil)
			start("heavy", 1, nil)
			start("admin", 1, unsaved)
			start("admin", 20, nil)
		})
		time.Sleep(time.Second)
		runtime.GC()
		require.NotNil(t, value.Value())
		s.queries.mu.Lock()
		ranAtFirst := map[string]int{"light": s.queries.running.Held("light"), "many": s.queries.running.Held("many")}
		s.queries.mu.Unlock()
		require.Positive(t, ranAtFirst["light"])
		s.inbox.runOnLoop(func() {
			s.config.MemoryBytes = 256 << 20
			s.evictRequests(s.now())
		})
		time.Sleep(time.Second)
		runtime.GC()
		mu.Lock()
		assert.Equal(t, map[string]int{"heavy": 2, "many": 5}, evicted, "violation of boundedness: long reads")
		mu.Unlock()
		assert.Nil(t, value.Value(), "violation of boundedness: reads keep the writes of another user")

		s.inbox.runOnLoop(func() { s.evictRequests(s.now()) })
		time.Sleep(time.Second)
		mu.Lock()
		want := map[string]int{"heavy": 2, "light": ranAtFirst["light"], "many": 5 + ranAtFirst["many"]}
		assert.Equal(t, want, evicted, "violation of boundedness: reads that run during two defragmentations")
		mu.Unlock()

		hasEnded.Store(true)
		time.Sleep(time.Minute)
		synctest.Wait()
		require.Zero(t, states.Load())
		require.Zero(t, s.queries.memory.Total())
		require.Empty(t, s.queries.pinned)
		require.Empty(t, s.queries.open)
	})
}

func TestKeptCallsPinLittleMemory(t *testing.T) {
	const keptBytes = 8 << 20
	for size, spanBytes := range map[int]int{64: 8 << 10, 1281: 16 << 10, 6912: 48 << 10, 27264: 80 << 10} {
		calls, payload := callTable{open: map[epaxos.ProposalID]*call{}}, make([]byte, size)
		for id := range epaxos.ProposalID(2000) {
			calls.open[id] = &call{id: id, request: epaxos.Request{User: "eve", Payload: payload}}
		}
		calls.evictOlderThan(1, keptBytes, func(string) bool { return false })
		require.False(t, calls.open[50].evicted)
		require.True(t, calls.open[epaxos.ProposalID(keptBytes/spanBytes)].evicted, "payloads of %d bytes", size)

		calls.evictOlderThan(1, 0, func(string) bool { return false })
		require.False(t, calls.open[0].evicted, "the oldest call must make progress")
	}
}

func TestColumnsOfAWatchTokenCountAsPages(t *testing.T) {
	token := wire.WatchToken{Delivered: wire.InstanceSet{Epoch: 1}}
	pinnedBytes := func() int {
		return (&call{poll: &replica.Poll{Request: wire.WatchRequest{Token: wire.AppendWatchToken(nil, &token)}}}).pinnedBytesMax()
	}
	before := pinnedBytes()
	for id := range epaxos.ReplicaID(7) {
		column := wire.InstanceColumn{Replica: id + 1, Above: []wire.InstanceRun{{First: 5, Last: 5}}}
		token.Delivered.Columns = append(token.Delivered.Columns, column)
	}
	require.Equal(t, before+7*heapPageBytes, pinnedBytes())
}

func TestWaitingKeepAliveKeepsNothingOfItsClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, blocked := openIdleServer(t), make(chan struct{})
		defer close(blocked)
		go s.inbox.runOnLoop(func() { <-blocked })
		time.Sleep(time.Second)
		op := wire.SessionOp{Kind: wire.SessionKeepAlive, Holder: "a text that the replica does not need"}
		r := gateway.Request{
			Kind: wire.RequestSession, Session: epaxos.SessionID{1}, Payload: wire.AppendSessionOp(nil, &op),
			Token: make([]byte, 100),
		}
		payload, token := weak.Make(&r.Payload[0]), weak.Make(&r.Token[0])
		proposer{s}.Propose(r, func(gateway.Answer) {})
		runtime.GC()
		require.Nil(t, payload.Value())
		require.Nil(t, token.Value())
		require.NotContains(t, string(s.inbox.waiting.calls[0].request.Payload), op.Holder)
	})
}

// Rule U19. Six such reads and their garbage took 100 MiB, and the next call was too late.
func TestNearlyFullHeapEndsRunningReadsAtOnce(t *testing.T) {
	q := newQueryPool(1 << 20)
	var queries []*query
	for id := range 3 {
		c := &call{id: epaxos.ProposalID(id), read: &replica.Read{User: "heavy"}}
		queries = append(queries, &query{call: c, writes: &pinnedUnsavedWrites{}, isRunning: true})
		q.open[queries[id]] = struct{}{}
	}
	q.evict(0, 2*evictionLimit, false)
	q.evict(heapCheckInterval, evictionLimit/keptQueryMemoryDivisor, true) // it must spare the read that fits
	for i, one := range queries {
		require.Equal(t, i > 0, one.evicted.Load(), "violation of boundedness: read %d", i)
	}
}
