package process

import (
	"context"
	"fmt"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/verification/process/cluster"
)

// TestOverloadOnAStarvedMachine runs an import on a replica that only gets a twentieth of the time. A light user must
// not be throttled, and so must wait about as long as an administrator.
func TestOverloadOnAStarvedMachine(t *testing.T) {
	if *overloadFlag == 0 {
		t.Skip("measures time: run it with make campaign NAME=overload")
	}
	c := startClusterWith(t, cluster.Options{ReplicaCount: 1})
	r := c.Replica(1)
	addUser(t, c, "heavy", "heavy/")
	light := addUser(t, c, "light", "light/").awaitService(t, r, lightKey)
	defer light.Close()
	admin := user{c.ClientProfile, c}.awaitService(t, r, lightKey)
	defer admin.Close()

	ctx, cancel := context.WithTimeout(t.Context(), *overloadFlag)
	defer cancel()
	var running sync.WaitGroup
	running.Go(func() { importUntilDone(ctx, profilePath(c, "heavy")) })
	running.Go(func() {
		for ctx.Err() == nil {
			time.Sleep(5 * time.Millisecond)
			assert.NoError(t, r.Pause(t.Context()))
			time.Sleep(95 * time.Millisecond)
			assert.NoError(t, r.Resume())
		}
	})
	var lightMean, adminMean time.Duration
	running.Go(func() { lightMean = meanTimeOfPuts(ctx, t, light, "light/key") })
	running.Go(func() { adminMean = meanTimeOfPuts(ctx, t, admin, "admin/key") })
	running.Wait()

	t.Logf("a put takes %v for the light user, and %v for an administrator", lightMean, adminMean)
	output, err := r.Output()
	require.NoError(t, err)
	require.Contains(t, output, "user=heavy", "the import is not throttled")
	assert.NotContains(t, output, "user=light", "the light user is throttled")
}

// importUntilDone imports new keys until ctx ends.
func importUntilDone(ctx context.Context, profile string) {
	command := exec.CommandContext(ctx, binary, "import", "-", "--profile", profile)
	input := orExit(command.StdinPipe())
	orExit(0, command.Start())
	defer command.Wait()
	for n := 0; ctx.Err() == nil; n++ {
		fmt.Fprintf(input, `{"key": "heavy/%d", "value": "%s"}`+"\n", n, sizedValue())
	}
}

// meanTimeOfPuts starts twelve puts per second until ctx ends.
func meanTimeOfPuts(ctx context.Context, t *testing.T, client *clients.Client, prefix string) time.Duration {
	var mu sync.Mutex
	var total time.Duration
	var puts sync.WaitGroup
	count := 0
	for ticks := time.Tick(time.Second / 12); ctx.Err() == nil; <-ticks {
		count++
		key := fmt.Sprint(prefix, count)
		puts.Go(func() {
			began := time.Now()
			assert.NoError(t, errOf(client.Put(t.Context(), key, nil)))
			mu.Lock()
			defer mu.Unlock()
			total += time.Since(began)
		})
	}
	puts.Wait()
	return (total / time.Duration(count)).Round(100 * time.Microsecond)
}
