// Command epaxos runs replicas of a leaderless key-value store, and can also be used as a client. It just parses
// arguments and prints results: the replica is in package server, the client is in clients, and internal/bootstrap
// creates new clusters.
package main

import (
	"context"
	"os"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

func main() {
	os.Exit(run(context.Background(), cli.ProcessEnv(), os.Args[1:]))
}

// run runs a command line and returns the exit code of the process.
func run(ctx context.Context, env *cli.Env, args []string) int {
	return cli.Run(ctx, env, rootCommand, args)
}
