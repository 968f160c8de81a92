package recipes

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// write lets process 1 change a key behind the back of the recipes.
func (s *scenario) write(op clients.Op) {
	_, err := commit(s.ctx, s.processes[1], txn{then: []clients.Op{op}})
	require.NoError(s.t, err)
	s.awaitIdle()
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func TestHolderIsToldThatItsKeyIsGone(t *testing.T) {
	for kind, acquire := range map[string]func(*scenario) (*Lock, error){
		"mutex":  func(s *scenario) (*Lock, error) { return s.mutex(0).Lock(s.ctx) },
		"writer": func(s *scenario) (*Lock, error) { return NewRWMutex(s.sessions[0], "m").Lock(s.ctx) },
		"reader": func(s *scenario) (*Lock, error) { return NewRWMutex(s.sessions[0], "m").RLock(s.ctx) },
		"barrier": func(s *scenario) (*Lock, error) {
			hold, err := NewBarrier(s.sessions[0], "m").Hold(s.ctx)
			return hold.lock, err
		},
	} {
		for change, op := range map[string]func(key string) clients.Op{
			"deleted":     clients.OpDelete,
			"overwritten": func(key string) clients.Op { return clients.OpPut(key, []byte("other")) },
		} {
			t.Run(kind+" "+change, func(t *testing.T) {
				runScenario(t, 2, func(s *scenario) {
					other, err := NewMutex(s.sessions[0], "other").Lock(s.ctx)
					require.NoError(s.t, err)
					lock, err := acquire(s)
					require.NoError(s.t, err)
					key := lock.acquisition.holderKey
					if change == "overwritten" { // otherwise, the change comes before the watch
						s.write(clients.OpExpire(key, time.Hour))
						require.NoError(s.t, lock.Err(), "a new version with the same holder")
					}

					s.write(op(key))
					require.True(s.t, isClosed(lock.Lost()), "violation of exclusion: the holder is not told")
					require.ErrorIs(s.t, lock.Err(), ErrLost)
					require.ErrorContains(s.t, lock.Err(), key)
					require.ErrorIs(s.t, lock.Unlock(s.ctx), ErrLost)
					require.NoError(s.t, other.Err(), "another lock of the session")
					s.write(clients.OpDelete(key))
				})
			})
		}
	}
}

func TestLeaderWhoseKeyIsDeletedStopsAndCampaignsAgain(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		var causes []error
		end := s.startLead(s.ctx, 0, func(ctx context.Context, _ *Leadership) error {
			if len(causes) == 0 {
				<-ctx.Done()
			}
			causes = append(causes, context.Cause(ctx))
			return nil
		})
		s.write(clients.OpDelete("e/holder"))
		require.NoError(s.t, (<-end).err)
		require.Len(s.t, causes, 2)
		require.ErrorIs(s.t, causes[0], ErrLost)
		require.NoError(s.t, causes[1])
	})
}

func TestObserversSeeThatTheKeyOfTheLeaderIsDeleted(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		election := NewElection(s.sessions[0], "e")
		_, err := election.Campaign(s.ctx, []byte("ann"))
		require.NoError(s.t, err)
		end := startAsync(s, func() (Leader, error) {
			for leader, err := range election.Observe(s.ctx) {
				if err != nil || leader.Token == 0 {
					return leader, err
				}
			}
			panic("Observe yields its error last")
		})
		s.write(clients.OpDelete("e/holder"))
		require.True(s.t, isDone(end))
		require.Equal(s.t, asyncResult[Leader]{}, <-end)
	})
}

// A program may still wait for Lost after Unlock. It must get no false alarm, and must not wait for ever.
func TestReleaseIsNoLoss(t *testing.T) {
	runScenario(t, 1, func(s *scenario) {
		hold, err := NewBarrier(s.sessions[0], "b").Hold(s.ctx)
		require.NoError(s.t, err)
		s.awaitIdle()
		require.NoError(s.t, hold.Open(s.ctx))
		channels := map[<-chan struct{}]bool{hold.Lost(): true}
		for i := range 20 {
			lock := s.lock(0)
			time.Sleep(time.Duration(i) * keyWatchDelay / 10)
			s.unlock(lock)
			channels[lock.Lost()] = true
		}
		s.awaitIdle()
		require.Len(s.t, channels, 1, "the session must not grow with each lock")
		require.False(s.t, isClosed(hold.Lost()))
		require.NoError(s.t, s.sessions[0].Close(s.ctx))
		require.True(s.t, isClosed(hold.Lost()))
	})
}

func TestHeldLockCausesNoCommandsOrReads(t *testing.T) {
	runScenario(t, 1, func(s *scenario) {
		count := 0
		s.mu.Lock()
		s.processes[0].chooseFault = func(*wire.Op) messageFault { count++; return noFault }
		s.mu.Unlock()
		lock := s.lock(0)
		time.Sleep(time.Minute)
		s.unlock(lock)
		require.Equal(s.t, 2, count)
	})
}
