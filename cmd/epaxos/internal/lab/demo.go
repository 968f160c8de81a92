package lab

import (
	"context"
	"fmt"
	"os/signal"
	"slices"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/daemon"
	"github.com/epaxos/epaxos/experiments/demo"
	"github.com/epaxos/epaxos/internal/version"
)

const demoHelp = `Runs a cluster with clients in several regions, all in this process. The replicas
use real sockets and disks. Only the distance between regions is emulated. At the
end it prints what the clients of each region measured.

The clients of a region use its own replica, and fail over to another one if it
crashes. Each client sends its next operation when it has the response to the last
one. The measurement starts after one second of warm-up.

With --keep, the load goes on until you interrupt it. A page in your browser lets you
crash and restart a region, cut it off, and change the share of conflicts. There is no
measurement then, unless you set --duration, --kill, --verify or --json.

--rtt selects the round-trip times between regions: wan3, wan5 or wan7, which were
measured between regions of AWS; a CSV file (see docs/experiments.md); a JSON file such as
{"sites": ["A", "B", "C"], "rtt_ms": [[0, 80, 90], [80, 0, 40], [90, 40, 0]]};
or none, to measure throughput.

The exit code is 1 if an operation failed for another reason than --kill, or if
--verify found a wrong result.`

func demoCommand(env *cli.Env) *cobra.Command {
	o := demo.Options{Out: env.Stdout}
	var kill string
	cmd := &cobra.Command{
		Use:   "demo",
		Short: "Run a demo cluster in this process and measure it",
		Long:  demoHelp,
		Example: "  epaxos demo\n" +
			"  epaxos demo --keep                                   # play with it in your browser\n" +
			"  epaxos demo --kill 2@5s --verify                     # crash a replica, and check all results\n" +
			"  epaxos demo --rtt none --writes 100 --clients 100    # throughput",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	flags := cmd.Flags()
	flags.IntVar(&o.ReplicaCount, "replicas", demo.ReplicasDefault, "number of replicas: 3, 5 or 7")
	flags.DurationVar(&o.Duration, "duration", demo.DurationDefault, "length of the measurement")
	flags.IntVar(&o.ClientsPerRegion, "clients", demo.ClientsDefault, "clients in each region")
	flags.Float64Var(&o.ConflictPercent, "conflict", 0, "percentage of operations on one key that all regions share")
	flags.Float64Var(&o.WritePercent, "writes", demo.WritePercentDefault, "percentage of writes; the rest are reads")
	flags.StringVar(&o.RTTProfile, "rtt", demo.RTTDefault, "round-trip times: wan3, wan5, wan7, a file, or none")
	flags.StringSliceVar(&o.Sites, "sites", nil, sitesHelp)
	flags.StringVar(&kill, "kill", "", "crash a replica, as REPLICA@TIME since the start of the measurement, such as 2@5s")
	flags.BoolVar(&o.Verify, "verify", false, "check that all results are linearizable and that the replicas agree")
	flags.StringVar(&o.JSONPath, "json", "", "write the report to this file, as JSON")
	flags.StringVar(&o.TracePath, "trace", "", "write every message and log record of the replicas to this file")
	flags.BoolVar(&o.KeepRunning, "keep", false,
		"run until interrupted, with controls on the page; --clients 0 for no load")
	flags.Uint64Var(&o.Seed, "seed", 1, "seed for the random choices of the clients")
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		if kill != "" {
			k, err := demo.ParseKill(kill)
			if err != nil {
				return cli.UsageErrorf("--%v", err)
			}
			o.Kill = &k
		}
		if o.KeepRunning && !o.Verify && !slices.ContainsFunc([]string{"duration", "kill", "json"}, flags.Changed) {
			o.Duration = 0
		}
		if err := o.Validate(); err != nil {
			return cli.UsageErrorf("%v", err)
		}
		o.Version = version.String()
		daemon.LimitMemory(0, env.LookupEnv)
		ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
		defer stop()
		if _, err := demo.Run(ctx, o); err != nil {
			return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("demo: %w", err)}
		}
		return nil
	})
	return cmd
}
