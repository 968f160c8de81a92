package cli

import (
	"fmt"
	"io"
	"os"
	"time"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/prompt"
	"github.com/epaxos/epaxos/commands"
	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/execution/kv"
	"github.com/epaxos/epaxos/internal/config"
)

// Env is the environment of a command: its input, output and variables. Tests replace it.
type Env struct {
	Stdin             io.Reader
	Stdout, Stderr    io.Writer
	LookupEnv         func(name string) (value string, found bool)
	Environ           []string      // all variables, as "NAME=value"
	ShellChildStdin   io.Reader     // input of programs that a command of "epaxos shell" starts; may be nil
	SharedClient      *SharedClient // shared by the commands of "epaxos shell"; nil outside of it
	CompletionTimeout time.Duration // timeout of completions
	OwnsProcess       bool          // whether the command may execute the program again; false in tests

	TypedCommands []commands.Command // those of the application that has built this program
}

// StateMachine returns the state machine of this program.
func (env *Env) StateMachine() execution.StateMachine {
	if len(env.TypedCommands) == 0 {
		return kv.Machine{}
	}
	return commands.Machine(env.TypedCommands...)
}

// TypedCommandNames returns the name of each of TypedCommands.
func (env *Env) TypedCommandNames() (names []string) {
	for _, command := range env.TypedCommands {
		names = append(names, command.Name())
	}
	return names
}

// ChildStdin returns the input for a program that a command starts. In "epaxos shell", this must not include the lines
// that follow, because they are commands.
func (env *Env) ChildStdin() io.Reader {
	if env.SharedClient == nil {
		return env.Stdin
	}
	return env.ShellChildStdin
}

// ChildStdout returns the output for a program that a command starts. If possible, it is a file, which may be a
// terminal.
func (env *Env) ChildStdout() io.Writer {
	if own, ok := env.Stdout.(*checkedWriter); ok {
		return own.w
	}
	return env.Stdout
}

// PromptInput returns the input. If it is a terminal, we print a prompt first. Otherwise, it would look as if the
// command hangs.
func (env *Env) PromptInput(what string) io.Reader {
	if file, ok := env.Stdin.(*os.File); ok && prompt.IsTerminal(file) {
		fmt.Fprintf(env.Stderr, "Type %s, then press Ctrl-D at the beginning of a line.\n", what)
	}
	return env.Stdin
}

// ProcessEnv returns the environment of this process.
func ProcessEnv() *Env {
	return &Env{
		Stdin: os.Stdin, Stdout: os.Stdout, Stderr: os.Stderr, LookupEnv: os.LookupEnv, Environ: os.Environ(),
		CompletionTimeout: time.Second, OwnsProcess: true,
	}
}

// These variables and those of package profile are all that the program knows, besides the settings of a replica.
const (
	ConfigEnv       = "EPAXOS_CONFIG"     // the default of --config
	ShellHistoryEnv = "EPAXOS_HISTORY"    // the default of --history
	LockNameEnv     = "EPAXOS_LOCK_NAME"  // set for the command of "epaxos lock"
	LockTokenEnv    = "EPAXOS_LOCK_TOKEN" // likewise
)

// UnknownVariables returns the names of the variables that look like ours, but mean nothing.
func (env *Env) UnknownVariables() []string {
	return config.UnknownEnvVariables(env.Environ,
		ProfileEnv, EndpointsEnv, ConfigEnv, ShellHistoryEnv, LockNameEnv, LockTokenEnv)
}
