package admin

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/server"
)

// formTimeout is the default of --timeout for "form" without a backup.
const formTimeout = 5 * time.Minute

const formHelp = `Forms a cluster from the replicas that were started with empty directories. One endpoint is
sufficient. The command needs every replica of their --join, and waits for them. It requires
the certificate of the user that their --admin-user names, which is admin by default.

It is safe to interrupt, to repeat and to run twice at once. If the cluster is formed and
complete already, it succeeds without a change. If some replicas are members and others are
empty, it fails and says what to do.

With --restore, the replicas receive a backup and begin a new lineage with its keys and
users. The users only get access with --confirm-users, or with "epaxos access confirm".
Stop all replicas of the old cluster first. The new cluster rejects everything that
clients remember of the old one: sessions, request IDs, leases, snapshots and tokens.
BACKUP can also be a pipe, or - for standard input. Such a backup, and one in an earlier
format, needs room for a copy in $TMPDIR.`

func formCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env, Formats: []string{cli.FormatTable}}
	var o server.FormOptions
	var f, e string
	cmd := &cobra.Command{
		Use:   "form [--restore BACKUP]",
		Short: "Form a cluster from empty replicas, or restore a backup",
		Long:  formHelp + cli.ExitHelpSuffix,
		Example: "  epaxos form --endpoint a.example:7400\n" +
			"  epaxos form --restore backup.snapshot\n" +
			"  gunzip < backup.snapshot.gz | epaxos form --restore -",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	c.AddFlags(cmd, formTimeout)
	flags := cmd.Flags()
	flags.Lookup("timeout").Usage = "time limit for the whole command; one hour with --restore"
	flags.StringVar(&o.Backup, "restore", "", "`file` that \"epaxos snapshot save\" has created")
	flags.BoolVar(&o.ConfirmUsers, "confirm-users", false,
		"give the users of the backup access at once: none of them was removed after it")
	flags.StringVar(&f, "f", "auto", fFlagHelp)
	flags.StringVar(&e, "e", "auto", eFlagHelp)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) (err error) {
		if o.F, err = parseQuorumFlag("f", f); err != nil {
			return err
		}
		if o.E, err = parseQuorumFlag("e", e); err != nil {
			return err
		}
		if o.ConfirmUsers && o.Backup == "" {
			return cli.UsageErrorf("--confirm-users requires --restore")
		}
		if o.Backup != "" && !flags.Changed("timeout") {
			c.Timeout = saveTimeout
		}
		return form(ctx, c, o)
	})
	return cmd
}

func form(ctx context.Context, c *cli.ClientFlags, o server.FormOptions) error {
	access, err := c.LoadProfile()
	if err != nil {
		return err
	}
	ctx, stop := cli.CancelOnSignal(ctx) // so that Form removes its copy of the backup
	defer stop()
	ctx, cancel := context.WithTimeout(ctx, c.Timeout)
	defer cancel()
	if o.Backup == cli.Stdio {
		o.BackupReader = c.Env.Stdin
	}
	out := c.Env.Stdout
	o.Endpoints, o.TLS = access.Endpoints, access.TLS
	o.Progress = func(text string) { fmt.Fprintln(out, cli.Sanitize(text)) }
	result, err := server.Form(ctx, o)
	if errors.Is(err, server.ErrIncomplete) {
		advice := "start these replicas, or look at their logs. Then run the command again"
		if errors.Is(ctx.Err(), context.Canceled) {
			advice = "run the command again"
		}
		return &cli.ExitError{Code: cli.ExitOutcomeUnknown, Err: fmt.Errorf("%w\nWhat to do: %s", err, advice)}
	}
	if err != nil {
		return err
	}
	names := cli.Sanitize(strings.Join(result.Names, ", "))
	switch {
	case result.Existed:
		fmt.Fprintf(out, "the cluster of %s is formed already; nothing was changed\n", names)
		if o.ConfirmUsers {
			fmt.Fprintln(out, "if its users still have no access, run \"epaxos access confirm\"")
		}
	case o.Backup == "":
		fmt.Fprintf(out, "formed the cluster of %s\n", names)
	default:
		fmt.Fprintf(out, "restored %s on %s, as lineage %v\n", o.Backup, names, result.Lineage)
		if !o.ConfirmUsers {
			defer fmt.Fprint(out, confirmAdvice)
		}
		return printUserTable(c.Env, result.Users)
	}
	return nil
}
