package lab

import (
	"context"
	"encoding/json/v2"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/experiments"
	"github.com/epaxos/epaxos/internal/version"
)

// runJSONBytesMax is far more than a run.json with wan.SitesMax sites needs.
const runJSONBytesMax = 1 << 20

func rerunCommand(env *cli.Env) *cobra.Command {
	var output outputFlags
	cmd := &cobra.Command{
		Use: "rerun FILE", Short: "Run an experiment again from its run.json",
		Long: `Runs an experiment again, with the options and the round trips in its run.json.
In virtual time, the same version of epaxos produces the same results.`,
		Example: "  epaxos experiment rerun results/run.json --out again --requests", Args: cobra.ExactArgs(1),
	}
	output.define(cmd.Flags())
	cmd.RunE = cli.RunFunc(func(ctx context.Context, args []string) error {
		f, err := os.Open(args[0])
		if err != nil {
			return cli.UsageErrorf("%v", err)
		}
		defer f.Close()
		e, recorded, err := readRunJSON(f)
		if err != nil {
			return cli.UsageErrorf("%s: %v", args[0], err)
		}
		if recorded != version.String() {
			fmt.Fprintf(env.Stderr, "note: the run was made by version %q, and this is %q: the results may differ\n",
				recorded, version.String())
		}
		e.output = output // the file does not decide where we write
		return e.run(ctx, env)
	})
	return cmd
}

// readRunJSON returns the experiment in a run.json, and the version that has run it.
func readRunJSON(in io.Reader) (e *experiment, version string, err error) {
	var r experiments.Record
	if err := json.UnmarshalRead(io.LimitReader(cli.DecodeByBOM(in), runJSONBytesMax), &r); err != nil {
		return nil, "", fmt.Errorf("need the run.json of an experiment: %w", err)
	}
	switch {
	case r.Experiment == "bench":
		return nil, "", errors.New("this is a benchmark of a cluster: use epaxos bench with the flags in its command")
	case len(r.Command) < 3 || r.RoundTrips == nil:
		return nil, "", errors.New("there is no command or no round_trips: older versions did not record them")
	}
	flags := pflag.NewFlagSet(r.Command[2], pflag.ContinueOnError)
	flags.SetOutput(io.Discard)
	if e, err = newExperiment(r.Command[2], flags); err != nil {
		return nil, "", err
	}
	if err := flags.Parse(r.Command[3:]); err != nil {
		return nil, "", fmt.Errorf("command: %w", err)
	} else if flags.NArg() > 0 {
		return nil, "", fmt.Errorf("command: %q is not a flag", flags.Arg(0))
	}
	profile, _, err := r.RoundTrips.Profile()
	if err != nil {
		return nil, "", fmt.Errorf("round_trips: %w", err)
	}
	e.options.RoundTrips = &profile
	return e, r.Version, nil
}

// commandLine returns the words of a command, and the flags that were set, except for outputFlags.
func commandLine(path string, flags *pflag.FlagSet) []string {
	line := strings.Fields(path)
	flags.Visit(func(f *pflag.Flag) {
		if slices.Contains([]string{"out", "requests", "quiet"}, f.Name) {
			return
		}
		values := []string{f.Value.String()}
		if f.Value.Type() == "stringSlice" { // its text is CSV in brackets, with quotes around a name that has a comma
			values[0] = values[0][1 : len(values[0])-1]
		} else if list, isList := f.Value.(pflag.SliceValue); isList {
			values = list.GetSlice()
		}
		for _, value := range values {
			line = append(line, "--"+f.Name+"="+value)
		}
	})
	return line
}
