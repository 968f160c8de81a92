package data

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/progress"
)

const undoHelp = `Takes back the requests that have made a selected change: all changes of each one, also outside
the prefix, or none. The keys of a delete of a prefix, a batch or an import count one by one.
"epaxos history" with the same flags prints the selected changes. Without --yes, this only
prints its plan: for each key, the earlier value and the current one. With -o json, the plan
has all keys and their whole values.

A request is a conflict if a later one that stays has changed one of its keys. Selected requests
that share a key are all taken back, or all stay. Each key in conflict is listed with what
blocks it. If the plan has any, nothing is written, unless --partial is set. The steps of locks
and jobs are skipped. A request whose job a worker has taken is a conflict, unless --keep-jobs
is set. An undo does not find the requests that have only read a wrong value.

More than 200 changes take several transactions. It is safe to repeat the command.
Exits with 1 if no change is selected, or if there are conflicts.`

// undoGCPercent saves a quarter of the memory of a large undo. Its tables have no pointers, so collections are cheap.
const undoGCPercent = 40

// undoFlags are the flags that "epaxos undo" has in addition to those of "epaxos history".
type undoFlags struct{ yes, partial, all, keepJobs bool }

func undoCommand(env *cli.Env) *cobra.Command {
	var flags undoFlags
	cmd := newSelectionCommand(env, &cobra.Command{
		Use: "undo KEY | --prefix PREFIX", Short: "Take back the changes since a time", Long: undoHelp,
		Example: "  epaxos undo colour --since 10m\n" +
			"  epaxos undo --prefix shop/ --since 1h --command checkout --build 5f1c09be77a2 --keep-jobs --yes",
	}, flags.run)
	cmd.Flags().BoolVar(&flags.yes, "yes", false, "write the keys, instead of printing the plan")
	cmd.Flags().BoolVar(&flags.partial, "partial", false, "undo the other requests even if some are conflicts")
	cmd.Flags().BoolVar(&flags.keepJobs, "keep-jobs", false,
		"leave the jobs of the requests as they are, and undo their other keys")
	cmd.Flags().BoolVar(&flags.all, "all", false, "with an empty prefix: undo the changes of all keys of the cluster")
	_ = cmd.MarkFlagRequired("since") // the flag exists
	return cmd
}

func (u *undoFlags) run(ctx context.Context, f *selectionFlags, client *clients.Client, span clients.Span) error {
	switch {
	case u.all && !f.keys.cmd.Flags().Changed("prefix"):
		return cli.UsageErrorf("--all requires --prefix")
	case span == clients.Span{} && !u.all:
		return cli.UsageErrorf("an empty prefix would undo the changes of every key: add --all if you want that")
	}
	defer debug.SetGCPercent(debug.SetGCPercent(undoGCPercent))
	var options []clients.UndoOption
	if u.keepJobs {
		options = append(options, clients.KeepJobs())
	}
	undo, err := client.PlanUndo(ctx, span, f.selection, options...)
	if errors.Is(err, clients.ErrHistoryGap) {
		return fmt.Errorf("nothing was changed: %w. Otherwise, use a later --since, start the voters that are down, "+
			"or restore a backup", err)
	}
	if err != nil {
		return err
	}
	defer undo.Close()
	return u.follow(ctx, &undoPrinter{flags: &f.ClientFlags, client: client, undo: undo})
}

// follow prints the plan of an undo, or applies it if the flags allow that.
func (u *undoFlags) follow(ctx context.Context, p *undoPrinter) error {
	totals, err := countKeys(p.undo)
	if err != nil {
		return err
	}
	stderr, counts := p.flags.Env.Stderr, totals.byAction
	if totals.hasBlockingJob && !u.keepJobs {
		defer fmt.Fprintln(stderr, "some requests stay because of their jobs: add --keep-jobs to undo their other keys")
	}
	switch {
	case len(counts) == 0:
		err = errors.New("no change is selected: see epaxos history")
	case counts[clients.UndoConflict] > 0 && !u.partial:
		err = errors.New("nothing was changed, because of the conflicts: add --partial to undo the other requests")
	case counts[clients.UndoRestore]+counts[clients.UndoDelete] > 0 && !u.yes:
		defer fmt.Fprintln(stderr, "nothing was changed: add --yes to do this")
	case u.yes:
		return applyUndo(ctx, p)
	default:
		err = totals.conflictError()
	}
	_, printErr := p.print(ctx)
	return errors.Join(printErr, err)
}

func applyUndo(ctx context.Context, p *undoPrinter) error {
	ctx, stop := cli.CancelOnSignal(ctx) // so that we can say what was written
	defer stop()
	done := progress.NewKeyMeter(progress.LinePrinter(p.flags.Env.Stderr))
	err := p.undo.Apply(ctx, done.Add)
	p.readErr = err // the cluster would probably not answer
	left, printErr := p.print(ctx)
	switch {
	case err != nil && done.WorkDone() > 0: // err may say "not applied"
		err = &cli.ExitError{
			Code: cli.ExitOutcomeUnknown, Err: fmt.Errorf("some keys were written, so repeat the command: %w", err),
		}
	case err == nil:
		err = left.conflictError()
	}
	return errors.Join(printErr, err)
}

// clientClockAheadMax is more than the clock of a client can be ahead of the cluster's and still count as right (rule
// E6).
const clientClockAheadMax = 3 * time.Second

// printUndoHint prints the command that takes back some requests. --sender selects the requests, and --since only tells
// where the search begins.
func printUndoHint(
	c *cli.ClientFlags, client *clients.Client, prefix string, began time.Time, requests []clients.RequestID,
) {
	since := began.Add(-client.ClockError() - clientClockAheadMax).Truncate(time.Second)
	fmt.Fprintf(c.Env.Stderr, "to take this back: epaxos undo --prefix %s --since %s --sender %s\n",
		cli.Choose(prefix == "", "'' --all", shellWord(prefix)), since.UTC().Format(time.RFC3339),
		clients.SenderOf(requests...))
}

// shellWord quotes a text for a shell, without control characters.
func shellWord(text string) string {
	switch {
	case text != "" && strings.Trim(text, "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789/._-:") == "":
		return text
	case text == "" || cli.Sanitize(text) == text:
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}
	var escaped []byte
	for _, b := range []byte(text) {
		escaped = fmt.Appendf(escaped, `\x%02x`, b)
	}
	return "$'" + string(escaped) + "'"
}
