package demo

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/bench"
	"github.com/epaxos/epaxos/experiments/loopback"
	"github.com/epaxos/epaxos/experiments/workload"
	"github.com/epaxos/epaxos/internal/lincheck"
	"github.com/epaxos/epaxos/server"
)

const (
	warmUp         = time.Second
	connectTimeout = time.Minute // a busy machine may need most of it
	// operationTimeout is the maximum duration of an operation. If there is no result by then, it counts as an error.
	operationTimeout = 10 * time.Second
	// verifyTimeout limits how long it can take to compare the states and to check the history.
	verifyTimeout = time.Minute

	keysPerClient = 8 // so few that clients read what they have written
	valueBytes    = 64
)

// ErrFailed means that the run was completed but errors were found. They are in the report.
var ErrFailed = errors.New("the demonstration failed")

// run holds the cluster, the clients and the measurements of one call of Run.
type run struct {
	options    Options
	startedAt  time.Time
	tracer     *tracer // nil without a trace
	cluster    *loopback.Cluster
	clients    []*clients.Client  // one client per region
	recorder   *lincheck.Recorder // nil without verification
	page       *page
	pageServer *http.Server
	pageURL    string
	outcome    *bench.Outcome // nil until the load has ended
	cpuTime    time.Duration  // processor time since the end of the warm-up
}

// Run runs a cluster. Progress and tables are written to Options.Out and the report to Options.JSONPath. The report is
// also returned. If the error is ErrFailed, the report is complete. With other errors, it contains the measurements
// so far. If the options are invalid, the report is nil. Without a Duration, it contains no measurements.
func Run(ctx context.Context, o Options) (*Report, error) {
	if err := o.Validate(); err != nil {
		return nil, err
	}
	r := &run{options: o, startedAt: time.Now()}
	if o.Verify {
		r.recorder = &lincheck.Recorder{}
	}
	report, err := r.runPhases(ctx)
	if err != nil {
		report.Error = err.Error()
	}
	if o.JSONPath != "" {
		err = errors.Join(err, report.write(o.JSONPath))
	}
	if o.KeepRunning && ctx.Err() == nil && (err == nil || errors.Is(err, ErrFailed)) {
		r.keepRunning(ctx)
	} else if err == nil && !o.KeepRunning {
		r.printf("\nto keep the cluster running, and crash regions from your browser: epaxos demo --keep\n")
	}
	return report, errors.Join(err, r.close())
}

func (r *run) elapsed() time.Duration { return time.Since(r.startedAt) }

func (r *run) printf(format string, args ...any) { fmt.Fprintf(r.options.Out, format, args...) }

// runPhases starts the cluster, measures, verifies and prints the report. It always returns a report.
func (r *run) runPhases(ctx context.Context) (*Report, error) {
	err := r.start(ctx)
	measures := r.options.Duration > 0
	if err == nil && measures {
		err = r.measure(ctx)
	}
	report := r.report()
	if err != nil || !measures {
		return report, err
	}
	r.verify(ctx, report)
	report.print(r.options.Out)
	return report, report.err()
}

// start starts the replicas and then the clients.
func (r *run) start(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	o := &r.options
	profile, notes, err := o.profile()
	if err != nil {
		return err
	}
	for _, note := range notes {
		r.printf("note: %s\n", note)
	}
	if o.TracePath != "" {
		if r.tracer, err = newTracer(o.TracePath, r.elapsed); err != nil {
			return err
		}
	}
	r.cluster, err = loopback.New(loopback.Options{
		ReplicaCount: o.ReplicaCount, Profile: profile, Seed: o.Seed,
		Configure: func(c *server.Config) {
			if r.tracer != nil {
				c.Trace = r.tracer.writeLine
			}
		},
	})
	if err != nil {
		return err
	}
	if err := r.servePage(); err != nil {
		return err
	}
	r.printIntro()
	regions := []int{0, 1, 2, 3, 4, 5, 6}[:o.ReplicaCount]
	r.clients, err = r.cluster.DialAll(ctx, regions,
		clients.WithTimeout(operationTimeout), clients.WithInFlight(max(o.ClientsPerRegion, 16)))
	return err
}

