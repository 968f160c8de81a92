package watch

import (
	"fmt"
	"testing"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

// emptyState is a replica without a state.
type emptyState struct{}

func (emptyState) Event(c *execution.Change) (execution.Event, bool, error) {
	return execution.Event{Kind: execution.EventPut, Value: c.Value}, true, nil
}

func (emptyState) Visibility(string) (*state.Visibility, error) { return nil, nil }

func (emptyState) Work() uint64 { return 0 }

func (emptyState) Scan(_, _ string, _ func(string, []byte) bool) (string, error) { return "", nil }

// BenchmarkExecuted measures the cost of a put, both without polls and with polls for other keys.
func BenchmarkExecuted(b *testing.B) {
	value := make([]byte, 64)
	for _, points := range []int{0, 10000} {
		for _, ranges := range []int{0, 100} {
			b.Run(fmt.Sprintf("points=%d,ranges=%d", points, ranges), func(b *testing.B) {
				w := New(64<<20, 1<<20)
				w.Restart(wire.InstanceSet{Epoch: 1})
				token := func(from, end string) *wire.WatchToken {
					return &wire.WatchToken{
						RangeHash: wire.RangeHash([]byte(from), []byte(end)), Delivered: wire.InstanceSet{Epoch: 1},
					}
				}
				for i := range points + ranges {
					p := Poll{ID: epaxos.ProposalID(i + 1), From: fmt.Sprintf("watched%d", i)}
					p.End = p.From + "\x00"
					if i >= points {
						p.End = p.From + "x"
					}
					p.Token = token(p.From, p.End)
					if err := w.Open(p); err != nil {
						b.Fatal(err)
					}
				}
				if _, err := w.Serve(emptyState{}, share.TurnBudget{}); err != nil {
					b.Fatal(err)
				}
				slot := epaxos.Slot(0)
				for b.Loop() {
					slot++
					changes := []execution.Change{{Key: "key", Kind: execution.ChangePut, Value: value}}
					w.NoteExecuted(epaxos.ReplicaID(1+slot%3), slot/3+1, changes)
					if responses, err := w.Serve(emptyState{}, share.TurnBudget{}); err != nil || len(responses) > 0 {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

// BenchmarkPoll measures one round of a watch of one key: a change, the response, and the next poll with the token.
func BenchmarkPoll(b *testing.B) {
	w := New(64<<20, 1<<20)
	w.Restart(wire.InstanceSet{Epoch: 1})
	slot := epaxos.Slot(0)
	executes := func(key string) {
		slot++
		w.NoteExecuted(1, slot, []execution.Change{{Key: key, Kind: execution.ChangePut, Value: make([]byte, 64)}})
	}
	for range 200_000 {
		executes("other")
	}
	delivered := wire.WatchToken{
		RangeHash: wire.RangeHash([]byte("k"), []byte("k\x00")), Delivered: w.recent.executed.Clone(),
	}
	id := epaxos.ProposalID(0)
	for b.Loop() {
		id++
		token := delivered
		token.Delivered = delivered.Delivered.Clone()
		if err := w.Open(Poll{ID: id, From: "k", End: "k\x00", Token: &token}); err != nil {
			b.Fatal(err)
		}
		if responses, err := w.Serve(emptyState{}, share.TurnBudget{}); err != nil || len(responses) > 0 {
			b.Fatal(err)
		}
		executes("other")
		executes("k")
		responses, err := w.Serve(emptyState{}, share.TurnBudget{})
		if err != nil || len(responses) != 1 {
			b.Fatal(err, len(responses))
		}
		result, err := wire.DecodeWatchResult(responses[0].Result)
		if err != nil || len(result.Events) != 1 {
			b.Fatal(err)
		}
		if delivered, err = wire.DecodeWatchToken(result.Token); err != nil {
			b.Fatal(err)
		}
	}
}

// BenchmarkLatePoll measures a poll that is 100,000 changes of other keys behind.
func BenchmarkLatePoll(b *testing.B) {
	for _, keysEach := range []int{1, 2000} {
		b.Run(fmt.Sprint("keys=", keysEach), func(b *testing.B) {
			w := floodedWatches(100_000/keysEach, keysEach)
			for b.Loop() {
				if err := w.Open(pollOf(1, "v", "w")); err != nil {
					b.Fatal(err)
				}
				if responses, err := w.Serve(emptyState{}, share.TurnBudget{}); err != nil || len(responses) > 0 {
					b.Fatal(err, len(responses))
				}
				w.Expire(1)
			}
		})
	}
}
