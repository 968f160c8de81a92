package watch

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// checkSizes compares the counters of a journal with its contents and its limit.
func checkSizes(t *testing.T, j *Journal) {
	total, sizes := 0, make([]int, len(j.partitions))
	for _, s := range j.segments {
		total += s.setBytes()
		count := func(partition, bytes int) {
			if total += bytes; s.isOld {
				sizes[partition] += bytes
			}
		}
		for i := range s.entries {
			if len(s.changesOf(i)) == 0 {
				count(0, entryBytes)
			}
		}
		for _, c := range s.changes {
			count(j.partitionOf(c.Key), c.bytes())
		}
	}
	for i, p := range j.partitions {
		require.Equal(t, sizes[i], p.bytes)
	}
	require.Equal(t, total, j.bytes)
	require.LessOrEqual(t, total, max(j.bytesMax, j.segments[0].setBytes()), "violation of boundedness")
}

func heapInUse() int {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapInuse)
}

// The heap must not keep more than the journal counts, whatever was allocated next to its changes.
func TestChangesDoNotFragmentTheHeap(t *testing.T) {
	const bytesMax = 4 << 20
	for name, test := range map[string]struct{ neighbours, dropped int }{
		"garbage between the changes":     {neighbours: 15},
		"dropped changes of another user": {dropped: 15},
	} {
		t.Run(name, func(t *testing.T) {
			before := heapInUse()
			w := &Watches{journal: newJournal(bytesMax)}
			w.SetUsers([]wire.User{{Write: []string{"a", "b"}}})
			var garbage []execution.Change
			for slot := range epaxos.Slot(2000) {
				var changes []execution.Change
				for i := range 1 + test.neighbours + test.dropped {
					key := "ab"[min(i, 1):][:1] + strings.Repeat("x", 400)
					changes = append(changes, execution.Change{Key: key, Value: make([]byte, 500)})
				}
				garbage = append(garbage, changes...)
				w.journal.add(1, slot+1, changes[:1+test.dropped])
			}
			clear(garbage)
			require.Less(t, heapInUse()-before, 2*bytesMax, "violation of boundedness")
			checkSizes(t, &w.journal)
		})
	}
}

func TestTrimmingKeepsNoUnusableChanges(t *testing.T) {
	j := newJournal(1 << 20)
	for slot := range epaxos.Slot(1000) {
		j.add(1, slot+1, []execution.Change{{Key: "k", Value: make([]byte, 4<<10)}})
		j.visit(j.segments[0].firstPosition, j.completeSince("", ""), func(at uint64, _ epaxos.InstanceID, _ []change) bool {
			t.Fatalf("after %d writes, no watch can use position %d", slot+1, at)
			return false
		})
	}
	checkSizes(t, &j)
}

// pollOnce returns the result of a poll, and advances its token.
func pollOnce(t *testing.T, w *Watches, p *Poll) wire.WatchResult {
	t.Helper()
	require.NoError(t, w.Open(*p))
	responses := append(serve(t, w), Response{Result: w.Expire(p.ID)})
	result, err := wire.DecodeWatchResult(responses[0].Result)
	require.NoError(t, err)
	token, err := wire.DecodeWatchToken(result.Token)
	require.NoError(t, err)
	p.Token = &token
	return result
}

var testUsers = []wire.User{{Write: []string{"a/", "z/"}}, {Write: []string{"idle", "v"}}}