// servePage serves the page at any free port of loopback.
func (r *run) servePage() error {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return fmt.Errorf("serve the page: %w", err)
	}
	r.page, r.pageURL = newPage(r.cluster, &r.options, r.elapsed), "http://"+listener.Addr().String()
	r.pageServer = &http.Server{Handler: r.page.handler(), ReadHeaderTimeout: time.Minute}
	go r.pageServer.Serve(listener) //nolint:errcheck // it always returns an error, when the server is closed
	return nil
}

func (r *run) printIntro() {
	network := "sockets on loopback without delays"
	if r.cluster.Profile != nil {
		network = fmt.Sprintf("round trips of %s", r.cluster.Profile.Name)
	}
	r.printf("%d replicas and %d clients for each; %s\n", r.options.ReplicaCount, r.options.ClientsPerRegion, network)
	r.printf("%v %% puts, %v %% of the operations on one shared key; seed %d\n",
		r.options.WritePercent, r.options.ConflictPercent, r.options.Seed)
	if r.options.Duration > 0 {
		r.printf("watch it at %s\n", r.pageURL)
	}
}

// measure runs the clients until all operations have ended. It also kills the replica in Options.Kill, if any.
func (r *run) measure(ctx context.Context) error {
	var killing sync.WaitGroup
	var failed error
	if kill := r.options.Kill; kill != nil {
		killing.Go(func() {
			select {
			case <-time.After(warmUp + kill.At):
				r.printf("      replica %d (%s) was killed\n", kill.Replica, r.cluster.Region(int(kill.Replica)-1))
				failed = r.cluster.Kill(kill.Replica)
			case <-ctx.Done():
			}
		})
	}
	var before atomic.Int64
	time.AfterFunc(warmUp, func() { before.Store(int64(loopback.CPUTime())) })
	r.outcome = bench.Run(ctx, r.benchConfig(ctx))
	r.cpuTime = loopback.CPUTime() - time.Duration(before.Load())
	killing.Wait()
	if ctx.Err() != nil {
		return fmt.Errorf("interrupted: %w", ctx.Err())
	}
	return errors.Join(failed, r.cluster.Err())
}

func (r *run) benchConfig(ctx context.Context) bench.Config {
	config := bench.Config{
		Load: r.load(), Warmup: warmUp, Duration: r.options.Duration, OperationContext: ctx, OnSecond: r.printProgress,
	}
	for i := range r.clients {
		target := r.newTarget(i)
		if r.recorder != nil {
			target = &recordingTarget{target: target, region: i, run: r}
		}
		config.Regions = append(config.Regions, bench.Region{
			Name: r.cluster.Region(i), Targets: []bench.Target{target}, Source: r.newSource(i, r.options.ConflictPercent),
		})
	}
	return config
}

func (r *run) load() workload.Load { return workload.Load{ClientCount: r.options.ClientsPerRegion} }

func (r *run) newTarget(region int) bench.Target {
	return timedTarget{bench.ClientTarget(r.clients[region], bench.Routing{}), r.page.timelines[region]}
}

func (r *run) newSource(region int, conflictPercent float64) bench.Source {
	spec := &workload.Spec{
		Load: r.load(), ConflictPercent: conflictPercent, WritePercent: r.options.WritePercent,
		ValueBytes: valueBytes, OwnKeyCount: keysPerClient * r.options.ClientsPerRegion,
	}
	streams := workload.RandomStreams{Arrivals: r.newRandom(region, 1), Keys: r.newRandom(region, 2)}
	return workload.NewSource(spec, region, streams)
}

// newRandom returns a stream that only depends on the seed and the arguments.
func (r *run) newRandom(region int, purpose uint64) *rand.Rand {
	return rand.New(rand.NewPCG(r.options.Seed, uint64(region)<<8|purpose))
}

// printProgress prints the results of one second.
func (r *run) printProgress(s bench.SecondStats) {
	if !s.Warmup {
		r.printf("%4.0f s %7d ops/s  p50 %6.1f ms\n", s.At.Seconds(), s.Answers, millis(s.P50))
	}
}

func (r *run) close() error {
	var errs []error
	if r.pageServer != nil {
		errs = append(errs, r.pageServer.Close())
	}
	errs = append(errs, loopback.CloseAll(r.clients))
	if r.cluster != nil {
		errs = append(errs, r.cluster.Close())
	}
	if r.tracer != nil {
		errs = append(errs, r.tracer.close())
	}
	return errors.Join(errs...)
}
