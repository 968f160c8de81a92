// Application is the epaxos program with typed commands. As "application load PROFILE PREFIX", it uses a cluster as a
// restricted user, and exits with 1 at the first error or wrong result.
//
// It answers each line of its input when all its workers have made progress. At the end of the input, it checks what it
// has written, and prints how often it has added to shared/counter.
package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"log"
	"math"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/clients/recipes"
	"github.com/epaxos/epaxos/cmd/epaxos/program"
	"github.com/epaxos/epaxos/commands"
)

const (
	roundsPerLine = 3
	pause         = 20 * time.Millisecond // between two rounds, so that the replicas get most of the processor time
	shortTTL      = 500 * time.Millisecond
)

var (
	ctx    = context.Background()
	client *clients.Client
	prefix string
)

// worker prepares something, and returns its next round, and a check of all rounds at the end.
type worker func() (round func(n int), end func(rounds int))

func main() {
	if os.Args[1] != "load" {
		program.Main(deposit)
	}
	prefix = os.Args[3]
	log.SetPrefix(prefix + " ")
	log.SetFlags(log.Lshortfile | log.Ltime)
	client = must(profile.Source{File: os.Args[2]}.Dial(ctx, clients.WithTimeout(time.Minute)))
	defer client.Close()

	var running sync.WaitGroup
	var progress []chan struct{}
	stop := make(chan struct{})
	workers := []worker{count, transfer, expire, lease, lock, watch, repeat, trespass, call, update, overstep, work}
	for _, w := range workers {
		done := make(chan struct{})
		progress = append(progress, done)
		round, end := w()
		running.Go(func() {
			for n := 1; ; n++ {
				round(n)
				select {
				case done <- struct{}{}:
				case <-time.After(pause):
				case <-stop:
					end(n)
					return
				}
			}
		})
	}
	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); fmt.Println("ok") {
		for range roundsPerLine {
			for _, done := range progress {
				<-done
			}
		}
	}
	close(stop)
	running.Wait()
}

// count notices a write that is lost or takes effect twice. Both applications write the shared counter.
func count() (func(int), func(int)) {
	return func(n int) {
		expect("the counter", number(must(client.Increment(ctx, prefix+"counter", 1))), n)
		if n%2 == 0 {
			must(client.Add(ctx, "shared/counter", 1))
		} else {
			must(client.Increment(ctx, "shared/counter", 1))
		}
	}, func(rounds int) { fmt.Println(rounds) }
}

// transfer moves units between two keys, and keeps a receipt for each. Some receipts are large.
func transfer() (func(int), func(int)) {
	from, to := prefix+"from", prefix+"to"
	receipt := func(n int) string { return strings.Repeat(strconv.Itoa(n), 1+n%10/9*2000) }
	return func(n int) {
			result := must(client.Txn(ctx).If(clients.CompareNumber(to, clients.Equal, int64(n-1))).Then(
				clients.OpIncrement(from, -1), clients.OpIncrement(to, 1),
				clients.OpPut(fmt.Sprintf("%sreceipt/%08d", prefix, n), []byte(receipt(n))),
			).Commit())
			expect("the condition", result.Succeeded, true)
			both := must(client.Txn(ctx).Then(clients.OpGet(from), clients.OpGet(to)).Commit()).Results
			expect("the balances", [2]int{number(both[0]), number(both[1])}, [2]int{-n, n})
		}, func(rounds int) {
			n := 0
			for pair, err := range client.Scan(ctx, clients.Prefix(prefix+"receipt/")) {
				n++
				expect("a receipt", string(must(pair, err).Value), receipt(n))
			}
			expect("the receipts", n, rounds)
		}
}

