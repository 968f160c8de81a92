package commands_test

import (
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/api"
	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/replica/calls"
	"github.com/epaxos/epaxos/server"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/poll"
)

// Rule Y8: the function only continues when a put of another key has passed it.
func TestSlowFunctionContinuesBesideTheReplica(t *testing.T) {
	began, proceed := make(chan struct{}, 100), make(chan struct{})
	slow := commands.Define("slow", stockKey, func(tx *commands.Tx, o order) (int, error) {
		began <- struct{}{}
		<-proceed
		return add(tx, o)
	})
	cluster, client := start(t, 3, slow)
	ctx := t.Context()
	must(client.Put(ctx, "stock/book", []byte("10")))
	var all sync.WaitGroup
	all.Go(func() { require.NoError(t, callAt(t, cluster, 0, slow, order{"book", 1})) })
	<-began
	require.Equal(t, "10", string(getAt(t, cluster, 0, "stock/book")))
	must(client.Put(ctx, "other", nil))
	close(proceed)
	all.Wait()
	require.Equal(t, "11", string(getAt(t, cluster, 1, "stock/book")))
	require.Empty(t, began, "the function has run again")
}

func TestHangingFunctionsOnlyFailTheirCalls(t *testing.T) {
	t.Parallel()
	var runs atomic.Int32
	release := make(chan struct{})
	hang := func(tx *commands.Tx, key string) (bool, error) {
		if strings.HasPrefix(key, "hang") {
			runs.Add(1)
			<-release
		}
		_, found := tx.Get(key)
		return found, nil
	}
	write := commands.Define("write", func(key string) commands.Keys { return commands.Write(key) }, hang)
	read := commands.Define("read", func(key string) commands.Keys { return commands.Read(key) }, hang)
	cluster, client := start(t, 1, write, read, restock)
	ctx := t.Context()
	var all sync.WaitGroup
	for _, key := range []string{"hang1", "hang2"} {
		for _, d := range []*commands.Definition[string, bool]{write, read} {
			all.Go(func() {
				err := callAt(t, cluster, 0, d, key)
				require.ErrorContains(t, err, `command "`+d.Name()+`": `+calls.OverdueText)
			})
		}
	}
	must(restock.Call(ctx, client, order{"book", 1}))
	all.Wait()
	must(client.Put(ctx, "hang1", nil))
	status := poll.Until(t, "the status", func() (server.Status, bool) {
		s := cluster.Servers[0].Status()
		return s, len(s.Functions) == 2 && s.Functions[0].Failures+s.Functions[1].Failures == 4 && len(s.Warnings) == 2
	})
	status.Functions[1].FailedMS = 0
	require.Equal(t, api.FunctionStatus{Command: "write", Failures: 2, Hanging: 2}, status.Functions[1])
	require.Contains(t, status.Warnings[0], `command "read"`)
	require.ErrorContains(t, callAt(t, cluster, 0, write, "key"), calls.StuckText)
	require.ErrorContains(t, callAt(t, cluster, 0, read, "key"), calls.StuckText)

	close(release)
	poll.Until(t, "a call after they have ended", func() (error, bool) {
		err := callAt(t, cluster, 0, write, "key")
		return err, err == nil
	})
	require.EqualValues(t, 4, runs.Load())
}

// The client sends copies to the other replicas while it waits. They must not hang, too.
func TestCopiesOfAHangingCallDoNotRun(t *testing.T) {
	longtest.Slow(t)
	t.Parallel()
	var runs atomic.Int32
	release := make(chan struct{})
	defer close(release)
	hang := commands.Define("hang", stockKey, func(*commands.Tx, order) (int, error) {
		runs.Add(1)
		<-release
		return 0, nil
	})
	_, client := start(t, 3, hang)
	_, err := hang.Call(t.Context(), client, order{"book", 1})
	wantError(t, err, clients.ErrFailed, `command "hang"`)
	must(client.Put(t.Context(), "stock/book", nil))
	require.Less(t, runs.Load(), int32(3)) // one copy may overtake the first attempt
}
