package admin

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server/servertest"
)

// TestSecondChangeOfAnEpochIsSuperseded checks that the second of two changes to the same epoch has no effect and
// returns the right exit code.
func TestSecondChangeOfAnEpochIsSuperseded(t *testing.T) {
	c := &memberChange{Env: &cli.Env{Stdout: new(strings.Builder)}, Profile: servertest.StartCluster(t, 1)}
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute)
	defer cancel()
	c.Formats, c.Output, c.Timeout, c.fFlag, c.eFlag = []string{cli.FormatTable, cli.FormatJSON}, cli.FormatTable, changeTimeout, "auto", "auto"
	err := c.withMembers(ctx, func(ctx context.Context) error {
		before, next := c.members, c.members.Clone()
		next.Update(1, "127.0.0.1:1")
		if err := c.propose(ctx, next); err != nil {
			return err
		}
		c.members = before
		next.Update(1, "127.0.0.1:2")
		err := c.propose(ctx, next)
		if failed, ok := err.(*cli.ExitError); !ok || failed.Code != cli.ExitSuperseded {
			t.Errorf("the second of two changes: %v", err)
		}
		return err
	})
	if failed, ok := errors.AsType[*cli.ExitError](err); !ok || failed.Code != cli.ExitFailed {
		t.Errorf("a command that has made the first change: %v", err)
	}
}
