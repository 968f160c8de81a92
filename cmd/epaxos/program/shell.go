package program

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"path/filepath"
	"slices"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/prompt"
)

const shellHelp = `Runs epaxos commands line by line, over one connection. Start it without FILE for
an interactive shell:

  epaxos> put colour blue
  epaxos> set consistency session      # for all later lines; also output, timeout and replica
  epaxos> get colour
  epaxos> txn                          # reads the following lines as its input, up to a single dot
  if colour = blue
  then incr painted
  .

Commands that read standard input take it from the following lines, as txn does here. All
commands share one session: each write takes effect once, even if a replica fails, and
with --consistency session you see everything that earlier lines have read and written.

Use 'single quotes' for literal text, "double quotes" for text with Go escapes ("\n",
"\xff"), and a backslash before a single special character. # begins a comment.

At a terminal, Tab completes commands, flags and keys. The arrow keys recall earlier
lines, and Ctrl-R searches them. Ctrl-C stops the current command, and Ctrl-D leaves the
shell. The prompt shows the last exit code unless it was 0.

The history file is ~/.local/state/epaxos/history (or in $XDG_STATE_HOME), and only you
can read it. Lines that begin with a space are not saved, and --history "" disables it.

With FILE or a pipe, it stops at the first command that fails, and exits with its code.
With --keep-going, it continues, and exits with the code of the first failure. With -o json,
an error is also printed as a result: {"line": 3, "exit_code": 2, "error": "…"}. An input
without its dot always ends the script, because its lines may be commands or data. To load
many keys, use "epaxos import".`

func shellCommand(env *cli.Env) *cobra.Command {
	c := &cli.ClientFlags{Env: env, Formats: cli.AllFormats}
	var keepGoing bool
	var history string
	cmd := &cobra.Command{
		Use: "shell [FILE]", Short: "Run commands interactively or from a file",
		Long: shellHelp + cli.ExitHelpSuffix, GroupID: cli.GroupData,
		Example: "  epaxos shell --profile cluster/client.yaml\n" +
			"  printf 'put a 1\\nincr a\\nget a\\n' | epaxos shell -o raw",
		Args: cobra.MaximumNArgs(1),
	}
	c.AddFlags(cmd, cli.TimeoutDefault)
	cmd.Flags().BoolVarP(&keepGoing, "keep-going", "k", false,
		"continue after a command that fails")
	cmd.Flags().StringVar(&history, "history", "", "history `file` (default $"+cli.ShellHistoryEnv+"); \"\" disables it")
	cli.AllowEmpty(cmd.Flags(), "history")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		access, err := c.LoadProfile()
		if err != nil {
			return err
		}
		r := &repl{continuesOnError: keepGoing, settings: map[string]string{}}
		for _, name := range []string{"output", "timeout"} {
			if f := cmd.Flags().Lookup(name); f.Changed {
				r.settings[name] = f.Value.String()
			}
		}
		shared := *env
		shared.SharedClient = &cli.SharedClient{Source: c.Source()}
		defer shared.SharedClient.Close()
		r.env = &shared
		if !cmd.Flags().Changed("history") {
			history = historyFile(env.LookupEnv)
		}
		closeInput, err := r.openInput(args, history)
		if err != nil {
			return err
		}
		defer closeInput() //nolint:errcheck // we only read it
		if r.interactive {
			r.connectAndGreet(ctx, c, access)
		}
		return r.loop(ctx)
	})
	return cmd
}

// historyFile returns the default history file, or "" for none.
func historyFile(lookupEnv func(string) (string, bool)) string {
	if file, set := lookupEnv(cli.ShellHistoryEnv); set {
		return file
	}
	if state, _ := lookupEnv("XDG_STATE_HOME"); filepath.IsAbs(state) {
		return filepath.Join(state, "epaxos", "history")
	}
	if home, _ := lookupEnv("HOME"); filepath.IsAbs(home) {
		return filepath.Join(home, ".local", "state", "epaxos", "history")
	}
	return ""
}

