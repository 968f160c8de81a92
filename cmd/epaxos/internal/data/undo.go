package data

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
)

const undoHelp = `Takes back changes: each key returns to its value before the first change that the flags select,
with the rest of its TTL. "epaxos history" with the same flags prints these changes.
Without --yes, it only prints its plan. With -o json, that lists every key.

It never overwrites a change that is not selected. Such a key is a conflict, and so is one
whose earlier value is unknown. If the plan has conflicts, nothing is written, unless --partial
is set. Keys with a lease are skipped, and so are values that have expired by now.

More than 200 keys take several transactions. It is safe to repeat the command.
Exits with 1 if no change is selected, or if there are conflicts.`

// shownStepsMax limits the keys with each action that a table lists.
const shownStepsMax = 10

// undoJSON is a plan, or what is left of it.
type undoJSON struct {
	Written int                        `json:"written"`
	Counts  map[clients.UndoAction]int `json:"counts"`
	Keys    []undoStepJSON             `json:"keys"`
}

type undoStepJSON struct {
	Key    kvjson.Key         `json:"key"`
	Action clients.UndoAction `json:"action"`
	Reason string             `json:"reason,omitempty"`
}

func newUndoJSON(undo *clients.Undo, written int) *undoJSON {
	s := &undoJSON{Written: written, Counts: map[clients.UndoAction]int{}, Keys: []undoStepJSON{}}
	for _, step := range undo.Steps() {
		s.Counts[step.Action]++
		s.Keys = append(s.Keys, undoStepJSON{kvjson.Key(step.Key), step.Action, step.Reason})
	}
	return s
}

func undoCommand(env *cli.Env) *cobra.Command {
	var yes, partial, all bool
	cmd := newSelectionCommand(env, &cobra.Command{
		Use: "undo KEY | --prefix PREFIX", Short: "Take back the changes since a time", Long: undoHelp,
		Example: "  epaxos undo colour --since 10m\n  epaxos undo --prefix user/ --since 1h --user bob --only-deletes --yes",
	}, func(ctx context.Context, f *selectionFlags, client *clients.Client, span clients.Span) error {
		switch {
		case all && !f.keys.cmd.Flags().Changed("prefix"):
			return cli.UsageErrorf("--all requires --prefix")
		case span == clients.Span{} && !all:
			return cli.UsageErrorf("an empty prefix would undo the changes of every key: add --all if you want that")
		}
		undo, err := client.PlanUndo(ctx, span, f.selection)
		if errors.Is(err, clients.ErrHistoryGap) {
			return fmt.Errorf("nothing was changed: %w. Start the voters that are down, use a later --since, "+
				"or restore a backup", err)
		}
		if err != nil {
			return err
		}
		plan := newUndoJSON(undo, 0)
		writes := plan.Counts[clients.UndoRestore] + plan.Counts[clients.UndoDelete]
		switch {
		case len(plan.Keys) == 0:
			return errors.Join(f.printUndo(plan), errors.New("no change is selected: see epaxos history"))
		case plan.Counts[clients.UndoConflict] > 0 && !partial:
			return errors.Join(f.printUndo(plan),
				errors.New("nothing was changed, because of the conflicts: add --partial to undo the other keys"))
		case !yes && writes > 0:
			defer fmt.Fprintln(env.Stderr, "nothing was changed: add --yes to do this")
			return f.printUndo(plan)
		}
		return f.applyUndo(ctx, undo)
	})
	cmd.Flags().BoolVar(&yes, "yes", false, "write the keys, instead of printing the plan")
	cmd.Flags().BoolVar(&partial, "partial", false, "undo the other keys even if some are conflicts")
	cmd.Flags().BoolVar(&all, "all", false, "with an empty prefix: undo the changes of all keys of the cluster")
	_ = cmd.MarkFlagRequired("since") // the flag exists
	return cmd
}

func (f *selectionFlags) applyUndo(ctx context.Context, undo *clients.Undo) error {
	done := newProgress(f.Env.Stderr)
	err := undo.Apply(ctx, done.add)
	left := newUndoJSON(undo, done.keys)
	switch conflicts := left.Counts[clients.UndoConflict]; {
	case err != nil && done.keys > 0: // err may say "not applied"
		err = &cli.ExitError{
			Code: cli.ExitOutcomeUnknown, Err: fmt.Errorf("some keys were written, so repeat the command: %w", err),
		}
	case err == nil && conflicts > 0:
		err = fmt.Errorf("%s could not be undone", formatKeyCount(conflicts))
	}
	return errors.Join(f.printUndo(left), err)
}

func (f *selectionFlags) printUndo(s *undoJSON) error {
	if f.Output == cli.FormatJSON {
		return cli.PrintJSON(f.Env.Stdout, s)
	}
	var text strings.Builder
	shown := map[clients.UndoAction]int{}
	for _, step := range s.Keys {
		shown[step.Action]++
		switch n := shown[step.Action]; {
		case step.Action == clients.UndoDone || n > shownStepsMax+1:
		case n > shownStepsMax:
			fmt.Fprintf(&text, "%s\t... and %d more\n", step.Action, s.Counts[step.Action]-shownStepsMax)
		case step.Reason != "":
			fmt.Fprintf(&text, "%s\t%s\t%s\n", step.Action, cli.Sanitize(string(step.Key)), cli.Sanitize(step.Reason))
		default:
			fmt.Fprintf(&text, "%s\t%s\n", step.Action, cli.Sanitize(string(step.Key)))
		}
	}
	c := s.Counts
	_, err := fmt.Fprintf(f.Env.Stdout,
		"%s%d written, %d to restore, %d to delete, %d already undone, %d skipped, %d in conflict\n",
		&text, s.Written, c[clients.UndoRestore], c[clients.UndoDelete], c[clients.UndoDone]-s.Written, c[clients.UndoSkip],
		c[clients.UndoConflict])
	return err
}

// requestLeadMax is more than the time of a request can be ahead of the clock of its client (rule E6).
const requestLeadMax = 3 * time.Second

// printUndoHint prints the command that takes back the deletes of a prefix since a time.
func printUndoHint(c *cli.ClientFlags, client *clients.Client, prefix string, began time.Time) {
	since, until := began.Add(-client.ClockError()), time.Now().Add(requestLeadMax-client.ClockError())
	fmt.Fprintf(c.Env.Stderr,
		"to take this back: epaxos undo --prefix %s --only-deletes --user %s --since %s --until %s\n",
		cli.Choose(prefix == "", "'' --all", shellWord(prefix)), shellWord(c.User), formatMoment(since), formatMoment(until))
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
