package cli

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

	"github.com/spf13/cobra"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/internal/wire"
)

// TestExitCodesOfClientErrors checks the exit codes for errors of clients.
func TestExitCodesOfClientErrors(t *testing.T) {
	for _, c := range []struct {
		err  error
		code int
	}{
		{io.ErrUnexpectedEOF, ExitFailed},
		{&clients.Error{Code: clients.CodeInvalid, Outcome: clients.NotApplied}, ExitFailed},
		{&clients.Error{Code: clients.CodeCanceled, Outcome: clients.NotApplied}, ExitFailed},
		{&clients.Error{Code: clients.CodeProtocol, Outcome: clients.Applied}, ExitFailed},
		{&clients.Error{Code: clients.CodeTimeout, Outcome: clients.Applied}, ExitFailed},
		{&clients.Error{Code: clients.CodeTimeout, Outcome: clients.Unknown}, ExitOutcomeUnknown},
		{&clients.Error{Code: clients.CodeCanceled, Outcome: clients.Unknown}, ExitOutcomeUnknown},
		{fmt.Errorf("at last: %w", &clients.Error{Code: clients.CodeInternal, Outcome: clients.Unknown}), ExitOutcomeUnknown},
		{&clients.Error{Code: clients.CodeTimeout, Outcome: clients.NotApplied}, ExitUnavailable},
		{&clients.Error{Code: clients.CodeOverloaded, Outcome: clients.NotApplied}, ExitUnavailable},
		{&clients.Error{Code: clients.CodeUnavailable, Outcome: clients.NotApplied}, ExitUnavailable},
		{&clients.Error{Code: clients.CodeInternal, Outcome: clients.NotApplied}, ExitUnavailable},
	} {
		if got := exitCodeFor(c.err); got != c.code {
			t.Errorf("%v: code %d, want %d", c.err, got, c.code)
		}
	}
}

// TestErrorsSuggestACommand checks that the errors of operations mention a command that helps.
func TestErrorsSuggestACommand(t *testing.T) {
	id := clients.RequestID{Session: clients.SessionID{1}, Number: 17}
	status, settle, session := `"epaxos status"`, "\n  epaxos session settle "+id.String(), "Read what it changes"
	for _, c := range []struct {
		code    clients.Code
		outcome clients.Outcome
		exit    int
		advice  []string
	}{
		{clients.CodeTimeout, clients.Unknown, ExitOutcomeUnknown, []string{status, settle}},
		{clients.CodeTimeout, clients.NotApplied, ExitUnavailable, []string{status}},
		{clients.CodeUnavailable, clients.NotApplied, ExitUnavailable, []string{status}},
		{clients.CodeInternal, clients.Unknown, ExitOutcomeUnknown, []string{settle}},
		{clients.CodeInvalid, clients.NotApplied, ExitFailed, nil},
		{clients.CodeSessionGone, clients.Unknown, ExitOutcomeForgotten, []string{session}},
		{clients.CodeSessionCovered, clients.Unknown, ExitOutcomeForgotten, []string{session}},
		{clients.CodeLineage, clients.Unknown, ExitOutcomeForgotten, []string{session}},
		{clients.CodeSessionGone, clients.NotApplied, ExitFailed, nil},
		{clients.CodeForbidden, clients.Unknown, ExitOutcomeForgotten, []string{settle}},
	} {
		root := &cobra.Command{RunE: RunFunc(func(context.Context, []string) error {
			return fmt.Errorf("at last: %w", &clients.Error{Code: c.code, Outcome: c.outcome, Request: id})
		})}
		code, err := Execute(t.Context(), root, nil)
		if code != c.exit {
			t.Errorf("%v, %v: exit code %d, want %d", c.code, c.outcome, code, c.exit)
		}
		for _, text := range []string{status, settle, session} {
			if want := slices.Contains(c.advice, text); strings.Contains(err.Error(), text) != want {
				t.Errorf("%v, %v: contains %q must be %t: %v", c.code, c.outcome, text, want, err)
			}
		}
	}
}

// Scripts repeat a write with its key after exit code 3, so such a loop must end if the refusal does not.
func TestPermanentRefusalEndsALoopOfRetries(t *testing.T) {
	keyed := clients.RequestID{Session: clients.SessionID{1}, Number: wire.KeyedRequestNumber}
	for code, want := range map[clients.Code]int{
		clients.CodeForbidden: ExitOutcomeForgotten, clients.CodeQuota: ExitOutcomeForgotten,
		clients.CodeInvalid: ExitOutcomeForgotten, clients.CodeSessionCovered: ExitOutcomeForgotten,
		clients.CodeTimeout: ExitOutcomeUnknown, clients.CodeIsolated: ExitOutcomeUnknown,
	} {
		err := &clients.Error{Code: code, Outcome: clients.Unknown, Request: keyed}
		require.Equal(t, want, exitCodeFor(err), code)
		require.Equal(t, want == ExitOutcomeUnknown, strings.Contains(adviceForUnknownOutcome(err), "You can repeat it"), code)
	}
}

func TestJoinChoices(t *testing.T) {
	require.Equal(t, "table", JoinChoices([]string{"table"}))
	require.Equal(t, "table, json or raw", JoinChoices([]string{"table", "json", "raw"}))
}