// expire checks that short TTLs end, but not early, and that long ones do not.
func expire() (func(int), func(int)) {
	var written []time.Time // before each put
	gone := 0
	key := func(n int) string { return fmt.Sprint(prefix, "short/", n) }
	checkOldest := func() {
		for gone < len(written) && !must(client.Get(ctx, key(gone))).Found {
			expect("whether a TTL has ended early", time.Since(written[gone]) < shortTTL, false)
			gone++
		}
	}
	return func(n int) {
			written = append(written, time.Now())
			must(client.Put(ctx, key(n-1), nil, clients.WithTTL(shortTTL)))
			must(client.Put(ctx, fmt.Sprint(prefix, "long/", n), nil, clients.WithTTL(time.Hour)))
			must(client.AddWithTTL(ctx, prefix+"rate", 1, time.Hour))
			checkOldest()
		}, func(rounds int) {
			for checkOldest(); gone < rounds; checkOldest() {
				time.Sleep(pause)
			}
			n := 0
			for pair, err := range client.Scan(ctx, clients.Prefix(prefix+"long/")) {
				n++
				expect("whether a TTL is gone", must(client.Get(ctx, must(pair, err).Key)).Expires.IsZero(), false)
			}
			expect("the keys with a long TTL", n, rounds)
			expect("the counter with a TTL", number(must(client.Get(ctx, prefix+"rate"))), rounds)
		}
}

// lease keeps one lease all the time, and ends another one in each round.
func lease() (func(int), func(int)) {
	grant := func(key string) *clients.Lease {
		l := must(client.GrantLease(ctx, 30*time.Second))
		must(client.Put(ctx, key, nil, clients.WithLease(l.ID())))
		return l
	}
	revoke := func(l *clients.Lease, key string) {
		must(0, l.Revoke(ctx))
		expect("whether the key of a revoked lease exists", must(client.Get(ctx, key)).Found, false)
	}
	kept := grant(prefix + "kept")
	return func(int) {
		revoke(grant(prefix+"revoked"), prefix+"revoked")
		expect("the lease of a key", must(client.Get(ctx, prefix+"kept")).Lease, kept.ID())
		must(0, kept.Err())
	}, func(int) { revoke(kept, prefix+"kept") }
}

// lock competes with the other application. A holder finds the key empty, and a token that is higher than before.
func lock() (func(int), func(int)) {
	session := must(recipes.NewSession(ctx, client, 30*time.Second))
	mutex := recipes.NewMutex(session, "shared/lock")
	return func(int) {
		held := must(mutex.Lock(ctx))
		token := int(held.Token())
		before := must(client.Swap(ctx, "shared/token", []byte(strconv.Itoa(token))))
		expect("whether a fencing token has grown", !before.Found || number(before) < token, true)
		expect("whether a lock was free", must(client.PutIfAbsent(ctx, "shared/holder", nil)).Succeeded, true)
		must(client.Delete(ctx, "shared/holder"))
		must(0, held.Unlock(ctx))
	}, func(int) { must(0, session.Close(ctx)) }
}

// watch gets each change once, through one watch.
func watch() (func(int), func(int)) {
	w := must(client.Watch(ctx, clients.SingleKey(prefix+"watched")))
	return func(n int) {
		must(client.Put(ctx, prefix+"watched", []byte(strconv.Itoa(n))))
		event := must(w.Next(ctx))
		expect("an event", fmt.Sprint(event.Type, " ", string(event.Value)), fmt.Sprint(clients.EventPut, " ", n))
	}, func(int) { w.Close() }
}

// repeat sends a request of a session again and again, which the old replicas have executed.
func repeat() (func(int), func(int)) {
	id := clients.RequestID{Session: must(client.Raw().OpenSession(ctx, time.Hour)), Number: 1}
	return func(int) {
		expect("a repeated request", number(must(client.Increment(clients.WithRequestID(ctx, id), prefix+"once", 1))), 1)
	}, func(int) { expect("its effect", number(must(client.Get(ctx, prefix+"once"))), 1) }
}

func trespass() (func(int), func(int)) {
	return func(int) {
		_, err := client.Put(ctx, "forbidden", nil)
		expect(fmt.Sprintf("whether %v is a denial", err), errors.Is(err, clients.ErrForbidden), true)
	}, func(int) {}
}

type payment struct {
	Account string
	Amount  int
}

const errOverdrawn = commands.Error("overdrawn")

// deposit writes before it refuses, so that a refusal has something to undo.
var deposit = commands.Define("deposit", func(p payment) commands.Keys { return commands.Write(p.Account).WithTime() },
	func(tx *commands.Tx, p payment) (int, error) {
		balance, _ := tx.GetJSON[int](p.Account)
		balance += p.Amount
		tx.PutJSON(p.Account, balance, time.Hour)
		if balance < 0 {
			return 0, errOverdrawn
		}
		return balance, nil
	})

