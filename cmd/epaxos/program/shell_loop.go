package program

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/prompt"
)

// repl runs the commands of one shell.
type repl struct {
	env              *cli.Env
	lineReader       prompt.LineReader
	history          *prompt.History // nil unless interactive
	interactive      bool
	interrupts       chan os.Signal // nil if an interrupt ends the process
	continuesOnError bool
	settings         map[string]string // flags for all commands

	screen           cursorWriter // interactive output
	lineNumber       int          // number of the current line
	lastExitCode     int          // exit code of the last command
	firstFailureCode int          // first exit code that was not 0
	mustExit         bool         // whether no further line may run
}

// loop runs commands until the input ends. Unless the shell is interactive or --keep-going is set, it stops when a
// command fails.
func (r *repl) loop(ctx context.Context) error {
	for !r.mustExit {
		if r.interactive {
			r.screen.finishLine()
		}
		line, err := r.readLine(r.lineReader.ReadLine, r.prompt())
		switch {
		case errors.Is(err, prompt.ErrInterrupted):
			r.lastExitCode = cli.ExitOK
			continue
		case errors.Is(err, io.EOF):
			if r.interactive {
				fmt.Fprintln(r.env.Stdout)
			}
			return r.exitError()
		case err != nil:
			return fmt.Errorf("read commands: %w", err)
		}
		r.runLine(ctx, line)
		if r.lastExitCode != cli.ExitOK && !r.interactive && !r.continuesOnError {
			break
		}
	}
	return r.exitError()
}

// cursorWriter tracks whether the cursor is at the beginning of a line.
type cursorWriter struct {
	mu        sync.Mutex
	out       io.Writer
	isMidLine bool
}

func (w *cursorWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(p) > 0 {
		w.isMidLine = p[len(p)-1] != '\n'
	}
	return w.out.Write(p)
}

// finishLine ends the current line if the command has not done this, for example after a raw value. Otherwise, the
// prompt would follow the value or overwrite it.
func (w *cursorWriter) finishLine() {
	w.mu.Lock()
	midLine := w.isMidLine
	w.mu.Unlock()
	if midLine {
		fmt.Fprintln(w)
	}
}

// exitError returns an error with the exit code of the first failed command, or nil. In an interactive shell, it is
// always nil, because the user has already seen all errors.
func (r *repl) exitError() error {
	if r.interactive || r.firstFailureCode == cli.ExitOK {
		return nil
	}
	return &cli.ExitError{Code: r.firstFailureCode}
}

func (r *repl) readLine(read func(string) (string, error), prompt string) (string, error) {
	line, err := read(prompt)
	r.lineNumber++
	return line, err
}

func (r *repl) prompt() string {
	if r.lastExitCode == cli.ExitOK {
		return "epaxos> "
	}
	return fmt.Sprintf("epaxos [%d]> ", r.lastExitCode)
}

// failureJSON is the result of a line of a script that ends with an error.
type failureJSON struct {
	Line     int    `json:"line"`
	ExitCode int    `json:"exit_code"`
	Error    string `json:"error"`
}

// splitCommand returns the words of a line, without the name of the program, which examples have.
func splitCommand(line string) ([]string, error) {
	words, err := prompt.Split(line)
	if len(words) > 0 && words[0] == "epaxos" {
		words = words[1:]
	}
	return words, err
}

// runLine runs one command and prints its error.
func (r *repl) runLine(ctx context.Context, line string) {
	at := r.lineNumber
	words, err := splitCommand(line)
	output := r.settings["output"]
	switch {
	case err != nil:
		r.lastExitCode = cli.ExitUsage
	case len(words) == 0:
		return
	default:
		root := r.rootCommand()
		// Ctrl-C only cancels the context. The command decides whether that is an error, which it reports in err.
		_ = r.runInterruptible(ctx, func(ctx context.Context) error {
			r.lastExitCode, err = cli.Execute(ctx, root, words)
			return nil
		})
		if cmd, _, _ := root.Find(words); cmd.Flags().Changed("output") {
			output = cmd.Flag("output").Value.String()
		}
	}
	if err != nil && output == cli.FormatJSON && !r.interactive {
		_ = cli.PrintJSON(r.env.Stdout, failureJSON{at, r.lastExitCode, err.Error()}) // cli.Run reports lost output
	}
	switch {
	case r.interactive && err != nil:
		fmt.Fprintf(r.env.Stderr, "epaxos: %v\n", err)
	case err != nil:
		fmt.Fprintf(r.env.Stderr, "epaxos: line %d: %v\n", at, err)
	case !r.interactive && !r.continuesOnError && r.lastExitCode != cli.ExitOK:
		// The user must see where the script stopped.
		fmt.Fprintf(r.env.Stderr, "epaxos: line %d failed with exit code %d\n", at, r.lastExitCode)
	}
	if r.firstFailureCode == cli.ExitOK {
		r.firstFailureCode = r.lastExitCode
	}
}

// runInterruptible cancels the context of f when the user presses Ctrl-C.
func (r *repl) runInterruptible(ctx context.Context, f func(context.Context) error) error {
	select {
	case <-r.interrupts: // discard an interrupt that was meant for the previous command
	default:
	}
	ctx, cancel := context.WithCancel(ctx)
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		select {
		case <-r.interrupts:
			fmt.Fprintln(&r.screen) // end the line with ^C
			cancel()
		case <-ctx.Done():
		}
	}()
	err := f(ctx)
	cancel()
	<-ended
	return err
}

