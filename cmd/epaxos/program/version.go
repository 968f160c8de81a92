package program

import (
	"context"
	"fmt"
	"runtime"
	"strings"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/version"
	"github.com/epaxos/epaxos/internal/wire"
)

func versionCommand(env *cli.Env) *cobra.Command {
	return &cobra.Command{
		Use:   "version",
		Short: "Print the version and the supported format levels",
		Args:  cobra.NoArgs,
		RunE: cli.RunFunc(func(context.Context, []string) error {
			fmt.Fprintf(env.Stdout, "epaxos %s\nsupports format levels %d to %d\nbuilt with %s for %s/%s\n",
				version.String(), wire.FormatMin, wire.Format, runtime.Version(), runtime.GOOS, runtime.GOARCH)
			fmt.Fprintln(env.Stdout, "build", version.Build())
			if names := env.TypedCommandNames(); len(names) > 0 {
				fmt.Fprintln(env.Stdout, "commands:", strings.Join(names, ", "))
			}
			return nil
		}),
	}
}
