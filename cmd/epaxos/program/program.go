// Package program is the epaxos program. An application builds it with commands of its own:
//
//	func main() { program.Main(Reserve, Release) }
//
// The result has serve, form, backups, the agent and all other subcommands, and its "call" calls these commands. See
// docs/commands.md.
package program

import (
	"context"
	"os"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/admin"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/daemon"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/data"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/lab"
	"github.com/epaxos/epaxos/commands"
)

// Main runs the command line of this process, and exits. Its replicas execute these commands beside the key-value
// store. "serve" may start the process again, so whatever comes before Main can run twice.
func Main(own ...commands.Command) {
	env := cli.ProcessEnv()
	env.TypedCommands = own
	os.Exit(run(context.Background(), env, os.Args[1:]))
}

// run runs a command line and returns the exit code of the process.
func run(ctx context.Context, env *cli.Env, args []string) int {
	return cli.Run(ctx, env, rootCommand, args)
}

func rootCommand(env *cli.Env) *cobra.Command {
	root := &cobra.Command{
		Use:   "epaxos",
		Short: "A replicated key-value store without a leader",
		Long: `epaxos is a replicated key-value store without a leader. Every replica accepts
writes, and a write takes one round trip to the nearest quorum. With three or five
voters, a key that several regions write at once is about as fast.

` + cli.ExitHelp,
		Example: `  epaxos demo                  # try it: five replicas and their clients in one process
  epaxos serve --dev           # one replica for developing an application
  epaxos init --dir cluster    # three replicas on this machine; prints the next steps`,
		Args:          cobra.NoArgs,
		SilenceErrors: true, // cli.Run prints errors
		SilenceUsage:  true,
	}
	printVersion := root.Flags().Bool("version", false, "print the version")
	root.RunE = func(cmd *cobra.Command, _ []string) error {
		if *printVersion {
			return versionCommand(env).RunE(cmd, nil)
		}
		return cmd.Help()
	}
	root.SetIn(env.Stdin)
	root.SetOut(env.Stdout)
	root.SetErr(env.Stderr)
	root.CompletionOptions.DisableDefaultCmd = true // completionCommand replaces it
	root.AddGroup(
		&cobra.Group{ID: cli.GroupCluster, Title: "Run a cluster:"},
		&cobra.Group{ID: cli.GroupData, Title: "Read and write:"},
		&cobra.Group{ID: cli.GroupCoordination, Title: "Coordinate programs:"},
	)
	root.AddCommand(data.Commands(env)...)
	root.AddCommand(admin.Commands(env)...)
	root.AddCommand(daemon.Commands(env)...)
	root.AddCommand(lab.Commands(env)...)
	root.AddCommand(shellCommand(env), completionCommand(env), versionCommand(env))
	// Cobra never frees the completers of flags, and the shell builds a root for each line. So they are only
	// registered for a completion request.
	root.PersistentPreRun = func(cmd *cobra.Command, _ []string) {
		if cmd.Name() == cobra.ShellCompRequestCmd {
			registerCompletions(env, root)
		}
	}
	cli.InstallHelp(root)
	return root
}
