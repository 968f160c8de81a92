package recipes

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestWaiterGetsTheLockWithoutAnotherCommand(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		held := s.lock(0)
		next := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(s.ctx) })
		commands := 0
		s.mu.Lock()
		s.processes[1].chooseFault = func(op *wire.Op) messageFault {
			if op.Kind == wire.OpTxn && !isReadOnly(wire.AppendOp(nil, op)) {
				commands++
			}
			return noFault
		}
		s.mu.Unlock()
		s.unlock(held)
		end := <-next
		require.NoError(t, end.err)
		require.Zero(t, commands)
		require.Greater(t, end.value.Token(), held.Token())

		require.NoError(t, s.sessions[0].Close(s.ctx))
		close(s.processes[0].dead)
		s.awaitIdle()
		require.NoError(t, end.value.Err(), "the lock has the lease of the previous holder")
		s.unlock(end.value)
	})
}

// The hand-over is prepared from a stale read, and the queue changes before the transaction executes.
func TestStaleHandOverHasNoEffect(t *testing.T) {
	for name, change := range map[string]func(s *scenario, giveUp func()){
		"the waiter has given up": func(_ *scenario, giveUp func()) { giveUp() },
		"an earlier writer has taken its place": func(s *scenario, _ func()) {
			s.execute(s.sessions[0].leasedPut(placeKey("m/waiters/", 0), nil))
		},
		"an earlier reader has taken its place": func(s *scenario, _ func()) {
			s.execute(s.sessions[0].leasedPut(placeKey("m/reading/", 0), nil))
		},
		"the holder has lost the lock": func(s *scenario, _ func()) {
			s.setPartitioned(1, true)
			s.execute(s.sessions[0].leasedPut("m/holder", []byte("another")))
		},
	} {
		runScenario(t, 2, func(s *scenario) {
			held := s.lock(0)
			ctx, giveUp := context.WithCancel(s.ctx)
			next := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(ctx) })
			stale, ok := handOverTxn(s.ctx, s.processes[0], "m", held.acquisition.heldCondition())
			require.True(t, ok)
			change(s, giveUp)
			s.awaitIdle()
			r, err := commit(s.ctx, s.processes[0], stale)
			require.NoError(t, err)
			require.False(t, r.Succeeded, "violation of exclusion: %s", name)
			s.setPartitioned(1, false)
			giveUp()
			<-next
		})
	}
}

// The waiter gets the lock while it still repeats the step that has put it into the queue.
func TestRepeatedStepTakesNoSecondPlace(t *testing.T) {
	runScenario(t, 3, func(s *scenario) {
		held, began := s.lock(0), time.Now()
		s.processes[1].chooseFault = func(op *wire.Op) messageFault {
			takesPlace := slices.ContainsFunc(op.Then, func(op wire.Op) bool { return op.Kind == wire.OpRange })
			if takesPlace && time.Since(began) < callTimeout+resendInterval/2 {
				return responseLost
			}
			return noFault
		}
		next := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(s.ctx) })
		s.unlock(held)
		end := <-next
		require.NoError(t, end.err)
		require.Empty(t, s.execute(clients.OpRange(clients.Prefix("m/waiters/")))[0].Page.Pairs, "violation of leftovers: the holder also waits")
		s.unlock(end.value)
	})
}

func TestLockWithAnIdempotencyKeyIsNotHandedOver(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		held := s.lock(0)
		next := startAsync(s, func() (*Lock, error) { return s.mutex(1).Lock(s.ctx) })
		_, ok := handOverTxn(clients.WithIdempotencyKey(s.ctx, "unlock"), s.processes[0], "m")
		require.False(t, ok)
		s.unlock(held)
		s.unlock((<-next).value)
	})
}
