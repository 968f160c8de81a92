package commands_test

import (
	"fmt"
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

// BenchmarkRegions counts how often each of three regions updates the same key in ten seconds.
func BenchmarkRegions(b *testing.B) {
	for _, kind := range []string{"transaction", "command"} {
		b.Run(kind, func(b *testing.B) {
			cluster := servertest.NewRegions(b, 3, 70*time.Millisecond, 150*time.Millisecond, 220*time.Millisecond)
			cluster.Machine = commands.Machine(restock)
			cluster.StartAll()
			ctx := b.Context()
			regions := cluster.DialRegions(ctx)
			for i, client := range regions { // opens its session
				must(restock.Call(ctx, client, order{fmt.Sprint(i), 1}))
			}
			var updates [3]atomic.Int64
			for b.Loop() {
				var all sync.WaitGroup
				end := time.Now().Add(10 * time.Second)
				for i, client := range regions {
					all.Go(func() {
						for ; time.Now().Before(end); updates[i].Add(1) {
							if kind == "command" {
								must(restock.Call(ctx, client, order{"book", 1}))
							} else {
								must(client.Txn(ctx).Then(clients.OpIncrement("stock/book", 1)).Commit())
							}
						}
					})
				}
				all.Wait()
			}
			for i := range updates {
				b.ReportMetric(float64(updates[i].Load())/float64(b.N), fmt.Sprint("updates-in-region-", i))
			}
		})
	}
}
