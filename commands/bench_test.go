package commands_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/server/servertest"
)

type pair struct {
	Key   string
	Value []byte
}

var put = commands.Define("put", func(p pair) commands.Keys { return commands.Write(p.Key) },
	func(tx *commands.Tx, p pair) (struct{}, error) {
		tx.Put(p.Key, p.Value)
		return struct{}{}, nil
	})

func processorTime() time.Duration {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkPut reports the processor time of a client and three replicas for a put, and for a command that does the
// same. The two take turns, so that both meet the same store.
func BenchmarkPut(b *testing.B) {
	const writers, writesPerTurn = 64, 100
	_, client := start(b, 3, put)
	ctx, value := b.Context(), make([]byte, 100)
	must(put.Call(ctx, client, pair{"first", value}))
	var spent [2]time.Duration
	for b.Loop() {
		for kind, write := range []func(key string){
			func(key string) { must(client.Put(ctx, key, value)) },
			func(key string) { must(put.Call(ctx, client, pair{key, value})) },
		} {
			before := processorTime()
			var all sync.WaitGroup
			for w := range writers {
				all.Go(func() {
					for i := range writesPerTurn {
						write("key/" + strconv.Itoa(w*writesPerTurn+i))
					}
				})
			}
			all.Wait()
			spent[kind] += processorTime() - before
		}
	}
	b.ReportMetric(float64(spent[0])/float64(b.N*writers*writesPerTurn), "cpu-ns/put")
	b.ReportMetric(float64(spent[1])/float64(b.N*writers*writesPerTurn), "cpu-ns/command")
	b.ReportMetric(float64(spent[1])/float64(spent[0]), "ratio")
}

// move has the arguments of the commands of BenchmarkRegions.
type move struct{ From, To string }

var runCount atomic.Int64

var (
	bump = commands.Define("bump", func(m move) commands.Keys { return commands.Write(m.To) },
		func(tx *commands.Tx, m move) (int, error) {
			runCount.Add(1)
			return addTo(tx, m.To, 1), nil
		})
	pay = commands.Define("pay", func(m move) commands.Keys { return commands.Write(m.From, m.To) },
		func(tx *commands.Tx, m move) (int, error) {
			runCount.Add(1)
			addTo(tx, m.From, -1)
			return addTo(tx, m.To, 1), nil
		})
	tally = commands.Define("tally", func(m move) commands.Keys { return commands.Write(m.To).ReadPrefix(m.From) },
		func(tx *commands.Tx, m move) (count int, _ error) {
			runCount.Add(1)
			for range tx.Scan(m.From) {
				count++
			}
			tx.PutJSON(m.To, count)
			return count, nil
		})
)

func addTo(tx *commands.Tx, key string, delta int) int {
	n, _ := tx.GetJSON[int](key)
	tx.PutJSON(key, n+delta)
	return n + delta
}

// load is what a writer in a region does again and again.
type load func(ctx context.Context, client *clients.Client, region int)

// BenchmarkRegions counts the calls of one caller in each of three regions within ten seconds, beside other writers.
func BenchmarkRegions(b *testing.B) {
	fresh := func(prefix string) string { return fmt.Sprint(prefix, rand.Int()) }
	accounts := func(count int) load {
		return func(ctx context.Context, c *clients.Client, _ int) {
			from := rand.N(count)
			must(pay.Call(ctx, c, move{fmt.Sprint("account/", from), fmt.Sprint("account/", (from+1+rand.N(count-1))%count)}))
		}
	}
	hot := func(ctx context.Context, c *clients.Client, _ int) { must(bump.Call(ctx, c, move{To: "hot"})) }
	scan := func(ctx context.Context, c *clients.Client, region int) {
		must(tally.Call(ctx, c, move{"item/", fmt.Sprint("sum/", region)}))
	}
	insert := func(ctx context.Context, c *clients.Client, _ int) { must(c.Put(ctx, fresh("item/"), nil)) }
	loads := []struct {
		name         string
		calls, plain load
	}{
		{"no conflicts", func(ctx context.Context, c *clients.Client, _ int) {
			must(bump.Call(ctx, c, move{To: fresh("key/")}))
		}, insert},
		{"hot key", hot, nil},
		{"with increments", hot, func(ctx context.Context, c *clients.Client, _ int) { must(c.Increment(ctx, "hot", 1)) }},
		{"10 accounts", accounts(10), nil},
		{"1000 accounts", accounts(1000), nil},
		{"scans and inserts", scan, insert},
		{"far scan", func(ctx context.Context, c *clients.Client, region int) {
			if region == 2 {
				scan(ctx, c, region)
			}
		}, func(ctx context.Context, c *clients.Client, region int) {
			go c.Put(ctx, fmt.Sprint("item/", region, "/", rand.N(33)), []byte(fresh("")))
			time.Sleep(25 * time.Millisecond)
		}},
	}
	for _, trips := range [][]time.Duration{{70, 150, 220}, {60, 70, 130}} {
		for _, l := range loads {
			b.Run(fmt.Sprintf("%d ms/%s", trips[2], l.name), func(b *testing.B) {
				const ms = time.Millisecond
				cluster := servertest.NewRegions(b, 3, trips[0]*ms, trips[1]*ms, trips[2]*ms)
				cluster.Machine = commands.Machine(bump, pay, tally)
				cluster.StartAll()
				regions := cluster.DialRegions(b.Context())
				runLoad(b, regions, insert, 5*time.Second, "") // opens sessions, and lets the cluster choose its anchor
				var plain sync.WaitGroup
				if l.plain != nil {
					plain.Go(func() { runLoad(b, regions, l.plain, 10*time.Second, "plain") })
				}
				runCount.Store(0)
				calls := runLoad(b, regions, l.calls, 10*time.Second, "call")
				plain.Wait()
				b.ReportMetric(float64(runCount.Load())/float64(calls), "runs/call")
			})
		}
	}
}

var reportMu sync.Mutex

// runLoad runs a load in each region, and returns the number of its requests. It reports them unless name is empty.
func runLoad(b *testing.B, regions []*clients.Client, l load, duration time.Duration, name string) int {
	times := make([][]time.Duration, len(regions))
	var all sync.WaitGroup
	for i, client := range regions {
		all.Go(func() {
			for end := time.Now().Add(duration); time.Now().Before(end); {
				began := time.Now()
				l(b.Context(), client, i)
				if time.Since(began) < time.Millisecond { // the load leaves out this region
					return
				}
				times[i] = append(times[i], time.Since(began))
			}
		})
	}
	all.Wait()
	sorted := slices.Sorted(slices.Values(slices.Concat(times...)))
	if name != "" {
		reportMu.Lock()
		defer reportMu.Unlock()
		for i := range times {
			b.ReportMetric(float64(len(times[i])), fmt.Sprint(name, "s-in-", i))
		}
		b.ReportMetric(sorted[len(sorted)/2].Seconds()*1e3, name+"-p50-ms")
		b.ReportMetric(sorted[len(sorted)*99/100].Seconds()*1e3, name+"-p99-ms")
	}
	return len(sorted)
}