// call calls a typed command, which takes effect once, or not at all if it refuses.
func call() (func(int), func(int)) {
	account := prefix + "account"
	return func(n int) {
		expect("the balance", must(deposit.Call(ctx, client, payment{account, 1})), n)
		_, err := deposit.Call(ctx, client, payment{account, -n - 1})
		expect(fmt.Sprintf("whether %v is a refusal", err), errors.Is(err, errOverdrawn), true)
	}, func(rounds int) { expect("the last balance", number(must(client.Get(ctx, account))), rounds) }
}

// update makes each Update lose two attempts, so that it claims the key.
func update() (func(int), func(int)) {
	key := prefix + "updated"
	return func(n int) {
		attempt := 0
		must(client.Update(ctx, []string{key}, func([]clients.Result) ([]clients.Op, error) {
			if attempt++; attempt <= 2 {
				must(client.Increment(ctx, key, 1))
			}
			return []clients.Op{clients.OpIncrement(key, 1)}, nil
		}))
		expect("an updated counter", number(must(client.Get(ctx, key))), 3*n)
	}, func(int) {}
}

// overstep sends transactions that must be undone. The replicas compare their data, so one that keeps a part retires.
func overstep() (func(int), func(int)) {
	text, largest := prefix+"text", prefix+"largest"
	must(client.Put(ctx, text, []byte("no number")))
	return func(int) {
		must(client.Put(ctx, largest, []byte(strconv.Itoa(math.MaxInt64))))
		for _, key := range []string{text, largest} {
			_, err := client.Txn(ctx).Then(clients.OpIncrement(prefix+"beside", 1), clients.OpIncrement(key, 1)).Commit()
			expect(fmt.Sprintf("whether %v has an unknown outcome", err), clients.OutcomeOf(err) == clients.Unknown, false)
		}
	}, func(int) {}
}

// work shares a job queue with the other application. Each job must be done once, in its first attempt. A worker that
// needs a higher format level must say so, and at the highest level, both applications must get jobs.
func work() (func(int), func(int)) {
	const open = "shared/open-jobs"
	queue := recipes.NewJobQueue("shared/jobs")
	doneAtLevel := map[uint32]int{}
	takeAndAck := func() {
		level := client.FormatLevel()
		job, err := queue.TakeWithin(ctx, client, recipes.JobLimits{Timeout: time.Hour}, 0)
		needsLevel := errors.Is(err, clients.ErrInvalid) && strings.Contains(err.Error(), "raise-format")
		if needsLevel || errors.Is(err, recipes.ErrEmpty) || clients.IsRetryable(err) {
			return
		}
		expect("a job", fmt.Sprint(must(job, err).Attempt, " ", string(job.Payload)), "1 "+job.ID)
		must(0, job.Extend(ctx, client, 2*time.Hour))
		must(0, job.Ack(ctx, client, clients.OpAdd(open, -1)))
		doneAtLevel[level]++
	}
	return func(n int) {
			id := fmt.Sprint(prefix, n)
			must(client.Txn(ctx).Then(queue.OpEnqueue(id, time.Time{}, []byte(id)), clients.OpAdd(open, 1)).Commit())
			takeAndAck()
			takeAndAck()
		}, func(int) {
			keys := clients.OpRange(clients.Prefix("shared/jobs/"), clients.CountOnly())
			both := must(client.Txn(ctx).Then(clients.OpGet(open), keys).Commit()).Results
			expect("the jobs that are not done", both[1].Page.Count, number(both[0]))
			expect("whether jobs were done at the last format level", doneAtLevel[client.FormatLevel()] > 0, true)
		}
}

func number(r clients.Result) int { return int(must(r.Int())) }

func must[T any](value T, err error) T {
	if err != nil {
		log.Output(2, err.Error())
		os.Exit(1)
	}
	return value
}

func expect[T comparable](what string, got, want T) {
	if got != want {
		log.Output(2, fmt.Sprintf("%s: got %v, want %v", what, got, want))
		os.Exit(1)
	}
}
