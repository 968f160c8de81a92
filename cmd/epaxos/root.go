package main

import (
	"slices"

	"github.com/spf13/cobra"
)

func rootCommand(env *Env) *cobra.Command {
	root := &cobra.Command{
		Use:   "epaxos",
		Short: "A replicated key-value store without a leader",
		Long: `epaxos is a replicated key-value store without a leader. Every replica accepts
writes. A write takes one round trip to the nearest quorum, unless another write
to the same key is in progress.

` + exitHelp,
		Example: `  epaxos demo                  # try it: five replicas and their clients in one process
  epaxos init --dir cluster    # create a cluster; prints the next steps`,
		Args:          cobra.NoArgs,
		SilenceErrors: true, // run prints errors
		SilenceUsage:  true,
		RunE:          func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	root.SetIn(env.Stdin)
	root.SetOut(env.Stdout)
	root.SetErr(env.Stderr)
	root.CompletionOptions.DisableDefaultCmd = true // completionCommand replaces it
	root.AddGroup(
		&cobra.Group{ID: groupCluster, Title: "Run a cluster:"},
		&cobra.Group{ID: groupData, Title: "Read and write:"},
		&cobra.Group{ID: groupCoordination, Title: "Coordinate programs:"},
	)
	root.AddCommand(
		demoCommand(env), experimentCommand(env), benchCommand(env), initCommand(env), serveCommand(env), statusCommand(env),
		slowCommand(env), explainCommand(env), agentCommand(env),
		checkCommand(env), memberCommand(env), accessCommand(env), certificateCommand(env), snapshotCommand(env),
		getCommand(env), rangeCommand(env), putCommand(env), appendCommand(env), deleteCommand(env), incrementCommand(env),
		addCommand(env), expireCommand(env), compareAndSetCommand(env), txnCommand(env), sessionCommand(env),
		watchCommand(env), leaseCommand(env), lockCommand(env), electCommand(env),
		shellCommand(env), completionCommand(env), versionCommand(env),
	)
	for _, cmd := range root.Commands() {
		if slices.Contains(coordinationCommands, cmd.Name()) {
			cmd.GroupID = groupCoordination
		}
	}
	registerCompletions(env, root)
	InstallHelp(root)
	return root
}

// Groups of commands in the help.
const (
	groupCluster = "cluster"
	groupData    = "data"

	groupCoordination = "coordination"
)

var coordinationCommands = []string{"watch", "lease", "lock", "elect", "session"}
