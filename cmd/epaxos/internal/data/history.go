package data

import (
	"context"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const historyHelp = `Prints the changes of a key, or of all keys with a prefix. By default, the cluster keeps
them for a day. The changes of each key are in order, oldest first.

Each line contains the time, the user, the request, the type (put, delete or add), the key, its
new version, its old value and its new value, separated by tabs. "-" means none: a key whose
TTL or lease expired has no user. Long values are shortened, except with -o json.

The line "gap" gives two times between which changes are missing. If the first is "-", the
history begins at the second. The line "excluded" names a prefix whose changes are not kept.`

const (
	// timeLayout has the precision of the history, so that a time that is printed selects the same change again.
	timeLayout = "2006-01-02T15:04:05.000Z07:00"
	// shownValueBytesMax keeps a change on about one line.
	shownValueBytesMax = 60
)

// selectionFlags are the flags that history and undo share.
type selectionFlags struct {
	cli.ClientFlags
	keys         rangeFlags
	since, until string
	selection    clients.Selection
}

// newSelectionCommand completes a command that works on the selected changes of a key or a prefix.
func newSelectionCommand(
	env *cli.Env, cmd *cobra.Command, run func(context.Context, *selectionFlags, *clients.Client, clients.Span) error,
) *cobra.Command {
	f := &selectionFlags{Env: env}
	cmd.GroupID, cmd.Args = cli.GroupData, cobra.MaximumNArgs(1)
	cmd.Long += cli.ExitHelpSuffix
	addBulkFlags(&f.ClientFlags, cmd)
	f.keys.register(&f.ClientFlags, cmd)
	flags := cmd.Flags()
	flags.StringVar(&f.since, "since", "",
		"only changes from this `time` on: 2026-05-04T13:30:00Z, or 10m for ten minutes ago")
	flags.StringVar(&f.until, "until", "", "only changes up to and including this `time`")
	flags.StringVar(&f.selection.User, "user", "", "only changes by the user with this `name`")
	flags.StringVar(&f.selection.Request, "request", "",
		"only changes by the request with this `ID`, as epaxos history prints it")
	flags.BoolVar(&f.selection.OnlyDeletes, "only-deletes", false, "only deletes")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		if flags.Changed("prefix") == (len(args) == 1) {
			return cli.UsageErrorf("use either a key or --prefix")
		}
		span := clients.Prefix(f.keys.prefix)
		if len(args) == 1 {
			span = clients.SingleKey(args[0])
		}
		if err := f.parseTimes(time.Now()); err != nil {
			return err
		}
		return f.WithClientNoDeadline(ctx, func(ctx context.Context, client *clients.Client) error {
			_ = f.parseTimes(time.Now().Add(-client.ClockError())) // the history has the times of the cluster
			return run(ctx, f, client, span)
		})
	})
	return cmd
}

func (f *selectionFlags) parseTimes(now time.Time) (err error) {
	s := &f.selection
	if s.Since, err = parseMoment("since", f.since, now); err != nil {
		return err
	}
	if s.Until, err = parseMoment("until", f.until, now); err == nil && f.until != "" && s.Until.Before(s.Since) {
		return cli.UsageErrorf("--until %s is before --since %s", f.until, f.since)
	}
	return err
}

func parseMoment(flag, text string, now time.Time) (time.Time, error) {
	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return now.Add(-ago), nil
	}
	t, err := time.Parse(time.RFC3339, text)
	if err != nil && text != "" {
		return t, cli.UsageErrorf("--%s %.60q: write a time with its zone, like %s, or how long ago it was, like 10m or 2h",
			flag, text, now.Format(time.RFC3339))
	}
	return t, nil
}

func historyCommand(env *cli.Env) *cobra.Command {
	return newSelectionCommand(env, &cobra.Command{
		Use: "history KEY | --prefix PREFIX", Short: "Print who has changed keys, when, and from what", Long: historyHelp,
		Example: "  epaxos history colour\n  epaxos history --prefix user/ --since 1h --only-deletes",
	}, func(ctx context.Context, f *selectionFlags, client *clients.Client, span clients.Span) error {
		for c, err := range client.History(ctx, span, f.selection.Since) {
			isNotice := c.Type == clients.EventGap || c.Type == clients.EventExcluded
			switch {
			case err != nil || !isNotice && !f.selection.Has(&c):
			case f.Output == cli.FormatJSON:
				err = cli.PrintJSONLine(env.Stdout, kvjson.NewChange(&c))
			default:
				_, err = fmt.Fprintln(env.Stdout, formatChange(&c))
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

func formatChange(c *clients.Change) string {
	version, value := fmt.Sprint(c.Version), formatHistoryValue(c.New)
	switch c.Type {
	case clients.EventGap:
		return fmt.Sprintf("%v\t%s\t%s", c.Type, formatMoment(c.Time), formatMoment(c.Until))
	case clients.EventExcluded:
		return fmt.Sprintf("%v\t%s", c.Type, cli.Sanitize(c.Key))
	case clients.EventAdd:
		version, value = "-", fmt.Sprintf("%+d", c.Delta)
	default:
	}
	return fmt.Sprintf("%s\t%s\t%s\t%v\t%s\t%s\t%s\t%s", formatMoment(c.Time), cli.Sanitize(c.User), c.Request, c.Type,
		cli.Sanitize(c.Key), version, formatHistoryValue(c.Old), value)
}

func formatMoment(t time.Time) string { return cli.Choose(t.IsZero(), "-", t.UTC().Format(timeLayout)) }

// formatHistoryValue puts notes behind a quoted text, so that no value looks like them.
func formatHistoryValue(v *clients.HistoryValue) string {
	switch {
	case v == nil:
		return "-"
	case v.NotKept:
		return `""... (not kept)`
	case len(v.Value) > shownValueBytesMax:
		return fmt.Sprintf("%q... (%d bytes)", v.Value[:shownValueBytesMax/2], len(v.Value))
	}
	return cli.Printable(v.Value)
}

func purgeHistoryCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env}
	cmd := &cobra.Command{
		Use: "purge-history --yes", Short: "Drop the history of all keys", GroupID: cli.GroupData, Args: cobra.NoArgs,
		Long: "Makes each voter drop the changes of all keys so far, for example after a secret was stored by mistake.\n" +
			"Nobody can read or undo them afterwards, and watches that still need them get a resync. The current values\n" +
			"stay. It needs an administrator, and fails unless it reaches all voters." + cli.ExitHelpSuffix,
		Example: "  epaxos del leaked/password && epaxos purge-history --yes",
	}
	c.AddFlags(cmd, time.Minute)
	yes := cmd.Flags().Bool("yes", false, "confirm that no earlier change can be undone afterwards")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		if !*yes {
			return cli.UsageErrorf("no earlier change of any key could be read or undone afterwards: add --yes if you want that")
		}
		return c.WithClient(ctx, func(ctx context.Context, client *clients.Client) error {
			if err := client.Admin().PurgeHistory(ctx); err != nil {
				return &cli.ExitError{Code: cli.ExitFailed, Err: err} // some voters may have done it
			}
			if c.Output == cli.FormatJSON {
				return cli.PrintJSON(env.Stdout, map[string]bool{"purged": true})
			}
			_, err := fmt.Fprintln(env.Stdout, "all voters have dropped their history")
			return err
		})
	})
	return cmd
}
