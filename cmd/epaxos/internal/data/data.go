// Package data contains the commands that read and write keys, and those that coordinate programs: watches, leases,
// sessions, locks and elections.
package data

import (
	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// Commands returns the top-level commands of this package.
func Commands(env *cli.Env) []*cobra.Command {
	return []*cobra.Command{
		getCommand(env),
		rangeCommand(env),
		putCommand(env),
		appendCommand(env),
		deleteCommand(env),
		incrementCommand(env),
		addCommand(env),
		expireCommand(env),
		compareAndSetCommand(env),
		txnCommand(env),
		callCommand(env),
		cli.MarkReadOnly(historyCommand(env)),
		undoCommand(env),
		purgeHistoryCommand(env),
		exportCommand(env),
		importCommand(env),
		sessionCommand(env),
		watchCommand(env),
		leaseCommand(env),
		jobCommand(env),
		lockCommand(env),
		electCommand(env),
	}
}
