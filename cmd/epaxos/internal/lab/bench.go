package lab

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/server"
)

// benchmark is one run of `epaxos bench`.
type benchmark struct {
	cli.ClientFlags
	extraEndpoints  []string // value of --endpoints
	loadFlag        string
	targetReplicas  string
	spec            workload.Spec
	consistency     string
	noSession       bool
	connectionCount int
	warmup          time.Duration
	duration        time.Duration
	seed            uint64
	quiet           bool
	hdrFile, outDir string
	commandLine     []string // for run.json

	readConsistency  clients.Consistency // parsed from consistency
	initialEndpoints []string
	status           *server.Status // status of one replica, before the benchmark
	regions          []benchRegion
	clients          []*clients.Client // all clients, for close
}

// benchRegion is a group of clients that use the same replica.
type benchRegion struct {
	name    string
	replica clients.ReplicaID // 0 is the nearest
	addr    string            // address of that replica
}

func benchCommand(env *cli.Env) *cobra.Command {
	b := &benchmark{Env: env}
	cmd := &cobra.Command{
		Use:   "bench",
		Short: "Benchmark a running cluster",
		Long: `Sends a workload to a running cluster and measures what its clients see: throughput,
latency, commands on the fast path, and errors. It writes many keys, such as "hot", "1-42"
and "key 9e3779b1", and does not delete them: do not run it on a cluster with real data.

--at selects the replicas that the clients use: nearest; each, for clients at every voter;
or a list such as 1,oregon. Each of these replicas is called a region. --load applies to
each region. closed:N means N clients that each wait for the response before they send the
next operation. open:RATE means RATE operations per second, however fast the responses
are. Latency then includes the time that an operation waited to be sent, so that a cluster
that falls behind does not look fast.

By default, each region uses its own million keys. --conflict sends a percentage of the
operations to one key that all regions share. With --zipf or --uniform, the regions share
--keys keys.

Ctrl-C stops sending, waits for open operations and prints the results. Press it again to
stop at once.` + cli.ExitHelpSuffix,
		Example: "  epaxos bench --load closed:64\n" +
			"  epaxos bench --at each --load open:200 --conflict 10 --out results",
		Args: cobra.NoArgs, GroupID: cli.GroupCluster,
	}
	b.addBenchFlags(cmd)
	cmd.RunE = cli.RunFunc(func(ctx context.Context, _ []string) error {
		b.commandLine = commandLine(cmd.CommandPath(), cmd.Flags())
		switch shared := b.spec.ZipfExponent > 0; {
		case shared && b.spec.ShareAllKeys:
			return cli.UsageErrorf("use either --zipf or --uniform")
		case !shared && cmd.Flags().Changed("zipf"):
			b.spec.ShareAllKeys = true // the exponent 0 is the uniform distribution
		case !shared && !b.spec.ShareAllKeys && cmd.Flags().Changed("keys"):
			return cli.UsageErrorf("--keys requires --zipf or --uniform")
		}
		return b.run(ctx)
	})
	return cmd
}

const (
	benchWarmup   = 2 * time.Second
	benchDuration = 10 * time.Second
	benchKeyCount = 100_000
	valueBytesMin = 16 // package workload pads shorter values
)

