package lab

import (
	"context"
	"errors"
	"fmt"
	"os/signal"
	"path/filepath"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/experiments"
	"github.com/epaxos/epaxos/experiments/live"
	"github.com/epaxos/epaxos/experiments/measure"
	"github.com/epaxos/epaxos/internal/version"
)

func experimentCommand(env *cli.Env) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "experiment",
		Short: "Compare EPaxos with other Paxos protocols",
		Long: `Compares EPaxos with Basic Paxos, Multi-Paxos, Flexible Paxos and Fast Paxos.

By default, it simulates replicas and their network in virtual time. That is much faster
than real time, and the same options always produce the same results. With --mode real, it
runs complete replicas with real sockets and disks, and only emulates the distance between
them. docs/experiments.md explains the method and the results.`,
		Example: "  epaxos experiment conflict-rate --out results    # writes results/report.html",
		GroupID: cli.GroupCluster,
	}
	for _, name := range experiments.Names() {
		cmd.AddCommand(experimentSubcommand(env, name))
	}
	cmd.AddCommand(rerunCommand(env))
	return cmd
}

// experimentFlagTexts contains the flags whose text is parsed into experiments.Options.
type experimentFlagTexts struct {
	mode, replicas, conflicts, zipf, clients string
}

// outputFlags contains the flags that have no effect on the results.
type outputFlags struct {
	dir                      string
	writesRequestsCSV, quiet bool
}

func (f *outputFlags) define(flags *pflag.FlagSet) {
	flags.StringVar(&f.dir, "out", "", "write report.html, its plots as SVG, and the raw results to this directory")
	flags.BoolVar(&f.writesRequestsCSV, "requests", false,
		"with --out: also write requests.csv, with the latency of every request")
	flags.BoolVar(&f.quiet, "quiet", false, "do not print the progress")
}

// experiment is one run of `epaxos experiment`.
type experiment struct {
	flags     *pflag.FlagSet
	options   experiments.Options
	flagTexts experimentFlagTexts
	output    outputFlags
}

// newExperiment returns an experiment with its defaults, and defines its flags.
func newExperiment(name string, flags *pflag.FlagSet) (*experiment, error) {
	o, err := experiments.Defaults(name)
	if err != nil {
		return nil, err
	}
	e := &experiment{flags: flags, options: o}
	defineExperimentFlags(flags, &e.options, &e.flagTexts)
	defineSpecificFlags(flags, &e.options, &e.flagTexts)
	e.output.define(flags)
	return e, nil
}

func experimentSubcommand(env *cli.Env, name string) *cobra.Command {
	cmd := &cobra.Command{
		Use: name, Short: experiments.Describe(name), Args: cobra.NoArgs,
		Example: fmt.Sprintf("  epaxos experiment %s --out results", name),
	}
	e, err := newExperiment(name, cmd.Flags())
	if err != nil {
		panic(err) // the name comes from the list of experiments
	}
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error { return e.run(ctx, env) })
	return cmd
}

// validate completes the options from the flags, and returns the notes on the round trips.
func (e *experiment) validate() (notes []string, err error) {
	o := &e.options
	o.OutDir, o.KeepRequests = e.output.dir, e.output.writesRequestsCSV
	if o.KeepRequests && o.OutDir == "" {
		return nil, errors.New("--requests requires --out")
	}
	takesOneRate := len(o.ConflictPercents) == 1 // as in its defaults
	if err := e.flagTexts.parseInto(o); err != nil {
		return nil, err
	}
	switch {
	case takesOneRate && len(o.ConflictPercents) > 1:
		return nil, fmt.Errorf("--conflicts: %s takes one percentage", o.Name)
	case e.flags.Changed("keys") && e.flags.Lookup("zipf") != nil && len(o.ZipfExponents) == 0:
		return nil, errors.New("--keys requires --zipf")
	}
	if err := e.flagTexts.applyMode(e.flags, o); err != nil {
		return nil, err
	}
	if notes, err = o.LoadRoundTrips(); err != nil {
		return nil, err
	}
	return notes, o.Validate()
}

