package main

import (
	"slices"

	"github.com/spf13/cobra"
)

func rootCommand(sh *shell) *cobra.Command {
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
	root.SetIn(sh.in)
	root.SetOut(sh.out)
	root.SetErr(sh.err)
	root.CompletionOptions.DisableDefaultCmd = true // completionCommand replaces it
	root.AddGroup(
		&cobra.Group{ID: groupCluster, Title: "Run a cluster:"},
		&cobra.Group{ID: groupData, Title: "Read and write:"},
		&cobra.Group{ID: groupCoordination, Title: "Coordinate programs:"},
	)
	root.AddCommand(
		demoCommand(sh), experimentCommand(sh), benchCommand(sh), initCommand(sh), serveCommand(sh), statusCommand(sh),
		slowCommand(sh), explainCommand(sh), agentCommand(sh),
		checkCommand(sh), memberCommand(sh), accessCommand(sh), certificateCommand(sh), snapshotCommand(sh),
		getCommand(sh), rangeCommand(sh), putCommand(sh), appendCommand(sh), deleteCommand(sh), incrementCommand(sh),
		addCommand(sh), expireCommand(sh), compareAndSetCommand(sh), txnCommand(sh), sessionCommand(sh),
		watchCommand(sh), leaseCommand(sh), lockCommand(sh), electCommand(sh),
		shellCommand(sh), completionCommand(sh), versionCommand(sh),
	)
	for _, cmd := range root.Commands() {
		if slices.Contains(coordination, cmd.Name()) {
			cmd.GroupID = groupCoordination
		}
	}
	completions(sh, root)
	helpOf(root)
	return root
}

// Groups of commands in the help.
const (
	groupCluster = "cluster"
	groupData    = "data"

	groupCoordination = "coordination"
)

var coordination = []string{"watch", "lease", "lock", "elect", "session"}
