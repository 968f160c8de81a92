package data

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const watchHelp = `Prints each change of a key, of all keys with a prefix, of the keys from FROM up to but
not including TO, or of all keys. An empty TO means no end. It runs until it is interrupted.

Each line contains the type of the change (put, delete or add), the key, its version and
its value. For an add, the value is the number that was added, and there is no version. With
--values, the line contains the new value instead, and its type is state.
The changes of one key are complete and in order, even if connections or replicas fail.
Changes of different keys can be in any order.

--state first prints the current keys, followed by the line "current". The line "resync"
means that some changes are no longer available. The current keys follow again.

If it is cut off from a quorum for several seconds, it exits with code 4, unless --stale is set.

At the end, it prints a watch token to standard error. Another watch can continue from there with --token.
With -o json, every line contains one.`

// watchRunner contains the flags of the watch command.
type watchRunner struct {
	cli.ClientFlags
	span       rangeFlags
	withState  bool
	withValues bool
	allowStale bool
	token      string
	lineLimit  int
}

func watchCommand(env *cli.Env) *cobra.Command {
	w := &watchRunner{Env: env, Formats: cli.AllFormats}
	cmd := &cobra.Command{
		Use: "watch [KEY | FROM TO]", Short: "Print changes of keys as they happen", GroupID: cli.GroupCoordination,
		Example: "  epaxos watch colour\n" +
			"  epaxos watch --prefix user/ --state\n" +
			"  epaxos watch --prefix user/ --token $TOKEN -o json",
		Long: watchHelp + cli.ExitHelpSuffix,
		Args: cobra.MaximumNArgs(2),
	}
	w.AddFlags(cli.MarkReadOnly(cmd), cli.TimeoutDefault)
	cmd.Flags().Lookup("timeout").Usage = "time limit for connecting"
	w.span.register(&w.ClientFlags, cmd)
	cli.AllowEmptyArgument(cmd)
	cmd.Flags().BoolVar(&w.withState, "state", false, "first print the current keys")
	cmd.Flags().BoolVar(&w.withValues, "values", false, "after an add, print the new value")
	cmd.Flags().BoolVar(&w.allowStale, "stale", false, "keep waiting while there is no quorum")
	cmd.Flags().StringVar(&w.token, "token", "", "continue from the watch `token` of an earlier watch of the same keys")
	cmd.Flags().IntVar(&w.lineLimit, "count", 0, "exit after this many lines; 0 is no limit")
	cmd.MarkFlagsMutuallyExclusive("state", "token")
	cmd.RunE = cli.RunFunc(w.run)
	return cmd
}

func (w *watchRunner) run(ctx context.Context, args []string) error {
	span, err := w.span.span(args)
	switch {
	case err != nil:
		return err
	case len(args) == 1 && args[0] == "":
		return cli.UsageErrorf("the key is empty: leave it out to watch all keys")
	case len(args) == 1:
		span = clients.SingleKey(args[0])
	}
	var options []clients.WatchOption
	if w.withState {
		options = append(options, clients.WithState())
	}
	if w.withValues {
		options = append(options, clients.WithValues())
	}
	if w.allowStale {
		options = append(options, clients.AllowStale())
	}
	if w.token != "" {
		token, err := clients.ParseWatchToken(w.token)
		if err != nil {
			return cli.UsageErrorf("--token: %v", err)
		}
		options = append(options, clients.FromToken(token))
	}
	ctx, stop := signal.NotifyContext(ctx, os.Interrupt, syscall.SIGTERM)
	defer stop()
	return w.WithClientNoDeadline(ctx, func(ctx context.Context, client *clients.Client) error {
		startCtx, cancel := context.WithTimeout(ctx, w.Timeout)
		defer cancel()
		watch, err := client.Watch(startCtx, span, options...)
		if err != nil {
			return err
		}
		return w.printEvents(ctx, watch)
	})
}

// printEvents prints events until --count is reached, the command is interrupted, or the quorum is lost.
func (w *watchRunner) printEvents(ctx context.Context, watch *clients.Watch) error {
	var isolated error
	for n := 0; w.lineLimit == 0 || n < w.lineLimit; n++ {
		e, err := watch.Next(ctx)
		if ctx.Err() != nil {
			break
		}
		if errors.Is(err, clients.ErrIsolated) {
			isolated = err
			break
		}
		if err == nil {
			err = w.printEvent(&e, watch)
		}
		if err != nil {
			return err
		}
	}
	if w.Output != cli.FormatJSON {
		fmt.Fprintf(w.Env.Stderr, "to continue: --token %v\n", watch.Token())
	}
	return isolated
}

func (w *watchRunner) printEvent(e *clients.Event, watch *clients.Watch) error {
	if w.Output == cli.FormatJSON {
		return cli.PrintJSONLine(w.Env.Stdout, kvjson.NewEvent(e, watch.Token()))
	}
	version, value := fmt.Sprint(e.Version), ""
	switch e.Type {
	case clients.EventPut, clients.EventState:
		value = string(e.Value)
		if w.Output != cli.FormatRaw {
			value = cli.Printable(e.Value)
		}
	case clients.EventAdd:
		version, value = "-", fmt.Sprintf("%+d", e.Delta)
	case clients.EventDelete:
	default:
		_, err := fmt.Fprintln(w.Env.Stdout, e.Type)
		return err
	}
	key := e.Key
	if w.Output != cli.FormatRaw {
		key = cli.Printable([]byte(key))
	}
	_, err := fmt.Fprintf(w.Env.Stdout, "%v\t%s\t%s\t%s\n", e.Type, key, version, value)
	return err
}
