package data

import (
	"context"
	"io"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// TestPartlyDeletedPrefixIsNotReportedAsUnchanged loses the quorum before the first step of a deletion, or after it.
func TestPartlyDeletedPrefixIsNotReportedAsUnchanged(t *testing.T) {
	for steps, want := range []int{cli.ExitUnavailable, cli.ExitOutcomeUnknown} {
		c := &keyCommand{Env: &cli.Env{Stdout: io.Discard}, Output: cli.FormatTable}
		run := func(context.Context, []string) error {
			return c.deletePrefix("k", true, func(clients.Span) (clients.Page, error) {
				steps--
				if steps >= 0 {
					return clients.Page{Count: 1, Next: "k2", Replica: 1}, nil
				}
				return clients.Page{}, &clients.Error{Code: clients.CodeIsolated, Outcome: clients.NotApplied}
			})
		}
		root := &cobra.Command{RunE: cli.RunFunc(run), SilenceErrors: true, SilenceUsage: true}
		code, err := cli.Execute(t.Context(), root, []string{})
		require.Equal(t, want, code, err)
	}
}