func (b *benchmark) addBenchFlags(cmd *cobra.Command) {
	flags := cmd.Flags()
	b.AddFlags(cmd, cli.TimeoutDefault)
	flags.Lookup("timeout").Usage = "time limit for each operation, and for connecting"
	flags.StringSliceVar(&b.extraEndpoints, "endpoints", nil, "like --endpoint, separated by commas")
	flags.StringVar(&b.loadFlag, "load", "closed:16",
		"load in each region: closed:CLIENTS or open:RATE (operations per second)")
	flags.StringVar(&b.targetReplicas, "at", "nearest", "replicas to use: nearest, each, or a list of IDs or names")
	flags.Float64Var(&b.spec.ConflictPercent, "conflict", 0, "percentage of operations on one key that all regions share")
	flags.Float64Var(&b.spec.ZipfExponent, "zipf", 0, "use shared keys with a Zipf distribution of this exponent")
	flags.BoolVar(&b.spec.ShareAllKeys, "uniform", false, "use shared keys with a uniform distribution")
	flags.IntVar(&b.spec.SharedKeyCount, "keys", benchKeyCount, "number of keys for --zipf and --uniform")
	flags.Float64Var(&b.spec.WritePercent, "writes", 100, "percentage of puts; the rest are gets")
	flags.Float64Var(&b.spec.AddPercent, "adds", 0, "percentage of adds to counters")
	flags.Float64Var(&b.spec.TxnPercent, "txns", 0, "percentage of transactions with two puts")
	flags.IntVar(&b.spec.ValueBytes, "value", valueBytesMin, "size of a value in bytes, at least 16")
	cli.SetMinimum(flags, "value", valueBytesMin)
	flags.StringVar(&b.consistency, "consistency", "linearizable", "consistency of gets: linearizable, session or stale")
	flags.BoolVar(&b.noSession, "no-session", false,
		"do not use sessions: cheaper, but unknown outcomes cannot be resolved")
	flags.IntVar(&b.connectionCount, "connections", 1, "connections to each replica, per region")
	flags.DurationVar(&b.warmup, "warmup", benchWarmup, "time before the measurement")
	flags.DurationVar(&b.duration, "duration", benchDuration, "length of the measurement")
	flags.Uint64Var(&b.seed, "seed", 1, "seed for the random choices of the clients")
	flags.BoolVar(&b.quiet, "quiet", false, "do not print the progress")
	flags.StringVar(&b.hdrFile, "hdr", "",
		"write the latency distribution to this `file`, in the text format of HdrHistogram")
	flags.StringVar(&b.outDir, "out", "",
		"write report.html, its plot as SVG, and the raw results to this `directory`")
}

// validate parses and checks the flags, and loads the profile.
func (b *benchmark) validate() (profile.Profile, error) {
	load, err := workload.ParseLoad(b.loadFlag)
	if err != nil {
		return profile.Profile{}, cli.UsageErrorf("--load: %v", err)
	}
	b.spec.Load = load
	b.Endpoints = append(b.Endpoints, b.extraEndpoints...)
	if err := b.spec.Validate(); err != nil {
		return profile.Profile{}, cli.UsageErrorf("%v", err)
	}
	if b.readConsistency, err = cli.ParseConsistency(b.consistency); err != nil {
		return profile.Profile{}, err
	}
	switch {
	case b.connectionCount < 1 || b.connectionCount > benchConnectionsMax:
		return profile.Profile{}, cli.UsageErrorf("--connections %d: must be 1 to %d", b.connectionCount, benchConnectionsMax)
	case !load.IsOpen() && b.connectionCount > load.ClientCount:
		return profile.Profile{}, cli.UsageErrorf("--connections %d: --load has fewer clients", b.connectionCount)
	case b.duration == 0:
		return profile.Profile{}, cli.UsageErrorf("--duration must be positive")
	}
	return b.ClientFlags.LoadProfile()
}

const (
	benchConnectionsMax = 64
	// benchInFlightMax limits the open operations of a connection in an open loop. It is large, because a slow cluster
	// must not slow down the load.
	benchInFlightMax = 1 << 16
)

func (b *benchmark) run(ctx context.Context) error {
	access, err := b.validate()
	if err != nil {
		return err
	}
	b.initialEndpoints = access.Endpoints
	defer b.close()
	if err := b.findRegions(ctx, access); err != nil {
		return err
	}
	config := bench.Config{Load: b.spec.Load, Warmup: b.warmup, Duration: b.duration, DrainTimeout: b.Timeout}
	for i := range b.regions {
		region, err := b.connectRegion(ctx, access, i)
		if err != nil {
			return err
		}
		config.Regions = append(config.Regions, region)
	}
	if !b.quiet {
		config.OnSecond = b.printProgress
		fmt.Fprintf(b.Env.Stderr, "%s\n", b.describeLoad())
	}
	ctx, operations, stop := interruptContexts(ctx)
	defer stop()
	config.OperationContext = operations
	began := time.Now()
	outcome := bench.Run(ctx, config)
	resolved := bench.Resolved{Unknown: outcome.Total.Unknown}
	if resolved.Unknown > 0 {
		requestCtx, cancel := context.WithTimeout(operations, b.Timeout)
		resolved = outcome.Resolve(requestCtx)
		cancel()
	}
	return b.report(outcome, resolved, time.Since(began))
}