// openInput opens the source of the commands: a file, the terminal or a pipe.
func (r *repl) openInput(args []string, history string) (closeInput func() error, err error) {
	closeInput = func() error { return nil }
	if len(args) == 1 && args[0] != cli.Stdio {
		file, err := os.Open(args[0])
		if err != nil {
			return nil, fmt.Errorf("read the commands: %w", err)
		}
		r.lineReader = prompt.NewPlainReader(cli.DecodeByBOM(file))
		return file.Close, nil
	}
	if r.env.Stdin != os.Stdin || !prompt.IsTerminal(os.Stdin) || !prompt.IsTerminal(os.Stdout) {
		r.lineReader = prompt.NewPlainReader(cli.DecodeByBOM(r.env.Stdin))
		return closeInput, nil
	}
	r.interactive, r.history = true, &prompt.History{}
	if history != "" {
		if r.history, err = prompt.OpenHistory(history); err != nil {
			fmt.Fprintf(r.env.Stderr, "epaxos: %v; the history ends with this shell\n", err)
		}
	}
	terminal, err := prompt.OpenTerminal(r.history, r.complete)
	if err != nil {
		return nil, err
	}
	r.lineReader = terminal
	r.screen.out, r.env.Stdout = os.Stdout, &r.screen
	r.interrupts = make(chan os.Signal, 1)
	signal.Notify(r.interrupts, os.Interrupt)
	return func() error { signal.Stop(r.interrupts); return terminal.Close() }, nil
}

// connectAndGreet connects before the first prompt is shown, to make the first command and the first completion fast.
func (r *repl) connectAndGreet(ctx context.Context, c *cli.ClientFlags, access profile.Profile) {
	shared := cli.ClientFlags{Env: r.env, Timeout: c.Timeout}
	shared.SetSource(c.Source())
	err := r.runInterruptible(ctx, func(ctx context.Context) error {
		client, _, err := shared.Connect(ctx, access)
		if err != nil {
			return err
		}
		near := "a replica"
		for _, replica := range client.Replicas() {
			if replica.Current {
				near = fmt.Sprintf("replica %d", replica.Replica)
			}
		}
		fmt.Fprintf(r.env.Stdout, "connected to %s of cluster %s\n", near, access.ClusterName)
		return nil
	})
	if err != nil {
		fmt.Fprintf(r.env.Stderr, "epaxos: %v\nEach command will try to connect again.\n", err)
	}
	fmt.Fprintln(r.env.Stdout, `Type "help" for a list of commands. Tab completes, and Ctrl-D leaves.`)
}

// inlineInput is the standard input of a command in a shell. It consists of the following lines, up to a single dot.
type inlineInput struct {
	repl        *repl
	hasBegun    bool
	hasEnded    bool
	unreadInput []byte
}

const inputAdvice = ", so this command has not run. " +
	"If its value is empty, begins with # or contains commands, put it in quotes"

// mayHaveInput reports whether a line is a command that can have an inlineInput. Such a line must not be read as input
// of an earlier command, because the next dot could belong to this one.
func mayHaveInput(line string) bool {
	words, _ := splitCommand(line)
	return len(words) > 0 && slices.Contains([]string{"put", "append", "cas", "txn", "call"}, words[0])
}

func (in *inlineInput) Read(p []byte) (int, error) {
	for len(in.unreadInput) == 0 {
		if in.hasEnded {
			return 0, io.EOF
		}
		if !in.hasBegun && in.repl.interactive {
			fmt.Fprintln(in.repl.env.Stdout, `End the input with a line that contains only a dot (.).`)
		}
		line, err := in.repl.readLine(in.repl.lineReader.ReadContinuation, "... ")
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, err
		}
		switch {
		case in.repl.interactive:
		case err != nil:
			in.repl.mustExit = true
			return 0, cli.UsageErrorf("the script ends before a line with only a dot" + inputAdvice)
		case mayHaveInput(line):
			in.repl.mustExit = true
			return 0, cli.UsageErrorf("line %d is a command, but no line with only a dot comes before it"+inputAdvice,
				in.repl.lineNumber)
		}
		in.hasEnded = err != nil || line == "."
		if in.hasEnded {
			continue
		}
		if in.hasBegun {
			in.unreadInput = append(in.unreadInput, '\n')
		}
		in.unreadInput = append(in.unreadInput, line...)
		in.hasBegun = true
	}
	n := copy(p, in.unreadInput)
	in.unreadInput = in.unreadInput[n:]
	return n, nil
}