func (e *experiment) run(ctx context.Context, env *cli.Env) error {
	notes, err := e.validate()
	if err != nil {
		return cli.UsageErrorf("%v", err)
	}
	for _, note := range notes {
		fmt.Fprintln(env.Stderr, "note:", note)
	}
	o := e.options
	o.Command = commandLine("epaxos experiment "+o.Name, e.flags)
	o.Version = version.String()
	o.Terminal = env.Stdout
	if !e.output.quiet {
		o.Progress = env.Stderr
	}
	ctx, stop := signal.NotifyContext(ctx, syscall.SIGINT, syscall.SIGTERM)
	defer stop()
	if _, err := experiments.Run(ctx, o); err != nil {
		return &cli.ExitError{Code: cli.ExitFailed, Err: fmt.Errorf("experiment %s: %w", o.Name, err)}
	}
	if o.OutDir == "" {
		fmt.Fprintln(env.Stdout, "\nAdd --out DIR for a report with plots.")
	} else {
		fmt.Fprintf(env.Stdout, "\nOpen %s. Its plots and the raw results are next to it.\n",
			filepath.Join(o.OutDir, "report.html"))
	}
	return nil
}

const sitesHelp = "`names` of the sites of --rtt to use, separated by commas (default: the first ones)"

func defineExperimentFlags(flags *pflag.FlagSet, o *experiments.Options, f *experimentFlagTexts) {
	flags.StringVar(&o.Protocols, "protocols", o.Protocols,
		"list of "+measure.ProtocolSyntax)
	flags.StringVar(&f.mode, "mode", "sim",
		"sim for virtual time, real for real replicas with emulated distances, or both")
	flags.StringVar(&f.replicas, "replicas", joinNumbers(o.ReplicaCounts), "numbers of replicas, such as 3,5,7")
	flags.BoolVar(&o.MustAgree, "check", false, "with --mode both: fail if medians differ by more than 10 % and 10 ms")
	flags.StringVar(&o.RTTProfile, "rtt", o.RTTProfile,
		"round-trip times: sosp13, nsdi21, cloud5, aws7, gcp7, wan3, wan5, wan7, uniform:MS, or a CSV or JSON file")
	flags.StringSliceVar(&o.Sites, "sites", nil, sitesHelp)
	flags.StringVar(&o.Load, "load", o.Load, "load in each region: open:RATE (requests per second) or closed:CLIENTS")
	flags.IntVar(&o.ValueBytes, "value", o.ValueBytes, "size of a value in bytes, at least 16")
	cli.SetMinimum(flags, "value", valueBytesMin)
	flags.DurationVar(&o.Warmup, "warmup", o.Warmup, "time before the measurement")
	flags.DurationVar(&o.Duration, "duration", o.Duration, "length of the measurement")
	flags.IntVar(&o.RepeatCount, "repeat", o.RepeatCount,
		"runs of each measurement, with different seeds; above 1, tables show 95 % confidence intervals")
	flags.Uint64Var(&o.Seed, "seed", o.Seed, "seed for all random choices")
	flags.DurationVar(&o.Emulation.SyncTime, "sync", o.Emulation.SyncTime, "time of a disk sync")
	flags.DurationVar(&o.Emulation.CPUPerMessage, "cpu", o.Emulation.CPUPerMessage, "CPU time per message, at both ends")
	flags.Float64Var(&o.Emulation.JitterPercent, "jitter", o.Emulation.JitterPercent,
		"maximum extra delay of a frame, in percent")
	flags.IntVar(&o.Tuning.Window, "epaxos-window", 0,
		"EPaxos: commands in flight per key and replica; 0 is the default")
	flags.DurationVar(&o.Tuning.FastPathWait, "epaxos-fast-path-wait", 0,
		"EPaxos: how long a slow quorum waits for a fast one; 0 is the default")
	flags.IntVar(&o.Tuning.Gather, "epaxos-gather", 0,
		"EPaxos: requests for one key that are packed into one command; 0 is the default, 1 disables it")
	flags.IntVar(&o.WorkerCount, "workers", 0, "parallel runs; 0 is one per CPU")
}