// interruptContexts cancels the first context at the first interrupt, and the second one at the second interrupt.
func interruptContexts(parent context.Context) (load, operations context.Context, stop func()) {
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	load, endLoad := context.WithCancel(parent)
	operations, endOperations := context.WithCancel(context.WithoutCancel(parent))
	go func() {
		for _, end := range []context.CancelFunc{endLoad, endOperations} {
			select {
			case <-signals:
				end()
			case <-operations.Done():
			}
		}
	}()
	return load, operations, func() {
		signal.Stop(signals)
		endLoad()
		endOperations()
	}
}

func (b *benchmark) dial(
	ctx context.Context, access profile.Profile, more ...clients.Option,
) (*clients.Client, error) {
	ctx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()
	options := append([]clients.Option{clients.WithName("epaxos bench"), clients.WithTimeout(b.Timeout)}, more...)
	if b.noSession {
		options = append(options, clients.WithoutSession())
	}
	c, err := cli.Dial(ctx, access, options...)
	if err != nil {
		return nil, err
	}
	b.clients = append(b.clients, c)
	return c, nil
}

func (b *benchmark) close() {
	var closing sync.WaitGroup
	for _, c := range b.clients {
		closing.Go(func() { c.Close() }) // we have all responses
	}
	closing.Wait()
}

// findRegions fetches b.status, and adds a region to b.regions for each replica that --at selects.
func (b *benchmark) findRegions(ctx context.Context, access profile.Profile) error {
	c, err := b.dial(ctx, access)
	if err != nil {
		return err
	}
	requestCtx, cancel := context.WithTimeout(ctx, b.Timeout)
	defer cancel()
	if b.status, err = cli.FetchStatus(requestCtx, c, 0); err != nil {
		return err
	}
	voters := b.status.Members.Voters
	switch b.targetReplicas {
	case "nearest":
		b.regions = []benchRegion{{name: "nearest"}}
		return nil
	case "each":
		for i := range voters {
			b.regions = append(b.regions, regionOf(&voters[i]))
		}
		return nil
	}
	for wanted := range strings.SplitSeq(b.targetReplicas, ",") {
		i := slices.IndexFunc(voters, func(m clients.Member) bool {
			return m.Name == wanted || strconv.FormatUint(uint64(m.Replica), 10) == wanted
		})
		if i < 0 {
			return cli.UsageErrorf("--at %s: there is no voter with the ID or name %q", b.targetReplicas, wanted)
		}
		b.regions = append(b.regions, regionOf(&voters[i]))
	}
	return nil
}

func regionOf(m *clients.Member) benchRegion {
	return benchRegion{name: cmp.Or(m.Name, fmt.Sprintf("replica%d", m.Replica)), replica: m.Replica, addr: m.Addr}
}

// connectRegion creates the clients of a region and waits until they are connected to its replica.
func (b *benchmark) connectRegion(ctx context.Context, access profile.Profile, index int) (bench.Region, error) {
	r := b.regions[index]
	stream := func(purpose uint64) *rand.Rand {
		return rand.New(rand.NewPCG(b.seed, uint64(index)<<8|purpose))
	}
	region := bench.Region{Name: r.name, Source: workload.NewSource(&b.spec, index,
		workload.RandomStreams{Arrivals: stream(1), Keys: stream(2)})}
	inFlight := benchInFlightMax
	if !b.spec.Load.IsOpen() {
		inFlight = b.spec.Load.ClientCount
	}
	var pinOptions []clients.Option
	if r.addr != "" {
		// The client must stay at this replica, so that its writes and the commands of its session have the same leader.
		// Otherwise, they would interfere with each other.
		access.Endpoints = []string{r.addr}
		pinOptions = []clients.Option{clients.WithPolicy(clients.Policy{Margin: time.Hour, HedgeAfter: time.Hour})}
	}
	place := bench.Routing{Replica: r.replica, Consistency: b.readConsistency}
	for range b.connectionCount {
		c, err := b.dial(ctx, access, append(pinOptions, clients.WithInFlight(inFlight))...)
		if err != nil {
			return region, err
		}
		statusCtx, cancel := context.WithTimeout(ctx, b.Timeout)
		_, err = cli.FetchStatus(statusCtx, c, r.replica)
		cancel()
		if err != nil {
			return region, fmt.Errorf("connect to %s: %w", r.name, err)
		}
		region.Targets = append(region.Targets, bench.ClientTarget(c, place))
	}
	return region, nil
}
