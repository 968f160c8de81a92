package watch

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

func newTestWatches(openMax int) *Watches {
	w := New(1<<20, openMax)
	w.Restart(wire.InstanceSet{Epoch: 1})
	return w
}

func pollOf(id epaxos.ProposalID, from, end string) Poll {
	span := wire.RangeHash([]byte(from), []byte(end))
	return Poll{
		ID: id, From: from, End: end, Token: &wire.WatchToken{RangeHash: span, Delivered: wire.InstanceSet{Epoch: 1}},
	}
}

func putOf(key string, bytes int) []execution.Change {
	return []execution.Change{{Key: key, Kind: execution.ChangePut, Value: make([]byte, bytes)}}
}

func serve(t *testing.T, w *Watches) []Response {
	t.Helper()
	responses, err := w.Serve(emptyState{}, share.TurnBudget{})
	require.NoError(t, err)
	return responses
}

// A change must only wake the polls that watch its key. There must be no cost for the other watches.
func TestChangeWakesOnlyMatchingPolls(t *testing.T) {
	w := newTestWatches(1000)
	spans := [][2]string{{"b", "b\x00"}, {"a", "c"}, {"", ""}, {"b", ""}, {"c", "c\x00"}, {"a", "b"}, {"b\x00", ""}}
	for i, span := range spans {
		require.NoError(t, w.Open(pollOf(epaxos.ProposalID(i+1), span[0], span[1])))
	}
	if responses := serve(t, w); len(responses) > 0 || w.HasWork() {
		t.Fatalf("%d answers before anything has changed", len(responses))
	}
	w.NoteExecuted(1, 1, putOf("b", 1))
	if len(w.runnable) != 4 {
		t.Errorf("%d polls are woken, want 4", len(w.runnable))
	}
	woken := map[epaxos.ProposalID]bool{}
	for _, a := range serve(t, w) {
		woken[a.ID] = true
	}
	for id := range epaxos.ProposalID(len(spans)) {
		if woken[id+1] != (id < 4) {
			t.Errorf("the poll of %q is answered: %v", spans[id], woken[id+1])
		}
	}
	if w.OpenPolls() != 3 {
		t.Errorf("%d polls wait, want 3", w.OpenPolls())
	}
}

// If many clients watch the same key, only some of them must be served by each call to Serve. Each client must receive
// the change once.
func TestServeLimitsResponsesPerCall(t *testing.T) {
	for _, c := range []struct{ polls, bytes, first int }{{3000, 1, servePollsMax}, {100, 200 << 10, 11}} {
		w := newTestWatches(1 << 20)
		for i := range c.polls {
			require.NoError(t, w.Open(pollOf(epaxos.ProposalID(i+1), "k", "k\x00")))
		}
		serve(t, w)
		w.NoteExecuted(1, 1, putOf("k", c.bytes))
		delivered := map[epaxos.ProposalID]bool{}
		for calls := 0; w.HasWork(); calls++ {
			responses := serve(t, w)
			if calls == 0 && len(responses) != c.first {
				t.Errorf("%d answers at first, want %d", len(responses), c.first)
			}
			for _, a := range responses {
				if delivered[a.ID] {
					t.Fatalf("%d is answered twice", a.ID)
				}
				delivered[a.ID] = true
			}
		}
		if len(delivered) != c.polls || w.OpenPolls() != 0 {
			t.Errorf("%d of %d polls are answered, %d wait", len(delivered), c.polls, w.OpenPolls())
		}
	}
}

func TestPollsAreBounded(t *testing.T) {
	w := newTestWatches(2)
	for i := range 3 {
		err := w.Open(pollOf(epaxos.ProposalID(i+1), fmt.Sprint(i), ""))
		if want := i == 2; errors.Is(err, ErrTooManyPolls) != want {
			t.Errorf("poll %d: %v", i, err)
		}
	}
	w.Expire(1)
	if ids := w.AbortAll(); len(ids) != 1 || ids[0] != 2 || w.OpenPolls() != 0 {
		t.Errorf("%v are taken back, want 2 alone", ids)
	}
}

