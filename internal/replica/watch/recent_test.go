package watch

import (
	"runtime"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// checkSizes compares the counters of a Recent with its contents and its limit.
func checkSizes(t *testing.T, j *Recent) {
	total := 0
	for _, s := range j.segments {
		total += s.executedBeforeBytes()
		for i := range s.entries {
			if len(s.changesOf(i)) == 0 {
				total += entryBytes
			}
		}
		for _, c := range s.changes {
			total += changeOverheadBytes + c.Size()
		}
	}
	require.Equal(t, total, j.bytes)
	require.LessOrEqual(t, total, max(j.bytesMax, j.segments[0].executedBeforeBytes()), "violation of boundedness")
}

func heapInUse() int {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int(stats.HeapInuse)
}

// The heap must not keep more than a Recent counts, whatever was allocated next to its changes.
func TestChangesDoNotFragmentTheHeap(t *testing.T) {
	const bytesMax = 4 << 20
	before := heapInUse()
	j := newRecent(bytesMax)
	var garbage []execution.Change
	for slot := range epaxos.Slot(8000) {
		for range 16 {
			garbage = append(garbage, execution.Change{Key: strings.Repeat("x", 400), Value: make([]byte, 500)})
		}
		j.add(1, slot+1, garbage[len(garbage)-1:])
	}
	clear(garbage)
	require.Less(t, heapInUse()-before, 2*bytesMax, "violation of boundedness")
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

// Rule H14.
func TestForgetKeepsWaitingPolls(t *testing.T) {
	w := newTestWatches(2)
	behind := pollOf(1, "v", "w")
	w.NoteExecuted(1, 1, putOf("v", 1))
	waiting := pollOf(2, "v", "w")
	require.Len(t, pollOnce(t, w, &waiting).Events, 1)
	require.NoError(t, w.Open(waiting))
	require.Empty(t, serve(t, w))

	w.DropChanges()
	require.True(t, pollOnce(t, w, &behind).Resync, "violation of watch: a purged change is returned")
	w.NoteExecuted(1, 2, putOf("v", 1))
	result, err := wire.DecodeWatchResult(serve(t, w)[0].Result)
	require.NoError(t, err)
	require.Len(t, result.Events, 1)
}

// Each segment copies the executed set, so the size of that set must not end a segment.
func TestGapsDoNotShortenSegments(t *testing.T) {
	w := newTestWatches(1)
	for gap := range epaxos.Slot(8192) {
		w.NoteExecuted(1, 2*gap+2, nil)
	}
	slot := epaxos.Slot(0)
	allocs := testing.AllocsPerRun(100, func() { slot++; w.NoteExecuted(2, slot, nil) })
	require.Zero(t, allocs, "violation of boundedness: each command copies the set")
}
