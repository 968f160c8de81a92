package server_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/internal/version"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// Rule H16. A replica of the previous program could not decode the effects of a call with a build.
func TestBuildOfACallWaitsForItsFormatLevel(t *testing.T) {
	t.Parallel()
	touch := commands.Define("touch", func(key string) commands.Keys { return commands.Write(key) },
		func(tx *commands.Tx, key string) (bool, error) {
			tx.Put(key, nil)
			return true, nil
		})
	for level, want := range map[uint32]string{wire.FormatOfBuilds - 1: "", wire.FormatOfBuilds: version.Build()} {
		ctx, c := testContext(t), newCluster(t, 1)
		c.Machine = commands.Machine(touch)
		c.Configure = func(config *server.Config) { config.FormatMax = level }
		empty := c.restartEmpty(0)[0]
		must(server.Form(ctx, c.formOptions()))(t)
		empty.Await()
		client := c.Dial(ctx)
		must(touch.Call(ctx, client, "k"))(t)
		var builds []string
		for change, err := range client.History(ctx, clients.Span{}, time.Time{}) {
			require.NoError(t, err)
			builds = append(builds, change.Build)
		}
		require.Equal(t, []string{want}, builds)

		undo, err := client.PlanUndo(ctx, clients.Span{}, clients.Selection{Build: version.Build()})
		if want == "" {
			require.ErrorContains(t, err, "has no build", "violation of undo: it misses a request silently")
		} else {
			require.Len(t, must(undo, err)(t).Steps(), 1)
		}
	}
}
