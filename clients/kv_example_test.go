package clients_test

import (
	"context"
	"fmt"
	"log"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// dialKV returns a client of a replica with a key-value machine.
func dialKV() (*clients.Client, func()) {
	endpoint, stop := serveKV()
	client, err := clients.Dial(context.Background(), []string{endpoint}, clients.WithTLS(clientTLS))
	if err != nil {
		log.Fatal(err)
	}
	return client, func() {
		client.Close()
		stop()
	}
}

// must ends the example if there is an error.
func must[T any](result T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return result
}

func ExampleClient_PutIfAbsent() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	for _, name := range []string{"ann", "bob"} {
		result := must(client.PutIfAbsent(ctx, "captain", []byte(name), clients.WithCurrentValue()))
		fmt.Printf("%s: %t, version %d\n", name, result.Succeeded, result.Version)
	}
	fmt.Printf("%s\n", must(client.Get(ctx, "captain")).Value)
	// Output:
	// ann: true, version 1
	// bob: false, version 1
	// ann
}

func ExampleClient_Append() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	must(client.Append(ctx, "log", []byte("started\n")))
	must(client.Append(ctx, "log", []byte("stopped\n")))
	fmt.Printf("%s", must(client.Get(ctx, "log")).Value)
	// Output:
	// started
	// stopped
}

func ExampleClient_Swap() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	must(client.Put(ctx, "shift", []byte("ann")))
	old := must(client.Swap(ctx, "shift", []byte("bob")))
	fmt.Printf("bob takes over from %s\n", old.Value)
	// Output: bob takes over from ann
}

func ExampleClient_Take() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	must(client.Put(ctx, "letter", []byte("hello")))
	for range 2 {
		letter := must(client.Take(ctx, "letter"))
		fmt.Printf("%t %q\n", letter.Found, letter.Value)
	}
	// Output:
	// true "hello"
	// false ""
}

// Additions do not wait for each other, even if many regions add to the same key. A read waits for the additions before
// it.
func ExampleClient_Add() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	for range 10 {
		must(client.Add(ctx, "visits", 1))
	}
	visits := must(client.Get(ctx, "visits"))
	fmt.Printf("%s visits, version %d\n", visits.Value, visits.Version)
	// Output: 10 visits, version 10
}

func ExampleClient_Range() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	for _, key := range []string{"fruit/apple", "fruit/pear", "fruit/plum", "tree/oak"} {
		must(client.Put(ctx, key, nil))
	}
	page := must(client.Range(ctx, clients.Prefix("fruit/"), clients.Limit(2)))
	for _, pair := range page.Pairs {
		fmt.Println(pair.Key)
	}
	fmt.Println("goes on at", page.Next)
	fmt.Println(must(client.Range(ctx, clients.Span{}, clients.CountOnly())).Count, "keys in all")
	// Output:
	// fruit/apple
	// fruit/pear
	// goes on at fruit/plum
	// 4 keys in all
}

// Scan reads all pages.
func ExampleClient_Scan() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	for i := range 5 {
		must(client.Put(ctx, fmt.Sprintf("job/%d", i), nil))
	}
	for pair, err := range client.Scan(ctx, clients.Prefix("job/"), clients.Limit(3)) {
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println(pair.Key)
	}
	// Output:
	// job/0
	// job/1
	// job/2
	// job/3
	// job/4
}

func ExampleClient_DeleteRange() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	for i := range 5 {
		must(client.Put(ctx, fmt.Sprintf("job/%d", i), nil))
	}
	deleted := must(client.DeleteRange(ctx, clients.Span{From: "job/", End: "job/3"}))
	fmt.Println(deleted.Count, "deleted, more to do:", deleted.More())
	// Output: 3 deleted, more to do: false
}

// A condition can compare numbers. Here, money must only be transferred if there is enough of it.
func ExampleCompareNumber() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	must(client.Put(ctx, "balance/ann", []byte("150")))
	for range 2 {
		result := must(client.Txn(ctx).
			If(clients.CompareNumber("balance/ann", clients.GreaterOrEqual, 100)).
			Then(clients.OpAdd("balance/ann", -100), clients.OpAdd("balance/bob", 100)).
			Else(clients.OpGet("balance/ann")).
			Commit())
		if result.Succeeded {
			fmt.Println("transferred")
		} else {
			fmt.Printf("ann has only %s\n", result.Results[0].Value)
		}
	}
	// Output:
	// transferred
	// ann has only 50
}

// A condition can also refer to a range. Here, a leader must only be elected if there is no leader yet.
func ExampleEmpty() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	leaders := clients.Prefix("leader/")
	for _, name := range []string{"ann", "bob"} {
		result := must(client.Txn(ctx).
			If(clients.Empty(leaders)).
			Then(clients.OpPut("leader/"+name, nil), clients.OpAdd("terms", 1)).
			Else(clients.OpRange(leaders, clients.KeysOnly())).
			Commit())
		if result.Succeeded {
			fmt.Println(name, "leads")
		} else {
			fmt.Println(name, "sees", result.Results[0].Page.Pairs[0].Key)
		}
	}
	// Output:
	// ann leads
	// bob sees leader/ann
}

// A worker can use a leased key to register itself. The key is deleted if the worker crashes.
func ExampleClient_GrantLease() {
	client, stop := dialKV()
	defer stop()
	ctx := context.Background()

	lease := must(client.GrantLease(ctx, 10*time.Second)) // the client keeps it alive
	must(client.Put(ctx, "workers/7", []byte("here"), clients.WithLease(lease.ID())))
	fmt.Println(must(client.LeaseInfo(ctx, lease.ID())).Keys)

	if err := lease.Revoke(ctx); err != nil { // or the process crashes, and ten seconds pass
		log.Fatal(err)
	}
	<-lease.Done()
	fmt.Println(lease.Err())
	fmt.Println(must(client.Get(ctx, "workers/7")).Found)
	// Output:
	// [workers/7]
	// this process has closed the lease
	// false
}
