package data

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/progress"
	"github.com/epaxos/epaxos/server/servertest"
)

// TestInterruptedImportIsExact interrupts an import while its source is blocked and requests are open.
func TestInterruptedImportIsExact(t *testing.T) {
	client := servertest.Start(t)
	ctx, interrupt := context.WithCancel(t.Context())
	read := func(_ context.Context, emit func(record) error) error {
		for i := range 10 * groupKeysMax {
			if err := emit(record{key: fmt.Sprint(i)}); err != nil {
				return err
			}
		}
		interrupt()
		<-t.Context().Done()
		return nil
	}
	summary, err := importRecords(ctx, client, importOptions{}, read, progress.NewKeyMeter(progress.LinePrinter(io.Discard)))
	require.ErrorIs(t, err, context.Canceled)
	page, err := client.Range(t.Context(), clients.Span{}, clients.CountOnly())
	require.NoError(t, err)
	require.Equal(t, page.Count, summary.WrittenKeys)
	require.GreaterOrEqual(t, summary.WrittenKeys, 8*groupKeysMax)
}

func TestPausedSourceHoldsNothingBack(t *testing.T) {
	groups := make(chan *recordGroup)
	read := func(_ context.Context, emit func(record) error) error {
		for _, key := range []string{"a", "b"} {
			require.NoError(t, emit(record{key: key}))
			require.Equal(t, []record{{key: key}}, (<-groups).records)
		}
		return nil
	}
	require.NoError(t, readGroups(t.Context(), read, "", groups))
}

func TestKeyIsOnlyTheSameWithItsTTL(t *testing.T) {
	at := func(d time.Duration) time.Time { return time.Unix(1e9, 0).Add(d) }
	for i, c := range []struct {
		source  record
		current clients.Result
		same    bool
	}{
		{record{}, clients.Result{}, true},
		{record{}, clients.Result{Expires: at(0)}, false},
		{record{}, clients.Result{Lease: clients.LeaseID{1}}, false},
		{record{expires: at(0)}, clients.Result{}, false},
		{record{expires: at(time.Hour)}, clients.Result{Expires: at(time.Hour + time.Second)}, true},
		{record{expires: at(time.Hour)}, clients.Result{Expires: at(59 * time.Minute)}, false},
		{record{expires: at(time.Hour)}, clients.Result{Expires: at(61 * time.Minute)}, false},
		{record{expires: at(time.Hour), ttl: time.Hour}, clients.Result{Expires: at(55 * time.Minute)}, true},
		{record{expires: at(time.Hour), ttl: time.Hour}, clients.Result{Expires: at(50 * time.Minute)}, false},
	} {
		c.current.Found = true
		require.Equal(t, c.same, c.source.matchesStoredKey(&c.current), i)
	}
}

// BenchmarkImport writes b.N keys to three new replicas: from JSON Lines, and with clients.Batch. Both have the same
// number of keys in flight. Use -benchtime 100000x.
func BenchmarkImport(b *testing.B) {
	const key, value = "bench/%09d", "%064d"
	byImport := func(b *testing.B, client *clients.Client) {
		var file bytes.Buffer
		for i := range b.N {
			fmt.Fprintf(&file, `{"key":"`+key+`","value":"`+value+`"}`+"\n", i, i)
		}
		b.ResetTimer()
		summary, err := importRecords(b.Context(), client, importOptions{},
			jsonSource("f", &file, readEpaxos), progress.NewKeyMeter(progress.LinePrinter(io.Discard)))
		require.NoError(b, err)
		require.Equal(b, b.N, summary.WrittenKeys)
	}
	byBatch := func(b *testing.B, client *clients.Client) {
		ctx, cancel := context.WithTimeout(b.Context(), bulkTimeout)
		defer cancel()
		var next atomic.Int64
		var senders sync.WaitGroup
		b.ResetTimer()
		for range importGroupsInFlightMax {
			senders.Go(func() {
				for end := 0; end < b.N; {
					end = int(next.Add(groupKeysMax))
					batch := client.Batch(ctx)
					for i := end - groupKeysMax; i < min(end, b.N); i++ {
						batch.Add(clients.OpPut(fmt.Sprintf(key, i), fmt.Appendf(nil, value, i)))
					}
					if _, err := batch.Do(); err != nil {
						b.Error(err)
						return
					}
				}
			})
		}
		senders.Wait()
	}
	for _, rtt := range []float64{0, 70} {
		for i, write := range []func(*testing.B, *clients.Client){byBatch, byImport} {
			b.Run(fmt.Sprintf("rtt=%v/%s", rtt, []string{"batch", "import"}[i]), func(b *testing.B) {
				options := loopback.Options{ReplicaCount: 3}
				if rtt > 0 {
					options.Profile = new(wan.Uniform(3, rtt))
				}
				cluster, err := loopback.New(options)
				require.NoError(b, err)
				defer cluster.Close()
				all, err := cluster.DialAll(b.Context(), []int{0})
				require.NoError(b, err)
				defer loopback.CloseAll(all)
				_, err = all[0].Put(b.Context(), "ready", nil)
				require.NoError(b, err)
				write(b, all[0])
				b.StopTimer()
				b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "keys/s")
			})
		}
	}
}