// The limit of the recent changes must never be exceeded by more than the last entry, regardless of the size of the changes.
func TestRecentChangesAreBounded(t *testing.T) {
	const limit = 10_000
	w := New(limit, 1)
	for slot := range epaxos.Slot(2000) {
		size := 10
		if slot%100 == 0 {
			size = 3 * limit
		}
		w.NoteExecuted(1, 3*slot+1, putOf("key", size)) // gaps also need memory
		if w.Bytes() > limit && len(w.recent.segments) > 1 {
			t.Fatalf("%d bytes in %d segments after %d", w.Bytes(), len(w.recent.segments), slot)
		}
	}
}

func TestPollsOfOneUserDoNotDelayOthers(t *testing.T) {
	const last = 3 * servePollsMax
	w := newTestWatches(last + 1)
	w.NoteExecuted(1, 1, putOf("k", 1))
	for id := range epaxos.ProposalID(last + 1) {
		p := pollOf(id, "k", "")
		if id < last {
			p.User = "greedy"
		}
		require.NoError(t, w.Open(p))
	}
	if responses := serve(t, w); len(responses) != servePollsMax+1 || responses[servePollsMax].ID != last {
		t.Errorf("violation of progress: %d answers, want %d for one user and one for the other", len(responses), servePollsMax)
	}
}

// A poll that shares its common prefix with a busy key must not add to the cost of every write, and must still receive
// the changes of its own keys.
func TestPollsDoNotSlowDownWrites(t *testing.T) {
	w := newTestWatches(1)
	require.NoError(t, w.Open(pollOf(1, "ka", "kc")))
	serve(t, w)
	for slot := range epaxos.Slot(falseMatchesMax) {
		w.NoteExecuted(1, slot+1, putOf("kz", 1))
	}
	if len(w.waiting.polls)+len(w.waiting.children) > 0 || len(serve(t, w)) > 0 {
		t.Fatal("the poll must leave the index without an answer")
	}
	w.NoteExecuted(1, falseMatchesMax+1, putOf("kb", 1))
	if len(serve(t, w)) != 1 {
		t.Error("the poll misses its change")
	}
}

// Each of these polls stays below its own limit, but one command would compare them millions of times.
func TestManyPollsDoNotSlowDownACommand(t *testing.T) {
	const polls = 10_000
	w := newTestWatches(polls)
	for id := range epaxos.ProposalID(polls) {
		require.NoError(t, w.Open(pollOf(id, "ka", "kc")))
	}
	serveAll := func() (responses int) {
		for more := true; more; more = w.HasWork() {
			responses += len(serve(t, w))
		}
		return responses
	}
	serveAll()
	w.NoteExecuted(1, 1, slices.Repeat(putOf("kz", 1), falseMatchesMax-1))
	require.LessOrEqual(t, w.comparisons, comparisonsMax+polls, "violation of boundedness")
	require.Zero(t, serveAll())
	w.NoteExecuted(1, 2, putOf("kz", 1))
	require.False(t, w.HasWork(), "the limit applies to each turn")
	w.NoteExecuted(1, 3, putOf("kb", 1))
	require.Equal(t, polls, serveAll())
}

// tombstoneState has only deleted keys. Skipping them takes a whole turn.
type tombstoneState struct {
	emptyState
	work uint64
}

func (s *tombstoneState) Visibility(string) (*state.Visibility, error) { return nil, nil }

func (s *tombstoneState) Work() uint64 { return s.work }

func (s *tombstoneState) Scan(_, _ string, _ func(string, []byte) bool) (string, error) {
	s.work += serveScanWorkMax
	return "", nil
}

func TestScansWithoutResultsCount(t *testing.T) {
	w := newTestWatches(10)
	for id := range epaxos.ProposalID(10) {
		require.NoError(t, w.Open(Poll{ID: id, From: "k", WithState: true}))
	}
	if responses, err := w.Serve(&tombstoneState{}, share.TurnBudget{}); err != nil || len(responses) != 1 || !w.HasWork() {
		t.Errorf("%d scans in one turn, want 1: %v", len(responses), err)
	}
}

