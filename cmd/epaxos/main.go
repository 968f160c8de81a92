// Command epaxos runs replicas of a leaderless key-value store, and can also be used as a client. It just parses
// arguments and prints results: the replica is in package server, the client is in clients, and internal/bootstrap
// creates new clusters.
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/epaxos/epaxos/internal/prompt"
)

func main() {
	os.Exit(run(context.Background(), system(), os.Args[1:]))
}

// shell is the environment of a command: its input, output and variables. Tests replace it.
type shell struct {
	in       io.Reader
	out, err io.Writer
	env      func(name string) (value string, found bool)
	environ  []string      // all variables, as "NAME=value"
	child    io.Reader     // input of programs that a command of "epaxos shell" starts; may be nil
	held     *held         // shared by the commands of "epaxos shell"; nil outside of it
	patience time.Duration // timeout of completions
}

// childIn returns the input for a program that a command starts. In "epaxos shell", this must not include the lines
// that follow, because they are commands.
func (sh *shell) childIn() io.Reader {
	if sh.held == nil {
		return sh.in
	}
	return sh.child
}

// childOut returns the output for a program that a command starts. If possible, it is a file, which may be a terminal.
func (sh *shell) childOut() io.Writer {
	if own, ok := sh.out.(*output); ok {
		return own.to
	}
	return sh.out
}

// read returns the input. If it is a terminal, we print a prompt first. Otherwise, it would look as if the command
// hangs.
func (sh *shell) read(what string) io.Reader {
	if file, ok := sh.in.(*os.File); ok && prompt.IsTerminal(file) {
		fmt.Fprintf(sh.err, "Type %s, then press Ctrl-D at the beginning of a line.\n", what)
	}
	return sh.in
}

func system() *shell {
	return &shell{
		in: os.Stdin, out: os.Stdout, err: os.Stderr, env: os.LookupEnv, environ: os.Environ(), patience: time.Second,
	}
}
