package recipes_test

import (
	"context"
	"log"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/experiments/loopback"
)

// exampleCluster is the cluster that the examples use. The first example starts its only replica.
var (
	exampleCluster = sync.OnceValues(func() (*loopback.Cluster, error) {
		exampleClusterStarted = true
		return loopback.New(loopback.Options{ReplicaCount: 1})
	})
	exampleClusterStarted bool
)

// connect returns a client of exampleCluster.
func connect(ctx context.Context) *clients.Client {
	cluster, err := exampleCluster()
	if err != nil {
		log.Fatal(err)
	}
	client, err := profile.Dial(ctx, cluster.Layout.ProfilePath)
	if err != nil {
		log.Fatal(err)
	}
	return client
}

func TestMain(m *testing.M) {
	code := m.Run()
	if exampleClusterStarted {
		cluster, err := exampleCluster()
		if err == nil {
			err = cluster.Close()
		}
		if err != nil {
			log.Print(err)
			code = 1
		}
	}
	os.Exit(code)
}

func contextWithTimeout(t *testing.T, d time.Duration) context.Context {
	ctx, cancel := context.WithTimeout(t.Context(), d)
	t.Cleanup(cancel)
	return ctx
}
