package server_test

import (
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
)

func TestSlowReplicaHandsOverItsClients(t *testing.T) {
	t.Parallel()
	longtest.Only(t, "a replica has to be slow for seconds")
	ctx := testContext(t)
	var stall atomic.Int64
	c := newCluster(t, 3)
	c.Configure = func(config *server.Config) {
		if config.Replica != 1 {
			return
		}
		var woke time.Time
		config.Trace = func(string) { // runs on the event loop
			if time.Since(woke) > 20*time.Millisecond {
				time.Sleep(time.Duration(stall.Load()))
				woke = time.Now()
			}
		}
	}
	c.StartAll()
	client := c.Dial(ctx)
	for i, began := 0, time.Now(); ; i++ {
		stall.Store(int64(100*time.Millisecond + time.Since(began)/50)) // the others may be slow, too
		result, err := client.Put(ctx, fmt.Sprint(i), nil)
		if err != nil {
			t.Fatal(err)
		}
		s := c.Servers[0].Status()
		if result.Replica != 1 && s.SlownessMS > 0 && strings.Contains(fmt.Sprint(s.Warnings), "slower") {
			break
		}
		time.Sleep(20 * time.Millisecond) // limits the load
	}
	stall.Store(0)
}
