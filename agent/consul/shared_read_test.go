package consul

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/agent"
	"github.com/epaxos/epaxos/agent/internal/memory"
)

const testRoundTrip = 70 * time.Millisecond

// newTestRegistry returns a registry whose reads take testRoundTrip, and return the time of their beginning as the index.
// Trees need a snapshot.
func newTestRegistry() (reg *readRegistry, q query, reads chan struct{}) {
	reads = make(chan struct{}, 1000)
	return newReadRegistry(memory.NewPool(), func(_ context.Context, key readKey, _ *memory.Reservation) (answer, error) {
		if key.kind == queryTree && !key.withSnapshot {
			time.Sleep(testRoundTrip)
			return answer{}, errNeedsSnapshot
		}
		reads <- struct{}{}
		a := answer{index: uint64(time.Now().UnixNano()), body: make([]byte, 1<<20)}
		time.Sleep(testRoundTrip)
		return a, nil
	}), query{user: &agent.User{}}, reads
}

func TestRequestsShareOnlyLaterReads(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const roundTrips = 10
		reg, q, reads := newTestRegistry()
		for range roundTrips * testRoundTrip / time.Millisecond {
			time.Sleep(time.Millisecond)
			go func() {
				arrived := time.Now()
				read, err := reg.join(t.Context(), q, nil, arrived)
				require.NoError(t, err)
				defer reg.leave(read)
				require.GreaterOrEqual(t, read.answer.index, uint64(arrived.UnixNano()))
				require.LessOrEqual(t, time.Since(arrived), 2*testRoundTrip)
			}()
		}
		synctest.Sleep(time.Second)
		require.LessOrEqual(t, len(reads), (roundTrips+1)*readsPerQueryMax)
		require.Empty(t, reg.groups)
		require.Zero(t, reg.memoryPool.Total())
	})
}

func TestSharedReadOutlivesItsFirstRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, q, reads := newTestRegistry()
		changed := time.Now().Add(-time.Second)
		impatient, cancel := context.WithTimeout(t.Context(), testRoundTrip/2)
		defer cancel()
		go reg.join(impatient, q, nil, changed)
		synctest.Wait()
		read, err := reg.join(t.Context(), q, nil, changed)
		require.NoError(t, err)
		require.Len(t, reads, 1)
		require.Equal(t, len(read.answer.body)-memory.UncountedBytes, reg.memoryPool.Total())
		reg.leave(read)
	})
}

// Several large reads at the same time would exhaust the memory of the user.
func TestBurstSharesOneLargeRead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reg, q, reads := newTestRegistry()
		q.kind = queryTree
		for range 20 {
			time.Sleep(time.Millisecond)
			go func() {
				read, err := reg.join(t.Context(), q, nil, time.Now())
				require.NoError(t, err)
				time.Sleep(testRoundTrip) // sends the answer
				reg.leave(read)
			}()
		}
		synctest.Sleep(time.Second)
		require.Len(t, reads, 1)
	})
}
