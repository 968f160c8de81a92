// Writer is the program that create.sh runs: epaxos with the commands of package stock, and two more subcommands.
//
//	writer crash PID1 PID2
//	writer deputies DIR
//
// deputies.go describes the second. The first sends requests for keys under replay/, and kills replicas 1 and 2 before
// they save the effects. That leaves about 100 ms, so the machine must be idle. TestLogsHaveUnexecutedRequests fails if
// it was too slow.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/program"
	"github.com/epaxos/epaxos/verification/formats/stock"
)

var (
	ctx    = context.Background()
	client *clients.Client
)

func main() {
	if len(os.Args) == 3 && os.Args[1] == "deputies" {
		crashWithDeputies(os.Args[2])
	}
	if len(os.Args) != 4 || os.Args[1] != "crash" {
		program.Main(stock.All...)
	}
	client = must(profile.Source{File: os.Getenv("EPAXOS_PROFILE")}.Dial(ctx))
	ended := prepare()
	time.Sleep(2 * time.Second) // the replicas save all that came before

	must(client.Increment(ctx, "redis/0/acknowledged", 1))
	call()
	transact(ended)
	useLevel4()
	update("replay/updated", func() {})
	update("replay/claimed", func() {
		kill(os.Args[3])
		client.Begin(ctx, clients.OpPut("uncommitted", []byte("value"))) // replica 1 cannot commit it
		time.Sleep(10 * time.Millisecond)
		kill(os.Args[2])
		os.Exit(0)
	})
}

// prepare writes the keys that the requests find, and returns a lease that has ended.
func prepare() clients.LeaseID {
	largest := strconv.Itoa(math.MaxInt64)
	for key, value := range map[string]string{
		"text": "no number", "job": "waiting", "incremented": largest, "added": largest, "in-txn": largest,
		"updated": "first", "claimed": "first", "bill/1": "older", "bill/2": "newer",
	} {
		must(client.Put(ctx, "replay/"+key, []byte(value)))
	}
	must(client.Put(ctx, "replay/long", make([]byte, 256<<10)))
	lease := must(client.GrantLease(ctx, time.Minute))
	must(0, lease.Revoke(ctx))
	return lease.ID()
}

func call() {
	must(stock.Restock.Call(ctx, client, stock.Order{Key: "replay/book", Count: 5}))
	must(stock.Reserve.Call(ctx, client, stock.Order{Key: "replay/book", Count: 2}))
	mayFail(stock.Reserve.Call(ctx, client, stock.Order{Key: "replay/book", Count: 4}))
	mayFail(stock.Restock.Call(ctx, client, stock.Order{Key: "replay/book", Count: -1}))
	must(stock.Stamp.Call(ctx, client, stock.Order{Key: "replay/stamp", Count: 99}))
}

// transact sends a transaction that succeeds, and requests with an operation that fails or overflows.
func transact(ended clients.LeaseID) {
	put := func(key string) clients.Op { return clients.OpPut("replay/"+key, []byte("written")) }
	must(client.Txn(ctx).If(clients.Exists("replay/book")).Then(put("then")).Else(put("else")).Commit())
	for _, ops := range [][]clients.Op{
		{put("before-text"), clients.OpIncrement("replay/text", 1), clients.OpAdd("replay/text", 1), put("after-text")},
		{clients.OpDelete("replay/job"), clients.OpPut("replay/running", nil, clients.WithLease(ended))},
		{clients.OpAppend("replay/long", []byte("more")), put("after-limit")},
		{clients.OpIncrement("replay/in-txn", 2), put("after-overflow")},
	} {
		mayFail(client.Txn(ctx).Then(ops...).Commit())
	}
	mayFail(client.Increment(ctx, "replay/incremented", 1))
	mayFail(client.Add(ctx, "replay/added", 1))
}

// useLevel4 sends the encodings that format level 4 has added, and a condition to which it gives another meaning.
func useLevel4() {
	must(stock.Bill.Call(ctx, client, stock.Order{Key: "replay/bill"}))
	lock := clients.OpPut("replay/lock", []byte("holder"), clients.AsLock(clients.WithTTL(99*365*24*time.Hour)))
	newest := clients.OpRange(clients.Prefix("replay/bill/"), clients.Reverse(), clients.Limit(1))
	job := recipes.NewJobQueue("replay/queue").OpEnqueue("1", time.Time{}, []byte("enqueued"))
	must(client.Txn(ctx).Then(lock, newest).ThenSeparately(job).Final().Commit())
	isSmall := clients.CompareNumber("replay/text", clients.Less, 1)
	mayFail(client.Txn(ctx).If(isSmall).Else(clients.OpPut("replay/no-number", nil)).Commit())
}

// update makes two attempts of an Update fail, so that it claims the key. It then calls whileClaimed.
func update(key string, whileClaimed func()) {
	attempt := 0
	must(client.Update(ctx, []string{key}, func([]clients.Result) ([]clients.Op, error) {
		attempt++
		if attempt <= 2 {
			must(client.Put(ctx, key, []byte("disturbed")))
		} else {
			whileClaimed()
		}
		return []clients.Op{clients.OpPut(key, []byte("updated"))}, nil
	}))
}

func kill(pid string) { must(0, syscall.Kill(must(strconv.Atoi(pid)), syscall.SIGKILL)) }

func mayFail[T any](_ T, err error) {
	if errors.Is(err, context.DeadlineExceeded) {
		log.Fatal(err)
	} else if err != nil {
		fmt.Println(err)
	}
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}