// defineSpecificFlags defines the flags that only some experiments have.
func defineSpecificFlags(flags *pflag.FlagSet, o *experiments.Options, f *experimentFlagTexts) {
	if len(o.ConflictPercents) > 0 {
		flags.StringVar(&f.conflicts, "conflicts", joinNumbers(o.ConflictPercents),
			cli.Choose(len(o.ConflictPercents) == 1, "percentage of requests on one shared key",
				"percentages of requests on one shared key, such as 0,2,100, or none"))
	}
	if !slices.Contains([]string{"workloads", "read-modify-write", "hot-key"}, o.Name) {
		flags.Float64Var(&o.WritePercent, "writes", o.WritePercent, "percentage of puts; the rest are gets")
		flags.Float64Var(&o.AddPercent, "adds", o.AddPercent, "percentage of adds to counters")
		flags.Float64Var(&o.TxnPercent, "txns", o.TxnPercent, "percentage of transactions with two puts")
	}
	if o.Name != "loss" {
		flags.Float64Var(&o.Emulation.LossPercent, "loss", o.Emulation.LossPercent,
			"percentage of frames that are lost and sent again")
	}
	if o.Name == "conflict-rate" || o.Name == "workloads" {
		flags.StringSliceVar(&o.ClientSites, "client-sites", nil,
			"`names` of the sites of --rtt that have clients, also without a replica (default: those of the replicas)")
	}
	switch o.Name {
	case "conflict-rate":
		flags.StringVar(&f.zipf, "zipf", "", "use shared keys with these Zipf exponents, such as 0.5,0.99,1.2")
		flags.IntVar(&o.KeyCount, "keys", o.KeyCount, "number of shared keys for --zipf")
	case "workloads":
		flags.StringVar(&o.Workloads, "workloads", o.Workloads, "a to f for those of YCSB, txn for transactions on two keys")
		flags.IntVar(&o.KeyCount, "keys", o.KeyCount, "number of keys, which all regions share")
	case "scale":
		flags.StringVar(&f.clients, "clients", joinNumbers(o.ClientCounts),
			"clients in each of the five regions, such as 1,100,2000, or none")
	case "slow-replica", "outages":
		flags.DurationVar(&o.SlowBy, "slow", o.SlowBy, "delay added to each turn of the slow replica")
	}
}

// applyMode applies --mode. Some flags are only available in virtual time.
func (f *experimentFlagTexts) applyMode(flags *pflag.FlagSet, o *experiments.Options) error {
	if o.MustAgree && f.mode != "both" {
		return errors.New("--check requires --mode both")
	}
	switch f.mode {
	case "sim":
		return nil
	case "both":
		o.RealRunner, o.BothModes = live.Run, true
		return nil
	case "real":
	default:
		return fmt.Errorf("--mode %s: must be sim, real or both", f.mode)
	}
	if err := cli.RefuseFlags(flags, "requires --mode sim", "sync", "cpu", "workers"); err != nil {
		return err
	}
	o.RealRunner = live.Run
	o.Emulation.SyncTime = 0
	o.Emulation.CPUPerMessage = 0
	return nil
}

func (f *experimentFlagTexts) parseInto(o *experiments.Options) error {
	if o.RepeatCount < 1 || o.RepeatCount > 1000 {
		return fmt.Errorf("--repeat %d: must be 1 to 1000", o.RepeatCount)
	}
	numbers := func(flag, text string) ([]float64, error) {
		if text == "" || text == "none" {
			return nil, nil
		}
		all, err := experiments.ParseNumbers(text)
		if err != nil {
			return nil, fmt.Errorf("--%s: %w", flag, err)
		}
		return all, nil
	}
	whole := func(flag, text string) ([]int, error) {
		all, err := numbers(flag, text)
		var ints []int
		for _, v := range all {
			if v != float64(int(v)) {
				return nil, fmt.Errorf("--%s: %v is not a whole number", flag, v)
			}
			ints = append(ints, int(v))
		}
		return ints, err
	}
	var err error
	if o.ReplicaCounts, err = whole("replicas", f.replicas); err != nil {
		return err
	}
	if len(o.ReplicaCounts) == 0 {
		return fmt.Errorf("--replicas: at least one number is required")
	}
	if o.ConflictPercents, err = numbers("conflicts", f.conflicts); err != nil {
		return err
	}
	if o.ZipfExponents, err = numbers("zipf", f.zipf); err != nil {
		return err
	}
	o.ClientCounts, err = whole("clients", f.clients)
	return err
}

func joinNumbers[T int | float64](values []T) string {
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = fmt.Sprint(v)
	}
	return strings.Join(texts, ",")
}
