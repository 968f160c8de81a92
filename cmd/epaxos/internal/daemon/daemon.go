// Package daemon contains the commands that run a server: a replica, or the agent for Consul and Redis clients.
package daemon

import (
	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// Commands returns the top-level commands of this package.
func Commands(env *cli.Env) []*cobra.Command {
	return []*cobra.Command{
		withDevMode(env, serveCommand(env)),
		agentCommand(env),
	}
}
