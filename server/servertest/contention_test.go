package servertest_test

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/server/servertest"
)

const (
	record         = "record"
	contentionTime = 10 * time.Second
)

// contenders are the ways to add 1 to the record, which is a decimal number.
var contenders = []struct {
	name string
	// prepare changes the cluster before it starts. It may be nil.
	prepare func(*servertest.Cluster)
	// update makes one attempt, and reports whether it has changed the record.
	update func(context.Context, *clients.Client, *recipes.Session) (bool, error)
}{
	{name: "compare-and-set", update: func(ctx context.Context, c *clients.Client, _ *recipes.Session) (bool, error) {
		current, err := c.Get(ctx, record)
		if err != nil {
			return false, err
		}
		result, err := c.CompareVersionAndSet(ctx, record, current.Version, plusOne(current))
		return result.Succeeded, err
	}},
	{name: "mutex", update: func(ctx context.Context, c *clients.Client, s *recipes.Session) (bool, error) {
		lock, err := recipes.NewMutex(s, "lock").Lock(ctx)
		if err != nil {
			return false, err
		}
		current, err := c.Get(ctx, record)
		if err != nil {
			return false, err
		}
		if _, err := c.Put(ctx, record, plusOne(current)); err != nil {
			return false, err
		}
		return true, lock.Unlock(ctx)
	}},
	{name: "transaction", update: func(ctx context.Context, c *clients.Client, _ *recipes.Session) (bool, error) {
		result, err := c.Txn(ctx).If(clients.Exists(record)).Then(clients.OpIncrement(record, 1)).Commit()
		return result.Succeeded, err
	}},
	{name: "Update", update: func(ctx context.Context, c *clients.Client, _ *recipes.Session) (bool, error) {
		_, err := c.Update(ctx, []string{record}, func(current []clients.Result) ([]clients.Op, error) {
			return []clients.Op{clients.OpPut(record, plusOne(current[0]))}, nil
		})
		return true, err
	}},
}

func plusOne(current clients.Result) []byte {
	n, _ := current.Int() // the benchmark checks the sum
	return strconv.AppendInt(nil, n+1, 10)
}

// BenchmarkContention updates one record from three regions at once, and reports how many updates each of them has
// finished in ten seconds. The round trips are 70 ms between regions 0 and 1, 150 ms between 0 and 2, and 220 ms between
// 1 and 2.
func BenchmarkContention(b *testing.B) {
	for _, contender := range contenders {
		b.Run(contender.name, func(b *testing.B) {
			ctx := b.Context()
			cluster := servertest.NewRegions(b, 3, 70*time.Millisecond, 150*time.Millisecond, 220*time.Millisecond)
			if contender.prepare != nil {
				contender.prepare(cluster)
			}
			cluster.StartAll()
			regions := cluster.DialRegions(ctx)
			sessions := make([]*recipes.Session, len(regions))
			for i, client := range regions {
				_, err := client.Put(ctx, record, []byte("0")) // this also opens the client's session
				require.NoError(b, err)
				sessions[i], err = recipes.NewSession(ctx, client, 0)
				require.NoError(b, err)
				defer sessions[i].Close(ctx)
			}
			all, inTime := make([]int, len(regions)), make([]int, len(regions))
			for b.Loop() {
				var running sync.WaitGroup
				end := time.Now().Add(contentionTime)
				for i, client := range regions {
					running.Go(func() {
						for time.Now().Before(end) {
							updated, err := contender.update(ctx, client, sessions[i])
							if err != nil {
								b.Error(err)
								return
							}
							if updated {
								all[i]++
								if time.Now().Before(end) {
									inTime[i]++
								}
							}
						}
					})
				}
				running.Wait()
			}
			final, err := regions[0].Get(ctx, record)
			require.NoError(b, err)
			require.Equal(b, strconv.Itoa(sum(all)), string(final.Value), "updates were lost or repeated")
			for i, count := range inTime {
				b.ReportMetric(float64(count)/float64(b.N), fmt.Sprint("in-region-", i))
			}
			b.ReportMetric(float64(sum(inTime))/float64(b.N), "in-total")
			b.ReportMetric(0, "ns/op") // omits it
		})
	}
}

func sum(counts []int) (total int) {
	for _, count := range counts {
		total += count
	}
	return total
}