// Rule H8. Between two polls, a user writes more than the journal holds, on both sides of the watched keys. In all, the
// watched keys exceed their share too. The watches alternate between two replicas.
func TestWritesOfOneUserDoNotResyncOthers(t *testing.T) {
	for name, flood := range map[string]func(key string) []execution.Change{
		"large values": func(key string) []execution.Change { return putOf(key, 4<<10) },
		"small keys":   func(key string) []execution.Change { return putOf(key, 0) },
		"long keys":    func(key string) []execution.Change { return putOf(key+strings.Repeat("k", 1000), 0) },
		"many changes": func(key string) []execution.Change { return slices.Repeat(putOf(key, 0), 8) },
		"no changes":   func(string) []execution.Change { return nil },
	} {
		t.Run(name, func(t *testing.T) {
			replicas := []*Watches{New(32<<10, 1), New(24<<10, 1)}
			for _, w := range replicas {
				w.Restart(wire.InstanceSet{Epoch: 1})
				w.SetUsers(testUsers)
			}
			busy, idle, slot := pollOf(1, "v", "w"), pollOf(2, "idle", "idlf"), epaxos.Slot(0)
			for round := range 20 {
				for i := range 2000 {
					slot++
					changes := flood(fmt.Sprint([]string{"a/", "z/"}[i%2], slot))
					if i%400 == 0 {
						changes = append(changes, putOf("v", 100)...)
					}
					for _, w := range replicas {
						w.Executed(1, slot, changes)
					}
				}
				w := replicas[round%2]
				require.Len(t, pollOnce(t, w, &busy).Events, 5, "violation of progress: round %d", round)
				checkSizes(t, &w.journal)
			}
			require.False(t, pollOnce(t, replicas[0], &idle).Resync, "violation of progress")
			all := pollOf(3, "", "")
			require.True(t, pollOnce(t, replicas[0], &all).Resync, "violation of watch")
		})
	}
}

// A change that was dropped before its key had a partition only affects the watches that have not received it.
func TestNewPartitionKnowsWhatWasDropped(t *testing.T) {
	w := newTestWatches(1)
	w.Executed(1, 1, putOf("v", 2<<20))
	w.SetUsers(testUsers)
	for slot := range epaxos.Slot(100) {
		w.Executed(2, slot+1, putOf("a/", 100<<10))
	}
	behind, current := pollOf(1, "v", "w"), pollOf(2, "v", "w")
	current.Token.Delivered.Add(1, 1)
	require.True(t, pollOnce(t, w, &behind).Resync, "violation of watch")
	require.False(t, pollOnce(t, w, &current).Resync, "violation of progress")
}

func TestGapsOfDroppedEntriesDoNotStallAWatch(t *testing.T) {
	w := newTestWatches(1)
	w.journal.tokenBytesMax = 40
	w.SetUsers(testUsers)
	for slot := range epaxos.Slot(100) {
		w.Executed(1, 2*slot+1, putOf("v", 0))
		w.Executed(1, 2*slot+2, putOf("a/", 100<<10))
	}
	p := pollOf(1, "v", "w")
	p.BytesMax = 50 * wire.PairOverhead
	require.True(t, pollOnce(t, w, &p).Resync)
}

// Rule H8: a watch that keeps up gets a value that is larger than the share of its partition.
func TestIdleUsersLeaveRoomForALargeWrite(t *testing.T) {
	w, users, slot := newTestWatches(1), make([]wire.User, 50), epaxos.Slot(0)
	for i := range users {
		users[i].Write = []string{fmt.Sprint("u", i, "/")}
	}
	w.SetUsers(users)
	for i := range 2000 {
		slot++
		w.Executed(1, slot, putOf(users[i%len(users)].Write[0], 1000))
	}
	p := pollOf(1, "v", "w")
	for range 20 {
		slot++
		w.Executed(1, slot, putOf("v", 100<<10))
		require.Len(t, pollOnce(t, w, &p).Events, 1, "violation of progress: the change is dropped at once")
	}
}

func TestGapsDoNotDisplaceChanges(t *testing.T) {
	w := New(16<<20, 1)
	w.Restart(wire.InstanceSet{Epoch: 1})
	w.SetUsers([]wire.User{{Write: []string{"v"}}})
	w.Executed(3, 1, putOf("v", 1))
	for gap := range epaxos.Slot(8192) {
		w.Executed(1, 2*gap+2, nil)
	}
	for slot := range epaxos.Slot(500_000) {
		w.Executed(2, slot+1, nil)
	}
	require.True(t, w.journal.contains(1, "v", "w"), "violation of progress: the watch must resync")
}

// Each segment copies the executed set, so the size of that set must not end a segment.
func TestGapsDoNotShortenSegments(t *testing.T) {
	w := newTestWatches(1)
	for gap := range epaxos.Slot(8192) {
		w.Executed(1, 2*gap+2, nil)
	}
	slot := epaxos.Slot(0)
	allocs := testing.AllocsPerRun(100, func() { slot++; w.Executed(2, slot, nil) })
	require.Zero(t, allocs, "violation of boundedness: each command copies the set")
}
