package data

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const historyHelp = `Prints the changes of a key, or of all keys with a prefix. By default, the cluster keeps
them for a day. The changes of each key are in order, oldest first.

Each line contains the time, the user, the request, the type (put, delete or add), the key, its
new version, its old value, its new value, the command, the sender and the build, separated by
tabs. "-" means none: a key whose TTL or lease expired has no user, and only a typed command has
a build. A time ends with "?" if the clocks of the cluster did not agree. Long values are
shortened to the first part that differs, except with -o json.

The line "gap" gives two times between which changes are missing: they are no longer kept, were
purged, or are older than your right to read them. If the first time is "-", the history begins
at the second. The line "excluded" names a prefix whose changes are not kept.`

// timeLayout has the precision of the history, so that a time that is printed selects the same change again.
const timeLayout = "2006-01-02T15:04:05.000000Z07:00"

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
	flags.StringVar(&f.selection.Command, "command", "",
		"only changes by the typed command or the operation with this `name`, such as put, txn, del-range or undo")
	flags.StringVar(&f.selection.Sender, "sender", "",
		"only changes by the session with this `ID`, or by some requests: ID/7, ID/7-60 or ID/key")
	flags.StringVar(&f.selection.Build, "build", "",
		"only changes by typed commands that the program with this `build` has run, as epaxos version prints it")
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
		if err := f.selection.Validate(); err != nil {
			return cli.UsageErrorf("%v", err)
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
	version, value := fmt.Sprint(c.Version), formatValue(c.New, c.Old)
	switch c.Type {
	case clients.EventGap:
		return fmt.Sprintf("%v\t%s\t%s", c.Type, formatMoment(c.Time), formatMoment(c.Until))
	case clients.EventExcluded:
		return fmt.Sprintf("%v\t%s", c.Type, cli.Sanitize(c.Key))
	case clients.EventAdd:
		version, value = "-", fmt.Sprintf("%+d", c.Delta)
	default:
	}
	return strings.Join([]string{
		formatMoment(c.Time) + cli.Choose(c.Undated, "?", ""), cli.Sanitize(c.User), c.Request, c.Type.String(),
		cli.Sanitize(c.Key), version, formatValue(c.Old, c.New), value, cli.Sanitize(c.Command), cli.Sanitize(c.Sender),
		cli.Sanitize(c.Build),
	}, "\t")
}

func formatMoment(t time.Time) string { return cli.Choose(t.IsZero(), "-", t.UTC().Format(timeLayout)) }
