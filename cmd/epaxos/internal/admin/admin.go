// Package admin contains the commands of operators: they create and inspect a cluster, and manage its members,
// local readers, users, certificates and backups.
package admin

import (
	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// Commands returns the top-level commands of this package.
func Commands(env *cli.Env) []*cobra.Command {
	return []*cobra.Command{
		initCommand(env),
		formCommand(env),
		cli.MarkReadOnly(statusCommand(env)),
		cli.MarkReadOnly(slowCommand(env)),
		cli.MarkReadOnly(explainCommand(env)),
		checkCommand(env),
		cli.MarkReadOnly(usageCommand(env)),
		memberCommand(env),
		readsCommand(env),
		accessCommand(env),
		certificateCommand(env),
		snapshotCommand(env),
	}
}
