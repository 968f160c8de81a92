package server_test

import (
	"context"
	"log"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/server"
)

// Create a cluster with a single replica, run the replica in this program, and connect to it.
func Example() {
	configs, err := server.Init("cluster", "127.0.0.1:7000")
	if err != nil {
		log.Fatal(err)
	}
	config, err := server.Load(configs[0])
	if err != nil {
		log.Fatal(err)
	}
	replica, err := server.Open(config, kv.Machine{})
	if err != nil {
		log.Fatal(err)
	}
	defer replica.Close()

	ctx := context.Background()
	client, err := profile.Dial(ctx, "cluster/client.yaml")
	if err != nil {
		log.Fatal(err)
	}
	defer client.Close()
	if _, err := client.Put(ctx, "colour", []byte("blue")); err != nil {
		log.Fatal(err)
	}
}
