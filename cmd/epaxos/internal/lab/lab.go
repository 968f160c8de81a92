// Package lab contains the commands that measure: the demo, the experiments and the benchmark.
package lab

import (
	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// Commands returns the top-level commands of this package.
func Commands(env *cli.Env) []*cobra.Command {
	return []*cobra.Command{
		demoCommand(env),
		experimentCommand(env),
		benchCommand(env),
	}
}
