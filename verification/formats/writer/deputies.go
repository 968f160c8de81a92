package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// crashWithDeputies runs the five replicas of a directory in five emulated regions, because voters within one site need
// no anchor. All regions increment one key until they have used the anchor and its deputy for a while. Then the process
// prints what the test must find, and ends without stopping the replicas.
func crashWithDeputies(dir string) {
	network := must(wan.New(must(wan.Named("wan5")), 1))
	var replicas []*server.Server
	for site := range 5 {
		config := must(server.Load(filepath.Join(dir, fmt.Sprint("n", site+1), "config.yaml")))
		config.Conn = must(network.Listen(site, "udp", config.Listen))
		replicas = append(replicas, must(server.Open(config, kv.Machine{})))
	}
	for _, r := range replicas {
		for !r.Status().Admitted {
			time.Sleep(100 * time.Millisecond)
		}
	}
	var record struct {
		Anchor     clients.ReplicaID
		Deputies   []clients.ReplicaID
		Increments int
	}
	increment := wire.AppendOp(nil, &wire.Op{Kind: wire.OpIncrement, Key: []byte("contended"), Delta: 1})
	for roundsWithDeputies := 0; roundsWithDeputies < 10; {
		var round sync.WaitGroup
		for _, r := range replicas {
			round.Go(func() { must(r.Execute(ctx, increment)) })
		}
		round.Wait()
		record.Increments += len(replicas)
		if status := replicas[0].Status(); len(status.Deputies) > 0 {
			record.Anchor, record.Deputies = status.Anchor, status.Deputies
			roundsWithDeputies++
		}
	}
	must(0, json.NewEncoder(os.Stdout).Encode(record))
	os.Exit(0)
}
