package data

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const sessionHelp = `To repeat a write safely, give it its own key, such as a UUID: --request KEY. If the
outcome is unknown (exit code 3), the cluster was unavailable (4), or your script crashed,
run the same command again. The write takes effect once, and you get the result of the first
time. Do not repeat it after other exit codes: after 8, for example, a right is missing or a
quota is full. A key counts for an hour.

For a longer time, open a session, and use --request SESSION/NUMBER, with numbers from 1 on.
"epaxos session settle" then also finds out whether a write took effect.

A session remembers 8192 requests. Use a checkpoint to make room.
It expires if it is not used for its time to live. Then the cluster no longer knows which
requests took effect, and rejects all of them with exit code 8.`

func sessionCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use: "session", Short: "Repeat writes safely after failures",
		Long: sessionHelp, GroupID: cli.GroupCoordination,
		Example: "  S=$(epaxos session open -o raw)\n" +
			"  until epaxos incr visits --request $S/1; do case $? in 3|4) sleep 1;; *) break;; esac; done\n" +
			"  epaxos session settle $S/1\n" +
			"  epaxos session close $S",
	}
	cmd.AddCommand(
		sessionOpenCommand(env), sessionListCommand(env), sessionKeepCommand(env), sessionCheckpointCommand(env),
		sessionSettleCommand(env), sessionCloseCommand(env),
	)
	return cmd
}

// sessionJSON is the JSON output of the subcommands of "session", except for "list".
type sessionJSON struct {
	Session string `json:"session,omitempty"`
	Request string `json:"request,omitempty"`
	Outcome string `json:"outcome,omitempty"` // applied, not applied or unknown
	*kvjson.Result
}

func printSession(c *cli.ClientFlags, s *sessionJSON, word, state string) error {
	switch c.Output {
	case cli.FormatJSON:
		return cli.PrintJSON(c.Env.Stdout, s)
	case cli.FormatRaw:
		_, err := fmt.Fprintln(c.Env.Stdout, word)
		return err
	default:
	}
	t := cli.NewTable(c.Env.Stdout, "NAME", "STATE")
	t.AddRow(word, state)
	return t.Flush()
}

func sessionOpenCommand(env *cli.Env) *cobra.Command {
	ttl := leaseTTLFlag(10 * time.Minute)
	cmd := cli.ClientCommand(env, &cobra.Command{
		Use: "open", Short: "Open a session", Args: cobra.NoArgs,
		Long: "Opens a session and prints its ID. Save the ID before the first request, because you need it\n" +
			"to repeat a request after a crash.",
		Example: "  S=$(epaxos session open --ttl 1h -o raw)",
	},
		func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, _ []string) error {
			id, err := client.Raw().OpenSession(ctx, ttl.TTL)
			if err != nil {
				return err
			}
			return printSession(c, &sessionJSON{Session: id.String()}, id.String(), "open")
		})
	cmd.Flags().Var(&ttl, "ttl", "the session expires if it is not used for this time")
	return cmd
}

func sessionListCommand(env *cli.Env) *cobra.Command {
	toJSON := func(s clients.SessionInfo) sessionInfoJSON {
		return sessionInfoJSON{ID: s.ID.String(), Holder: s.Holder, TTL: s.TTL.Seconds(), Idle: s.Idle.Seconds()}
	}
	list := func(c *clients.Client, ctx context.Context) iter.Seq2[clients.SessionInfo, error] {
		return c.Admin().Sessions(ctx)
	}
	return listSessionsOrLeasesCommand(env, "sessions", list, toJSON,
		"Go clients have one each. Leases are listed apart.")
}

func sessionKeepCommand(env *cli.Env) *cobra.Command {
	return cli.ClientCommand(env, &cobra.Command{
		Use: "keep SESSION", Short: "Keep a session alive", Args: cobra.ExactArgs(1),
		Long: "Renews a session, which restarts its time to live. Each request in the session does this, too.",
	}, func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, args []string) error {
		return changeSession(c, args[0], "open", func(id clients.SessionID) error {
			return client.Raw().KeepSession(ctx, id)
		})
	})
}

func sessionCloseCommand(env *cli.Env) *cobra.Command {
	return cli.ClientCommand(env, &cobra.Command{
		Use: "close SESSION", Short: "End a session", Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, args []string) error {
		return changeSession(c, args[0], "closed", func(id clients.SessionID) error {
			if err := client.Raw().KeepSession(ctx, id); err != nil { // unlike CloseSession, this fails for a missing session
				return err
			}
			return client.Raw().CloseSession(ctx, id)
		})
	})
}

func sessionCheckpointCommand(env *cli.Env) *cobra.Command {
	return cli.ClientCommand(env, &cobra.Command{
		Use: "checkpoint SESSION NUMBER", Short: "Forget the requests below a number",
		Args: cobra.ExactArgs(2),
	}, func(ctx context.Context, c *cli.ClientFlags, client *clients.Client, args []string) error {
		number, err := strconv.ParseUint(args[1], 10, 64)
		if err != nil {
			return cli.UsageErrorf("NUMBER %q: must be a whole number", args[1])
		}
		return changeSession(c, args[0], "open", func(id clients.SessionID) error {
			return client.Raw().CheckpointSession(ctx, id, number)
		})
	})
}

func changeSession(c *cli.ClientFlags, text, state string, change func(clients.SessionID) error) error {
	id, err := clients.ParseSessionID(text)
	if err != nil {
		return cli.UsageErrorf("%v", err)
	}
	if err := change(id); err != nil {
		return err
	}
	return printSession(c, &sessionJSON{Session: id.String()}, id.String(), state)
}

func sessionSettleCommand(env *cli.Env) *cobra.Command {
	return cli.ClientCommand(env, &cobra.Command{
		Use: "settle SESSION/NUMBER", Short: "Find out whether a request took effect",
		Long: "Reports whether a request took effect, and makes that final: if it did not, it never will. Exits\n" +
			"with 0 and prints the result if it took effect, with 1 if it did not, and with 8 if the cluster no\n" +
			"longer knows, because the session has ended or has a later checkpoint.",
		Example: "  epaxos session settle $S/17",
		Args:    cobra.ExactArgs(1),
	}, settleRequest)
}

func settleRequest(ctx context.Context, c *cli.ClientFlags, client *clients.Client, args []string) error {
	id, err := clients.ParseRequestID(args[0])
	if err != nil {
		return cli.UsageErrorf("%v. For an idempotency key, repeat the write with the same --request instead", err)
	}
	r, err := client.Outcome(ctx, id)
	e, failed := errors.AsType[*clients.Error](err)
	unresolved := failed && cli.IsOutcomeForgotten(e)
	if err != nil && !unresolved {
		return err
	}
	s := &sessionJSON{Session: id.Session.String(), Request: id.String(), Outcome: r.Outcome.String()}
	if r.Outcome == clients.Applied && r.Result != nil {
		if value, err := r.Value(); err == nil {
			s.Result = new(kvjson.NewResult("", "", value))
		}
	}
	if err := printSession(c, s, args[0], s.Outcome); err != nil {
		return err
	}
	if unresolved {
		return &cli.ExitError{Code: cli.ExitOutcomeForgotten}
	}
	return failUnless(r.Outcome == clients.Applied)
}
