package recipes_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/server/servertest"
)

// TestRealServers checks that the recipes also work with the real client, its leases and its watches. It uses three
// servers, one of which crashes.
func TestRealServers(t *testing.T) {
	ctx := contextWithTimeout(t, 60*time.Second)
	cluster, err := loopback.New(loopback.Options{ReplicaCount: 3})
	require.NoError(t, err)
	defer func() {
		if err := cluster.Close(); err != nil {
			t.Error(err)
		}
	}()
	const processes, turns = 4, 6
	var (
		wg    sync.WaitGroup
		fence recipes.Fence
		mu    sync.Mutex
		seen  = map[uint64]int{}
		value int
		errs  = make(chan error, processes)
	)
	for range processes {
		wg.Go(func() {
			errs <- func() error {
				client, err := profile.Dial(ctx, cluster.Layout.ProfilePath)
				if err != nil {
					return err
				}
				defer client.Close()
				session, err := recipes.NewSession(ctx, client, 5*time.Second)
				if err != nil {
					return err
				}
				for range turns {
					lock, err := recipes.NewMutex(session, "test/lock").Lock(ctx)
					if err != nil {
						return err
					}
					if err := fence.CheckWrite(lock.Token()); err != nil {
						return err
					}
					mu.Lock()
					seen[lock.Token()]++
					value++
					dies := value == processes
					mu.Unlock()
					if dies {
						cluster.Replicas[2].Abort()
					}
					if err := lock.Unlock(ctx); err != nil {
						return err
					}
				}
				return session.Close(ctx)
			}()
		})
	}
	wg.Wait()
	for range processes {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	if value != processes*turns || len(seen) != value {
		t.Errorf("%d turns under %d tokens, want %d", value, len(seen), processes*turns)
	}
}

// TestCancelledCallsLeakNoKeys checks that no keys are left behind if contexts end at random times and sessions end
// while they are holding locks.
func TestCancelledCallsLeakNoKeys(t *testing.T) {
	ctx := contextWithTimeout(t, 60*time.Second)
	client := connect(ctx)
	defer client.Close()
	holder, err := recipes.NewSession(ctx, client, 10*time.Second)
	require.NoError(t, err)
	waiter, err := recipes.NewSession(ctx, client, 10*time.Second)
	require.NoError(t, err)
	_, err = recipes.NewMutex(holder, "left/lock").Lock(ctx)
	require.NoError(t, err)
	for i := range 20 {
		short, cancel := context.WithTimeout(ctx, time.Duration(i)*time.Millisecond)
		if _, err := recipes.NewMutex(waiter, "left/lock").Lock(short); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("lock that is held: %v", err)
		}
		cancel()
	}
	if _, err := recipes.NewMutex(waiter, "left/lock").TryLock(ctx); !errors.Is(err, recipes.ErrHeld) {
		t.Errorf("try to lock what is held: %v", err)
	}
	passed := make(chan error, 1)
	go func() {
		_, err := recipes.NewMutex(waiter, "left/lock").Lock(ctx)
		passed <- err
	}()
	require.NoError(t, holder.Close(ctx))
	if err := <-passed; err != nil {
		t.Errorf("the lock of a session that was closed: %v", err)
	}
	require.NoError(t, waiter.Close(ctx))
	page, err := client.Range(ctx, clients.Prefix("left/"))
	require.NoError(t, err)
	require.Empty(t, page.Pairs)
	if _, err := recipes.NewMutex(waiter, "left/lock").Lock(ctx); !errors.Is(err, recipes.ErrClosed) {
		t.Errorf("lock in a closed session: %v", err)
	}
}

// TestHeldGuardsTransactions checks that a transaction with the condition Lock.Held only succeeds while the lock is
// held.
func TestHeldGuardsTransactions(t *testing.T) {
	ctx := t.Context()
	client := servertest.Start(t)
	session, err := recipes.NewSession(ctx, client, 0)
	require.NoError(t, err)
	defer session.Close(ctx)
	for name, acquire := range map[string]func(context.Context) (*recipes.Lock, error){
		"mutex": recipes.NewMutex(session, "a").Lock, "writer": recipes.NewRWMutex(session, "b").Lock,
		"reader": recipes.NewRWMutex(session, "b").RLock,
	} {
		lock, err := acquire(ctx)
		require.NoError(t, err)
		write := func() bool {
			result, err := client.Txn(ctx).If(lock.Held()).Then(clients.OpPut("k", []byte(name))).Commit()
			require.NoError(t, err)
			return result.Succeeded
		}
		if !write() {
			t.Errorf("%s: rejected while the lock is held", name)
		}
		require.NoError(t, lock.Unlock(ctx))
		if write() {
			t.Errorf("%s: accepted after the lock was given up", name)
		}
	}
}
