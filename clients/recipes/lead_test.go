package recipes

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// startLead calls Lead in a process.
func (s *scenario) startLead(ctx context.Context, i int, run func(context.Context, *Leadership) error) <-chan asyncResult[any] {
	return startAsync(s, func() (any, error) {
		return nil, Candidate{Election: "e", TTL: leaseTTL}.lead(ctx, s.processes[i], run)
	})
}

func TestLeaderStopsWhenCutOffAndCampaignsAgain(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		events := make(chan string, 10)
		serve := func(name string) func(context.Context, *Leadership) error {
			return func(ctx context.Context, _ *Leadership) error {
				events <- name + " leads"
				<-ctx.Done()
				if errors.Is(context.Cause(ctx), ErrLost) {
					events <- name + " has lost"
				} else {
					time.Sleep(2 * leaseTTL) // it still leads while it shuts down
					events <- name + " has ended"
				}
				return ctx.Err()
			}
		}
		annCtx, stopAnn := context.WithCancel(s.ctx)
		bobCtx, stopBob := context.WithCancel(s.ctx)
		ann, bob := s.startLead(annCtx, 0, serve("ann")), s.startLead(bobCtx, 1, serve("bob"))
		s.setPartitioned(0, true)
		time.Sleep(time.Minute)
		s.setPartitioned(0, false)
		time.Sleep(10 * time.Second)
		stopBob()
		require.ErrorIs(s.t, (<-bob).err, context.Canceled)
		s.awaitIdle() // less than the TTL, so bob must have resigned
		stopAnn()
		require.ErrorIs(s.t, (<-ann).err, context.Canceled)
		for _, want := range []string{"ann leads", "ann has lost", "bob leads", "bob has ended", "ann leads", "ann has ended"} {
			require.Equal(s.t, want, <-events)
		}
	})
}

func TestLeadReturnsTheResultOfATermThatWasNotLost(t *testing.T) {
	runScenario(t, 1, func(s *scenario) {
		failure := errors.New("failure")
		var tokens []uint64
		end := <-s.startLead(s.ctx, 0, func(_ context.Context, term *Leadership) error {
			tokens = append(tokens, term.Token())
			if len(tokens) == 1 {
				return ErrLost
			}
			return failure
		})
		require.Equal(s.t, failure, end.err)
		require.Len(s.t, tokens, 2)
		require.Less(s.t, tokens[0], tokens[1])
		require.Empty(s.t, s.leasedKeys())
		require.ErrorContains(s.t, Candidate{}.lead(s.ctx, s.processes[0], nil), "name of 0 bytes")
	})
}
