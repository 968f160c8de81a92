package clients_test

import (
	"context"
	"fmt"
	"log"

	"github.com/epaxos/epaxos/clients"
)

// A watch returns the current state of some keys and then every change.
func ExampleClient_Watch() {
	client := dialExample()
	defer client.Close()
	ctx := context.Background()

	must(client.Put(ctx, "watch/a", []byte("1")))
	watch, err := client.Watch(ctx, clients.Prefix("watch/"), clients.WithState())
	if err != nil {
		log.Fatal(err)
	}
	must(client.Put(ctx, "watch/a", []byte("2")))
	must(client.Add(ctx, "watch/a", 5))
	must(client.Delete(ctx, "watch/a"))
	view := map[string]string{}
	for event, err := range watch.Events(ctx) {
		if err != nil {
			log.Fatal(err)
		}
		switch event.Type {
		case clients.EventResync: // the following events contain the complete state
			clear(view)
		case clients.EventState, clients.EventPut:
			view[event.Key] = string(event.Value)
			fmt.Printf("%s is %s, version %d\n", event.Key, event.Value, event.Version)
		case clients.EventCurrent:
			fmt.Printf("these are all: %v\n", view)
		case clients.EventAdd:
			fmt.Printf("%s has changed by %+d\n", event.Key, event.Delta)
		case clients.EventDelete:
			fmt.Printf("%s is gone, version %d\n", event.Key, event.Version)
			return
		}
	}
	// Output:
	// watch/a is 1, version 1
	// these are all: map[watch/a:1]
	// watch/a is 2, version 2
	// watch/a has changed by +5
	// watch/a is gone, version 4
}

// To keep a copy of some keys up to date, use a watch with values.
func ExampleWithValues() {
	client := dialExample()
	defer client.Close()
	ctx := context.Background()

	must(client.Put(ctx, "stock/apples", []byte("10")))
	watch, err := client.Watch(ctx, clients.Prefix("stock/"), clients.WithState(), clients.WithValues())
	if err != nil {
		log.Fatal(err)
	}
	must(client.Add(ctx, "stock/apples", -3))
	stock := map[string]string{}
	for stock["stock/apples"] != "7" {
		event, err := watch.Next(ctx)
		if err != nil {
			log.Fatal(err)
		}
		switch event.Type {
		case clients.EventState, clients.EventPut:
			stock[event.Key] = string(event.Value)
		case clients.EventDelete:
			delete(stock, event.Key)
		case clients.EventResync: // the complete state follows
			clear(stock)
		}
	}
	fmt.Println(stock)
	// Output: map[stock/apples:7]
}

// A token marks the position of a watch. Any process can use it to continue there, at any replica.
func ExampleFromToken() {
	first, second := dialExample(), dialExample()
	defer first.Close()
	defer second.Close()
	ctx := context.Background()

	watch := must(first.Watch(ctx, clients.SingleKey("handed on")))
	must(first.Put(ctx, "handed on", []byte("1")))
	must(first.Put(ctx, "handed on", []byte("2")))
	fmt.Printf("%s\n", must(watch.Next(ctx)).Value)
	saved := watch.Token().String() // save it, if necessary in one transaction with your result

	token := must(clients.ParseWatchToken(saved))
	resumed := must(second.Watch(ctx, clients.SingleKey("handed on"), clients.FromToken(token)))
	fmt.Printf("%s\n", must(resumed.Next(ctx)).Value)
	// Output:
	// 1
	// 2
}