// Whatever makes a poll slow, and even if it gets no response, its time counts for its user.
func TestTimeOfStalledPollsCounts(t *testing.T) {
	const polls, pollsPerTurn = 20, 4
	w, now, checked := newTestWatches(polls+1), time.Duration(0), map[epaxos.ProposalID]bool{}
	for id := range epaxos.ProposalID(polls) {
		require.NoError(t, w.Open(Poll{ID: id, User: "greedy", CanBegin: func() bool {
			now, checked[id] = now+time.Second, true
			return false
		}}))
	}
	require.NoError(t, w.Open(Poll{ID: polls, User: "modest"}))
	budget := share.TurnBudget{Stopwatch: func() time.Duration { return now }, TimeLimit: pollsPerTurn * time.Second}
	responses, err := w.Serve(emptyState{}, budget)
	require.NoError(t, err)
	require.Len(t, responses, 1, "violation of progress: a poll waits behind those of another user")
	require.Len(t, checked, pollsPerTurn, "violation of boundedness: the turn is too long")
	for range polls/pollsPerTurn - 1 {
		require.True(t, w.HasWork())
		_, err = w.Serve(emptyState{}, budget)
		require.NoError(t, err)
	}
	require.Len(t, checked, polls)
	require.False(t, w.HasWork(), "stalled polls are checked again although nothing was executed")
}

func TestEndedPollsAreNotKept(t *testing.T) {
	w := newTestWatches(1)
	w.NoteExecuted(1, 1, putOf("k", 1))
	require.NoError(t, w.Open(pollOf(1, "k", "")))
	require.Len(t, serve(t, w), 1)
	require.Nil(t, w.stalledPolls[:1][0])
}

func TestStalledPollsRarelyAllocate(t *testing.T) {
	const polls = 1000
	w := newTestWatches(polls)
	for id := range epaxos.ProposalID(polls) {
		require.NoError(t, w.Open(Poll{ID: id, CanBegin: func() bool { return false }}))
	}
	if allocs := testing.AllocsPerRun(10, func() { serve(t, w) }); allocs > polls/10 {
		t.Errorf("%v allocations in a turn", allocs)
	}
}

// A forged token may never fit. Trying to shrink it must not take a step for each segment of the recent changes.
func TestShrinkingATokenTakesFewAttempts(t *testing.T) {
	const segments = 1000
	w := New(64<<20, 1)
	w.Restart(wire.InstanceSet{Epoch: 1})
	for slot := range epaxos.Slot(segments * segmentEntriesMin) {
		w.NoteExecuted(1, slot+1, nil)
	}
	w.NoteExecuted(2, 1, putOf("a", 1))
	p := pollOf(1, "a", "b")
	for run := range epaxos.Slot(TokenBytesMax) {
		p.Token.Delivered.Add(3, 2*run+2)
	}
	allocs := testing.AllocsPerRun(1, func() {
		require.NoError(t, w.Open(p))
		require.Empty(t, serve(t, w))
		w.Expire(p.ID)
	})
	require.Less(t, allocs, float64(2*segments), "violation of boundedness")
}

// All commands that are in flight at seven leaders may be gaps.
func TestWatchBeginsDespiteTheGapsOfAllLeaders(t *testing.T) {
	w := newTestWatches(1)
	for replica := range epaxos.ReplicaID(7) {
		for gap := range epaxos.Slot(epaxos.DefaultLimits().InFlight) {
			w.NoteExecuted(replica+1, 2*gap+2, nil)
		}
	}
	require.NoError(t, w.Open(Poll{ID: 1, From: "a", End: "b"}))
	responses := serve(t, w)
	require.Len(t, responses, 1, "violation of progress")
	_, err := wire.DecodeWatchResult(responses[0].Result)
	require.NoError(t, err)
}
