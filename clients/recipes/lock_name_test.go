package recipes

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
)

// lockKinds returns a function for each way in which a process can hold the name "m".
func (s *scenario) lockKinds(i int) map[string]func(context.Context) (*Lock, error) {
	return map[string]func(context.Context) (*Lock, error){
		"mutex":  s.mutex(i).Lock,
		"writer": NewRWMutex(s.sessions[i], "m").Lock,
		"reader": NewRWMutex(s.sessions[i], "m").RLock,
		"leader": func(ctx context.Context) (*Lock, error) {
			return NewElection(s.sessions[i], "m").newAcquisition(nil).lock(ctx, "campaign for", true)
		},
	}
}

// execute runs operations as the application would.
func (s *scenario) execute(ops ...clients.Op) []clients.Result {
	s.t.Helper()
	r, err := commit(s.ctx, s.processes[0], txn{then: ops})
	require.NoError(s.t, err)
	return r.Results
}

func TestOneNameIsOneLock(t *testing.T) {
	kinds := []string{"mutex", "writer", "reader", "leader"}
	runScenario(t, 2, func(s *scenario) {
		var tokens []uint64
		for _, first := range kinds {
			for _, second := range kinds {
				held, err := s.lockKinds(0)[first](s.ctx)
				require.NoError(t, err)
				next := startAsync(s, func() (*Lock, error) { return s.lockKinds(1)[second](s.ctx) })
				require.Equal(t, first == "reader" && second == "reader", isDone(next),
					"violation of exclusion: a %s beside a %s", second, first)
				s.unlock(held)
				end := <-next
				require.NoError(t, end.err)
				s.unlock(end.value)
				tokens = append(tokens, held.Token(), end.value.Token())
			}
		}
		require.IsIncreasing(t, tokens, "violation of fencing: a token has not grown")
	})
}

func TestTokensOfAnRWMutexContinueFromTheStoredKey(t *testing.T) {
	runScenario(t, 1, func(s *scenario) {
		earlier := clients.OpPut("m/token", []byte(s.sessions[0].newAttemptID()))
		s.execute(slices.Repeat([]clients.Op{earlier}, 50)...)
		tokens := []uint64{s.execute(clients.OpGet("m/token"))[0].Version}
		for _, kind := range []string{"reader", "writer", "reader"} {
			held, err := s.lockKinds(0)[kind](s.ctx)
			require.NoError(t, err)
			s.unlock(held)
			tokens = append(tokens, held.Token())
		}
		require.IsIncreasing(t, tokens, "violation of fencing: a token has not grown")
		s.execute(clients.OpDelete("m/token"))
	})
}

func TestRecipesLeaveTheKeysOfTheApplicationAlone(t *testing.T) {
	contend := func(s *scenario) error {
		for _, kind := range []string{"mutex", "writer"} {
			held := s.lock(0)
			next := startAsync(s, func() (*Lock, error) { return s.lockKinds(0)[kind](s.ctx) })
			s.unlock(held)
			s.unlock((<-next).value)
		}
		return nil
	}
	campaign := func(s *scenario) error {
		_, err := NewElection(s.sessions[0], "m").Campaign(s.ctx, []byte("host"))
		return err
	}
	hold := func(s *scenario) error {
		_, err := NewBarrier(s.sessions[0], "m").Hold(s.ctx)
		return err
	}
	enqueue := func(s *scenario) error { return NewQueue(s.sessions[0], "m").Enqueue(s.ctx, nil) }
	dequeue := func(s *scenario) error {
		_, err := NewQueue(s.sessions[0], "m").TryDequeue(s.ctx)
		return err
	}
	for _, c := range []struct {
		key  string
		use  func(*scenario) error
		want error
	}{
		{"m/tickets", contend, nil}, {"m/token", contend, nil}, {"m/value", campaign, ErrName}, {"m/opened", hold, ErrName},
		{"m/numbers", enqueue, ErrName}, {"m/pulse", enqueue, ErrName}, {"m/items/4711", dequeue, ErrName},
	} {
		runScenario(t, 1, func(s *scenario) {
			put := s.execute(clients.OpPut(c.key, []byte("4711")))[0]
			err := c.use(s)
			s.awaitIdle()
			after := s.execute(clients.OpGet(c.key), clients.OpGet("m/holder"), clients.OpDelete(c.key))
			require.Equal(t, put.Version, after[0].Version, "violation of integrity: %s was changed", c.key)
			require.ErrorIs(t, err, c.want, c.key)
			require.False(t, after[1].Found, "the recipe has kept its lock")
		})
	}
}

// A proxy does not notice that the key of its leader was deleted, so the value stays.
func TestForcedElectionReplacesTheLeftoverValue(t *testing.T) {
	for _, wait := range []bool{false, true} {
		runScenario(t, 2, func(s *scenario) {
			s.execute(s.sessions[0].leasedPut("m/value", []byte("old")))
			election := NewElection(s.sessions[1], "m")
			_, err := election.newAcquisition([]byte("new")).lock(s.ctx, "campaign for", wait)
			require.NoError(t, err)
			leader, err := election.Leader(s.ctx)
			require.NoError(t, err)
			require.Equal(t, "new", string(leader.Value))
		})
	}
}

func TestUnlockWorksAfterItsContextHasEnded(t *testing.T) {
	runScenario(t, 2, func(s *scenario) {
		ended, cancel := context.WithCancel(s.ctx)
		cancel()
		require.NoError(t, s.lock(0).Unlock(ended))
		ctx, cancel := context.WithTimeout(s.ctx, time.Second)
		defer cancel()
		_, err := s.mutex(1).TryLock(ctx)
		require.NoError(t, err)
	})
}

func TestHolderOfAMutexIsNoLeader(t *testing.T) {
	runScenario(t, 1, func(s *scenario) {
		s.lock(0)
		leader, err := NewElection(s.sessions[0], "m").Leader(s.ctx)
		require.NoError(t, err)
		require.Zero(t, leader.Token)
	})
}
