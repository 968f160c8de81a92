package main

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
)

const sessionHelp = `Use a session to repeat writes safely. Open a session, and give each write its own
request ID: --request SESSION/NUMBER, with numbers from 1 on. If the outcome is unknown
(exit code 3), the cluster was unavailable (4), or your script crashed, run the same command
again. The write takes effect once, and you get the result of the first time. Or run "epaxos
session settle" to find out whether it took effect. Do not repeat it after other exit codes.

A session remembers 1024 requests. Use a checkpoint to make room. It expires if it is not
used for its time to live. Then the cluster no longer knows which requests took effect, and
rejects all of them with exit code 8.`

func sessionCommand(sh *shell) *cobra.Command {
	cmd := &cobra.Command{
		Use: "session", Short: "Repeat writes safely after failures",
		Long: sessionHelp, GroupID: groupData,
		Example: "  S=$(epaxos session open -o raw)\n" +
			"  until epaxos incr visits --request $S/1; do case $? in 3|4) sleep 1;; *) break;; esac; done\n" +
			"  epaxos session settle $S/1\n" +
			"  epaxos session close $S",
		Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(
		sessionOpen(sh), sessionList(sh), sessionKeep(sh), sessionCheckpoint(sh), sessionSettle(sh), sessionClose(sh),
	)
	return cmd
}

// sessionAct creates a subcommand that connects to the cluster.
func sessionAct(
	sh *shell, cmd *cobra.Command, act func(context.Context, *connection, *clients.Client, []string) error,
) *cobra.Command {
	c := &connection{sh: sh, forms: []string{formTable, formJSON, formRaw}}
	if cmd.Long == "" {
		cmd.Long = cmd.Short + "."
	}
	cmd.Long += clientHelp
	c.addFlags(cmd, timeoutDefault)
	cmd.RunE = does(func(ctx context.Context, args []string) error {
		return c.with(ctx, func(ctx context.Context, client *clients.Client) error { return act(ctx, c, client, args) })
	})
	return cmd
}

// shownSession is the JSON output of these commands.
type shownSession struct {
	Session string `json:"session,omitempty"`
	Request string `json:"request,omitempty"`
	Outcome string `json:"outcome,omitempty"` // applied, not applied or unknown
	*shown
}

func (c *connection) showSession(s *shownSession, word, state string) error {
	switch c.output {
	case formJSON:
		return printJSON(c.sh.out, s)
	case formRaw:
		_, err := fmt.Fprintln(c.sh.out, word)
		return err
	default:
	}
	t := newTable(c.sh.out, "NAME", "STATE")
	t.row(word, state)
	return t.flush()
}

func sessionOpen(sh *shell) *cobra.Command {
	var ttl time.Duration
	cmd := sessionAct(sh, &cobra.Command{
		Use: "open", Short: "Open a session", Args: cobra.NoArgs,
		Long: "Opens a session and prints its ID. Save the ID before the first request, because you need it\n" +
			"to repeat a request after a crash.",
		Example: "  S=$(epaxos session open --ttl 1h -o raw)",
	},
		func(ctx context.Context, c *connection, client *clients.Client, _ []string) error {
			if ttl < time.Second {
				return usage("--ttl %v: must be at least 1s", ttl)
			}
			id, err := client.Raw().OpenSession(ctx, ttl)
			if err != nil {
				return err
			}
			return c.showSession(&shownSession{Session: id.String()}, id.String(), "open")
		})
	cmd.Flags().DurationVar(&ttl, "ttl", 10*time.Minute, "the session expires if it is not used for this time")
	return cmd
}

func sessionList(sh *shell) *cobra.Command {
	show := func(s clients.SessionInfo) shownInfo {
		return shownInfo{ID: s.ID.String(), Holder: s.Holder, TTL: s.TTL.Seconds(), Silent: s.Idle.Seconds()}
	}
	list := func(c *clients.Client, ctx context.Context) iter.Seq2[clients.SessionInfo, error] {
		return c.Admin().Sessions(ctx)
	}
	return listCommand(sh, "sessions", list, show,
		"Go clients have one each. Leases are listed apart.")
}

func sessionKeep(sh *shell) *cobra.Command {
	return sessionAct(sh, &cobra.Command{
		Use: "keep SESSION", Short: "Keep a session alive", Args: cobra.ExactArgs(1),
		Long: "Renews a session, which restarts its time to live. Each request in the session does this, too.",
	}, func(ctx context.Context, c *connection, client *clients.Client, args []string) error {
		return c.changeSession(args[0], "open", func(id clients.SessionID) error { return client.Raw().KeepSession(ctx, id) })
	})
}

func sessionClose(sh *shell) *cobra.Command {
	return sessionAct(sh, &cobra.Command{
		Use: "close SESSION", Short: "End a session", Args: cobra.ExactArgs(1),
	}, func(ctx context.Context, c *connection, client *clients.Client, args []string) error {
		return c.changeSession(args[0], "closed", func(id clients.SessionID) error {
			if err := client.Raw().KeepSession(ctx, id); err != nil { // closing a session that does not exist is no error
				return err
			}
			return client.Raw().CloseSession(ctx, id)
		})
	})
}

func sessionCheckpoint(sh *shell) *cobra.Command {
	return sessionAct(sh, &cobra.Command{
		Use: "checkpoint SESSION NUMBER", Short: "Forget the requests below a number",
		Args: cobra.ExactArgs(2),
	}, func(ctx context.Context, c *connection, client *clients.Client, args []string) error {
		number, err := strconv.ParseUint(args[1], 10, 64)
		if err != nil {
			return usage("NUMBER %q: must be a whole number", args[1])
		}
		return c.changeSession(args[0], "open", func(id clients.SessionID) error {
			return client.Raw().CheckpointSession(ctx, id, number)
		})
	})
}

func (c *connection) changeSession(text, state string, change func(clients.SessionID) error) error {
	id, err := clients.ParseSessionID(text)
	if err != nil {
		return usage("%v", err)
	}
	if err := change(id); err != nil {
		return err
	}
	return c.showSession(&shownSession{Session: id.String()}, id.String(), state)
}

func sessionSettle(sh *shell) *cobra.Command {
	return sessionAct(sh, &cobra.Command{
		Use: "settle SESSION/NUMBER", Short: "Find out whether a request took effect",
		Long: "Reports whether a request took effect, and makes that final: if it did not, it never will. Exits\n" +
			"with 0 and prints the result if it took effect, with 1 if it did not, and with 8 if the cluster no\n" +
			"longer knows, because the session has ended or has a later checkpoint.",
		Example: "  epaxos session settle $S/17",
		Args:    cobra.ExactArgs(1),
	}, settle)
}

func settle(ctx context.Context, c *connection, client *clients.Client, args []string) error {
	id, err := clients.ParseRequestID(args[0])
	if err != nil {
		return usage("%v", err)
	}
	r, err := client.Outcome(ctx, id)
	e, failed := errors.AsType[*clients.Error](err)
	unresolved := failed && forgotten(e)
	if err != nil && !unresolved {
		return err
	}
	s := &shownSession{Session: id.Session.String(), Request: id.String(), Outcome: r.Outcome.String()}
	if r.Outcome == clients.Applied && r.Result != nil {
		if value, err := r.Value(); err == nil {
			s.shown = new(shownOf("", "", value))
		}
	}
	if err := c.showSession(s, args[0], s.Outcome); err != nil {
		return err
	}
	if unresolved {
		return &failure{code: exitForgotten}
	}
	return failedUnless(r.Outcome == clients.Applied)
}
