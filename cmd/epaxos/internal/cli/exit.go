package cli

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
)

// The exit codes of every command.
const (
	ExitOK               = 0
	ExitFailed           = 1
	ExitUsage            = 2
	ExitOutcomeUnknown   = 3
	ExitUnavailable      = 4
	ExitSuperseded       = 5
	ExitRetired          = 6
	ExitLockLost         = 7
	ExitOutcomeForgotten = 8 // or the outcome is unknown, and the error is permanent
	ExitOutputLost       = 9
)

// ExitHelp describes the exit codes.
const ExitHelp = `Exit codes:
  0  success
  1  failed: for example, no such key, or a comparison did not hold
  2  usage error: unknown command or flag, malformed argument
  3  outcome unknown: the write may have taken effect, or may still do so
  4  unavailable: no quorum, or no answer in time; nothing was changed
  5  superseded: another membership change came first; nothing was changed
  6  retired: this replica was removed, was superseded or has lost data; never start it again
  7  lost: the lock or leadership ended too early
  8  unknown for good: the write may have taken effect, and a retry cannot tell; do not retry
  9  unprinted: the command has run, but could not write all of its output`

// ExitHelpSuffix ends the long help of a command that lists the exit codes.
const ExitHelpSuffix = "\n\n" + ExitHelp

// ExitError is the error of a command that has been run. All other errors are caused by its arguments.
type ExitError struct {
	Code int
	Err  error // nil if the output of the command already explains it
}

func (e *ExitError) Error() string {
	if e.Err == nil {
		return fmt.Sprintf("exit code %d", e.Code)
	}
	return e.Err.Error()
}

func (e *ExitError) Unwrap() error { return e.Err }

// Run runs a command line with the commands of newRoot, prints its error, and returns the exit code of the process.
func Run(ctx context.Context, env *Env, newRoot func(*Env) *cobra.Command, args []string) int {
	out := &checkedWriter{w: env.Stdout}
	checked := *env
	checked.Stdout = out
	code, err := Execute(ctx, newRoot(&checked), args)
	if failed := out.firstError(); failed != nil && (code == ExitOK || code == ExitFailed) {
		// Replace ExitFailed, too: a command that cannot print its result returns that code, although it may have changed
		// something.
		code, err = ExitOutputLost, fmt.Errorf("the command has run, but its output is incomplete: %w", failed)
	}
	switch {
	case err != nil && code == ExitUsage:
		fmt.Fprintf(env.Stderr, "epaxos: %v\nRun \"epaxos help\", or the command with --help, to see its usage.\n", err)
	case err != nil:
		fmt.Fprintf(env.Stderr, "epaxos: %v\n", err)
	}
	return code
}

// Execute runs a command. It returns the exit code, and the error to print, if any.
func Execute(ctx context.Context, root *cobra.Command, args []string) (int, error) {
	if cmd, words, err := root.Find(args); err == nil && cmd.Args != nil {
		cmd.Args = cobra.MatchAll(cmd.Args, checkCommandLine(words))
	}
	root.SetArgs(args)
	err := root.ExecuteContext(ctx)
	if err == nil {
		return ExitOK, nil
	}
	failed, ran := errors.AsType[*ExitError](err)
	switch {
	case !ran:
		return ExitUsage, err
	case failed.Err == nil:
		return failed.Code, nil
	}
	// Strip the program's name from errors of package clients, because the caller prints it.
	text := strings.TrimPrefix(failed.Err.Error(), "epaxos: ")
	if e, ok := errors.AsType[*clients.Error](failed.Err); ok {
		if isCausedByCluster(e) {
			text += explainUnserved(failed.Err)
		}
		text += adviceForUnknownOutcome(e)
	}
	return failed.Code, errors.New(text)
}

// adviceForUnknownOutcome returns what can be done about an unknown outcome. It never suggests a retry that cannot
// succeed, or one that could take effect a second time.
func adviceForUnknownOutcome(e *clients.Error) string {
	switch {
	case e.Outcome != clients.Unknown:
		return ""
	case IsOutcomeForgotten(e):
		return "\nThe write may have taken effect before, but the cluster does not know. Read what it changes before " +
			"you send it again."
	case e.Request.IsKeyed() && e.IsPermanent():
		return "\nThis attempt had no effect, but an earlier one with this --request may have had. Repeating it does not " +
			"help until the cause is removed. Then use the same --request."
	case e.Request.IsKeyed():
		return "\nThe write may have taken effect, or may do so later. You can repeat it with the same --request."
	case !e.Request.IsZero():
		return fmt.Sprintf("\nThe write may have taken effect, or may do so later. This command reports the outcome "+
			"and makes it final:\n  epaxos session settle %v", e.Request)
	default:
		return ""
	}
}

// IsOutcomeForgotten reports whether it is no longer possible to determine the outcome of a write.
func IsOutcomeForgotten(e *clients.Error) bool {
	switch e.Code {
	case clients.CodeSessionGone, clients.CodeSessionCovered, clients.CodeLineage:
		return e.Outcome == clients.Unknown
	}
	return false
}

// RunFunc adapts a function to cobra. It wraps the errors of f in an ExitError, so that they are not reported as usage
// errors.
func RunFunc(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		err := f(cmd.Context(), args)
		if err == nil {
			return nil
		}
		if _, coded := errors.AsType[*ExitError](err); coded {
			return err
		}
		if wrong, ok := errors.AsType[*UsageError](err); ok {
			return wrong
		}
		return &ExitError{Code: exitCodeFor(err), Err: err}
	}
}

// TerminationSignals returns the signals that end a process. SIGHUP is not included if it is ignored because of nohup.
func TerminationSignals() []os.Signal {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) {
		signals = append(signals, syscall.SIGHUP)
	}
	return signals
}

// CancelOnSignal returns a context that the first signal cancels. This allows a command to say what it has done, or to
// delete unfinished files. A second signal ends the process immediately.
func CancelOnSignal(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, stop := signal.NotifyContext(ctx, TerminationSignals()...)
	context.AfterFunc(ctx, stop)
	return ctx, stop
}

// UsageError is an error in the arguments that cobra cannot detect.
type UsageError struct{ text string }

func (e *UsageError) Error() string { return e.text }

// UsageErrorf formats a *UsageError, which makes the command exit with ExitUsage.
func UsageErrorf(format string, args ...any) error { return &UsageError{fmt.Sprintf(format, args...)} }

// exitCodeFor returns the exit code for an error of an operation.
func exitCodeFor(err error) int {
	e, ok := errors.AsType[*clients.Error](err)
	if !ok {
		return ExitFailed
	}
	switch {
	case e.Outcome == clients.Unknown && e.IsPermanent():
		return ExitOutcomeForgotten
	case e.Outcome == clients.Unknown:
		return ExitOutcomeUnknown
	case e.Outcome == clients.Applied:
		return ExitFailed // it took effect, but we cannot decode its result
	case e.IsPermanent(), e.Code == clients.CodeCanceled, e.Code == clients.CodeClosed:
		return ExitFailed
	default:
		return ExitUnavailable
	}
}
