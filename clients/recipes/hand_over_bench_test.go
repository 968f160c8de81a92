package recipes_test

import (
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/server/servertest"
)

// BenchmarkHandOver passes a Mutex between six sessions in three regions. The time of an operation includes the hold.
// A holder only watches its key after a delay, so one of the holds is longer than that.
func BenchmarkHandOver(b *testing.B) {
	for _, c := range []struct {
		name            string
		roundTrip, hold time.Duration
	}{{"near", 0, 0}, {"near-held", 0, 60 * time.Millisecond}, {"far-held", 70 * time.Millisecond, 60 * time.Millisecond}} {
		b.Run(c.name, func(b *testing.B) {
			ctx := b.Context()
			cluster := servertest.NewRegions(b, 3, c.roundTrip, c.roundTrip, c.roundTrip)
			cluster.StartAll()
			var mutexes []*recipes.Mutex
			for _, client := range append(cluster.DialRegions(ctx), cluster.DialRegions(ctx)...) {
				session, err := recipes.NewSession(ctx, client, time.Minute)
				require.NoError(b, err)
				defer session.Close(ctx)
				mutexes = append(mutexes, recipes.NewMutex(session, "lock"))
			}
			var turns atomic.Int64
			var wg sync.WaitGroup
			b.ResetTimer()
			for _, m := range mutexes {
				wg.Go(func() {
					for turns.Add(1) <= int64(b.N) {
						lock, err := m.Lock(ctx)
						if err == nil {
							time.Sleep(c.hold)
							err = lock.Unlock(ctx)
						}
						if err != nil {
							b.Error(err)
						}
					}
				})
			}
			wg.Wait()
			b.StopTimer()
		})
	}
}