// rootCommand returns the commands of the shell: those that connect to a cluster, and those that control the shell.
func (r *repl) rootCommand() *cobra.Command {
	inner := *r.env
	inner.Stdin, inner.ShellChildStdin = &inlineInput{repl: r}, nil
	if r.interactive {
		inner.ShellChildStdin = r.env.Stdin
	}
	root := rootCommand(&inner)
	for _, cmd := range root.Commands() {
		if cmd.Name() == "shell" || !connectsToCluster(cmd) && cmd.Name() != "version" {
			root.RemoveCommand(cmd)
		}
	}
	root.Short = "Commands of the shell"
	root.Long = shellHelp + cli.ExitHelpSuffix
	root.Example = ""
	root.AddGroup(&cobra.Group{ID: groupShell, Title: "Control this shell:"})
	root.AddCommand(r.exitCommand(), r.setCommand(), r.unsetCommand(), r.linesCommand())
	cli.InstallHelp(root)
	for name, value := range r.settings {
		setFlagDefault(root, name, value)
	}
	return root
}

const groupShell = "dialogue"

// connectsToCluster reports whether a command or one of its subcommands connects to a cluster.
func connectsToCluster(cmd *cobra.Command) bool {
	return cmd.Flags().Lookup("profile") != nil || slices.ContainsFunc(cmd.Commands(), connectsToCluster)
}

// setFlagDefault changes the default of a flag in all commands that support the value.
func setFlagDefault(cmd *cobra.Command, name, value string) {
	for _, sub := range cmd.Commands() {
		setFlagDefault(sub, name, value)
	}
	f := cmd.Flags().Lookup(name)
	if f == nil || name == "output" && !slices.Contains(cli.OutputFormats(f), value) {
		return
	}
	if f.Value.Set(value) == nil {
		f.DefValue = value
	}
}

func (r *repl) exitCommand() *cobra.Command {
	return &cobra.Command{
		Use: "exit", Aliases: []string{"quit"}, Short: "Leave the shell", Args: cobra.NoArgs, GroupID: groupShell,
		RunE: cli.RunFunc(func(context.Context, []string) error {
			r.mustExit = true
			return nil
		}),
	}
}

// settingValidators contains the flags that can be changed with "set", and how to validate them.
var settingValidators = map[string]func(value string) error{
	"output": func(value string) error {
		if !slices.Contains(cli.AllFormats, value) {
			return cli.UsageErrorf("output %q: must be %s", value, cli.JoinChoices(cli.AllFormats))
		}
		return nil
	},
	"consistency": func(value string) error {
		_, err := cli.ParseConsistency(value)
		return err
	},
	"timeout": func(value string) error {
		if d, err := time.ParseDuration(value); err != nil || d < time.Millisecond {
			return cli.UsageErrorf("timeout %q: must be a duration of at least 1ms, such as 5s", value)
		}
		return nil
	},
	"replica": func(value string) error {
		if id, err := strconv.ParseUint(value, 10, 32); err != nil || id == 0 {
			return cli.UsageErrorf("replica %q: must be the ID of a replica", value)
		}
		return nil
	},
}

func settingNames() []string { return slices.Sorted(maps.Keys(settingValidators)) }

func (r *repl) setCommand() *cobra.Command {
	return &cobra.Command{
		Use: "set [SETTING VALUE]", Short: "Set a flag for all later commands, or print the current settings",
		Long: "Sets a flag for all later commands that support it: " + strings.Join(settingNames(), ", ") +
			".\nWithout arguments, it prints the current settings.",
		Args: cobra.MaximumNArgs(2), GroupID: groupShell,
		RunE: cli.RunFunc(func(_ context.Context, args []string) error {
			if len(args) == 0 {
				for _, name := range slices.Sorted(maps.Keys(r.settings)) {
					fmt.Fprintf(r.env.Stdout, "set %s %s\n", name, prompt.Quote(r.settings[name]))
				}
				return nil
			}
			check, known := settingValidators[args[0]]
			switch {
			case !known:
				return cli.UsageErrorf("set %s: must be one of %s", args[0], strings.Join(settingNames(), ", "))
			case len(args) == 1:
				return cli.UsageErrorf("set %s: missing value", args[0])
			}
			if err := check(args[1]); err != nil {
				return err
			}
			r.settings[args[0]] = args[1]
			return nil
		}),
	}
}

func (r *repl) unsetCommand() *cobra.Command {
	return &cobra.Command{
		Use: "unset SETTING", Short: "Undo set", Args: cobra.ExactArgs(1), GroupID: groupShell,
		RunE: cli.RunFunc(func(_ context.Context, args []string) error {
			if _, known := settingValidators[args[0]]; !known {
				return cli.UsageErrorf("unset %s: must be one of %s", args[0], strings.Join(settingNames(), ", "))
			}
			delete(r.settings, args[0])
			return nil
		}),
	}
}

func (r *repl) linesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "lines", Short: "Show the lines that you have typed", Args: cobra.NoArgs, GroupID: groupShell,
		RunE: cli.RunFunc(func(context.Context, []string) error {
			if r.history == nil {
				return nil
			}
			for i := r.history.Len() - 1; i >= 0; i-- {
				fmt.Fprintln(r.env.Stdout, r.history.At(i))
			}
			return r.history.Err()
		}),
	}
}

// complete returns the candidates for the last word when the user presses Tab. It uses cobra's completions, like the
// scripts for other shells.
func (r *repl) complete(words []string, last string) []prompt.Candidate {
	if len(words) > 0 && words[0] == "epaxos" {
		words = words[1:]
	}
	root := r.rootCommand()
	var out bytes.Buffer
	root.SetOut(&out)
	root.SetErr(io.Discard)
	args := append([]string{cobra.ShellCompRequestCmd}, words...)
	if _, err := cli.Execute(context.Background(), root, append(args, last)); err != nil {
		return nil
	}
	return parseCandidates(out.String(), last)
}
