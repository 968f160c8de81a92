package process

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/experiments/wan"
	"github.com/epaxos/epaxos/internal/lincheck"
	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/process/cluster"
	"github.com/epaxos/epaxos/verification/process/failure"
	"github.com/epaxos/epaxos/verification/process/report"
	"github.com/epaxos/epaxos/verification/process/traffic"
	"github.com/epaxos/epaxos/verification/process/validate"
)

// These flags must follow -args.
var (
	scenarioFlag   = flag.String("scenario", "", "run the scenario with this name, or all whose name contains it")
	robustnessFlag = flag.Bool("robustness", false, "run all scenarios")
	seedFlag       = flag.Uint64("seed", 1, "seed for the random choices of all scenarios")
	reportFlag     = flag.String("report", os.TempDir(), "directory for reports of failed scenarios")
)

// scenario is a cluster, a load and a failure that TestScenarios runs together.
type scenario struct {
	replicaCount int
	failure      failure.Failure
	traffic      traffic.Profile
	wanProfile   string   // a named network profile that replaces the default of the failure
	settings     settings // flags of the replicas; may be empty
	readerCount  int      // this many replicas, from the first one on, are local readers of all keys
	inShortSet   bool     // whether it also runs without -robustness
}

// settings are additional flags of serve.
type settings struct {
	name      string
	flags     []string // of serve
	initFlags []string
}

var (
	// With shortTimeouts, a replica suspects its peers after a short silence. On a busy machine, this happens all the
	// time, so it often recovers commands that are about to be finished.
	shortTimeouts = settings{name: "nervous", flags: []string{
		"--timing-heartbeat=50ms", "--timing-suspect=150ms", "--timing-resend=100ms", "--timing-recover-stagger=50ms",
	}}
	// With smallQueues, requests wait, are batched, and are rejected.
	smallQueues = settings{name: "narrow", flags: []string{
		"--limits-in-flight=3", "--limits-in-flight-per-key=1", "--limits-queue=4", "--limits-peer-queue-bytes=1MiB",
	}}
	// With e=0, all replicas are required for the fast path, and the simpler recovery rules are used.
	unanimousFastPath = settings{name: "e=0", initFlags: []string{"--e=0"}}
)

func (s scenario) name() string {
	name := fmt.Sprintf("n=%d/%s/%s", s.replicaCount, s.failure.Name, s.traffic.Name)
	for _, variant := range []string{s.wanProfile, s.settings.name} {
		if variant != "" {
			name += "/" + variant
		}
	}
	if s.readerCount > 0 {
		name += fmt.Sprintf("/readers=%d", s.readerCount)
	}
	return name
}

// allScenarios returns the short scenarios, then each failure with three and with five replicas, and finally variations
// with other loads, settings, distances and local readers.
func allScenarios() []scenario {
	short := []scenario{
		{replicaCount: 3, failure: failure.ByName("kill-all"), traffic: traffic.Mixed},
		{replicaCount: 3, failure: failure.ByName("rolling-restart"), traffic: traffic.Cold},
		{replicaCount: 3, failure: failure.ByName("isolate-one"), traffic: traffic.Hot},
		{replicaCount: 3, failure: failure.ByName("old-copy"), traffic: traffic.Mixed},
		{replicaCount: 3, failure: failure.ByName("disk-full"), traffic: traffic.Mixed},
		{replicaCount: 5, failure: failure.ByName("kill-minority"), traffic: traffic.Mixed},
		{replicaCount: 3, failure: failure.ByName("isolate-one"), traffic: traffic.Polled, readerCount: 2},
	}
	for i := range short {
		short[i].inShortSet = true
	}
	all := short
	add := func(s scenario) {
		if !slices.ContainsFunc(all, func(have scenario) bool { return have.name() == s.name() }) {
			all = append(all, s)
		}
	}
	for _, f := range failure.All() {
		add(scenario{replicaCount: 3, failure: f, traffic: traffic.Mixed})
		add(scenario{replicaCount: 5, failure: f, traffic: traffic.Hot})
	}
	for _, p := range []traffic.Profile{traffic.Cold, traffic.Large} {
		for _, name := range []string{"kill-minority", "kill-all", "chaos", "disk-full"} {
			add(scenario{replicaCount: 3, failure: failure.ByName(name), traffic: p})
		}
	}
	for _, name := range []string{"kill-while-starting", "pause-repeatedly", "flapping", "chaos"} {
		add(scenario{replicaCount: 3, failure: failure.ByName(name), traffic: traffic.Hot, settings: shortTimeouts})
		add(scenario{replicaCount: 5, failure: failure.ByName(name), traffic: traffic.Mixed, settings: shortTimeouts})
	}
	for _, name := range []string{"kill-minority", "pause-minority", "chaos"} {
		add(scenario{replicaCount: 3, failure: failure.ByName(name), traffic: traffic.Mixed, settings: smallQueues})
		add(scenario{replicaCount: 5, failure: failure.ByName(name), traffic: traffic.Mixed, settings: unanimousFastPath})
	}
	add(scenario{replicaCount: 3, failure: failure.ByName("long-absence"), traffic: traffic.Large})
	// With long round trips, faults are more likely to happen in the middle of a command.
	add(scenario{replicaCount: 3, failure: failure.ByName("kill-minority"), traffic: traffic.Mixed, wanProfile: "wan3"})
	add(scenario{replicaCount: 5, failure: failure.ByName("kill-minority"), traffic: traffic.Mixed, wanProfile: "wan5"})
	add(scenario{replicaCount: 5, failure: failure.Chaos, traffic: traffic.Mixed, wanProfile: "wan5"})
	for _, name := range []string{
		"kill-one", "kill-all", "pause-one", "isolate-one", "cut-pair", "drop-incoming", "drop-outgoing", "chaos",
	} {
		add(scenario{replicaCount: 3, failure: failure.ByName(name), traffic: traffic.Polled, readerCount: 2})
		add(scenario{replicaCount: 5, failure: failure.ByName(name), traffic: traffic.Polled, readerCount: 3})
	}
	return all
}

func TestScenarios(t *testing.T) {
	longtest.Only(t, "each scenario starts three or more processes")
	chosen := selectScenarios(allScenarios())
	if len(chosen) == 0 {
		t.Fatalf("no scenario name contains %q", *scenarioFlag)
	}
	for _, s := range chosen {
		t.Run(s.name(), func(t *testing.T) { s.run(t) })
	}
}

// selectScenarios returns the scenarios that the flags select. An exact name only selects that scenario, even if it is
// contained in other names.
func selectScenarios(all []scenario) []scenario {
	keep := func(wanted func(s scenario) bool) []scenario {
		return slices.DeleteFunc(slices.Clone(all), func(s scenario) bool { return !wanted(s) })
	}
	switch {
	case *scenarioFlag != "":
		if one := keep(func(s scenario) bool { return s.name() == *scenarioFlag }); len(one) > 0 {
			return one
		}
		return keep(func(s scenario) bool { return strings.Contains(s.name(), *scenarioFlag) })
	case *robustnessFlag:
		return all
	case testing.Short(): // only one, for the race detector
		return keep(func(s scenario) bool { return s.inShortSet })[:1]
	default:
		return keep(func(s scenario) bool { return s.inShortSet })
	}
}

// run runs one scenario. If it fails, a report is saved before the files are deleted.
func (s scenario) run(t *testing.T) {
	dir, err := os.MkdirTemp(*reportFlag, "epaxos-robustness-*")
	require.NoError(t, err)
	ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout)
	defer cancel()
	r := &scenarioRun{scenario: s, dir: dir, faults: failure.FaultCounts{}}
	err = r.execute(ctx)
	t.Log(r.summary())
	skipped := errors.Is(err, cluster.ErrCannotMount) || errors.Is(err, wan.ErrNoNamespaces)
	if skipped || err == nil {
		if err := os.RemoveAll(dir); err != nil {
			t.Error(err)
		}
		if skipped {
			t.Skip("SKIPPED, NOT PASSED: ", err)
		}
		return
	}
	command := fmt.Sprintf("go test -count=1 -v -run TestScenarios ./verification/process -args -scenario=%s -seed=%d",
		s.name(), *seedFlag)
	t.Errorf("%v\nreport: %s\nagain: %s", err, dir, command)
	written := report.Report{
		Dir: dir, Command: command, Summary: r.summary(), Problem: err, History: r.history, Verdict: r.verdict,
	}
	if err := written.Write(); err != nil {
		t.Error(err)
	}
}

// TestChecksDetectViolations runs scenarios that must fail for a specific reason.
func TestChecksDetectViolations(t *testing.T) {
	longtest.Only(t, "runs two clusters under full load, like the scenarios whose checks it tests")
	for _, c := range []struct {
		failure failure.Failure
		says    string
	}{
		{failure.Rollback, "violation of linearizability: "},
		{failure.KillUnexpectedly, "violation of progress: "},
	} {
		t.Run(c.failure.Name, func(t *testing.T) {
			t.Parallel()
			s := scenario{replicaCount: 3, failure: c.failure, traffic: traffic.Mixed}
			r := &scenarioRun{scenario: s, dir: t.TempDir(), faults: failure.FaultCounts{}}
			ctx, cancel := context.WithTimeout(t.Context(), scenarioTimeout)
			defer cancel()
			err := r.execute(ctx)
			if err == nil || !strings.Contains(err.Error(), c.says) {
				t.Fatalf("%v, want %q", err, c.says)
			}
			written := report.Report{Dir: r.dir, Problem: err, History: r.history, Verdict: r.verdict}
			if err := written.Write(); err != nil {
				t.Error(err)
			}
			for _, name := range []string{"README.txt", "history.jsonl", "replica-1.log", "cluster/n1/config.yaml"} {
				if info, err := os.Stat(filepath.Join(r.dir, name)); err != nil || info.Size() == 0 {
					t.Errorf("the report does not contain %s: %v", name, err)
				}
			}
		})
	}
}

// scenarioRun is a scenario in progress.
type scenarioRun struct {
	scenario
	dir           string
	cluster       *cluster.Cluster
	load          *traffic.Load
	faults        failure.FaultCounts
	opCountBefore int // operations completed before and during the failure
	opCountDuring int
	history       []lincheck.Operation
	verdict       lincheck.Report
	state         cluster.State
	status        []cluster.ReplicaStatus
}

// execute creates the cluster, injects the failure and checks the results.
func (r *scenarioRun) execute(ctx context.Context) (err error) {
	if r.cluster, err = cluster.New(ctx, r.options()); err != nil {
		return err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, r.cluster.SaveDisks())
		}
		err = errors.Join(err, r.cluster.Close())
	}()
	if err := r.cluster.Start(ctx); err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() { // an unexpected crash ends all waiting
		select {
		case crash := <-r.cluster.Crashes():
			cancel(crash)
		case <-ctx.Done():
		}
	}()
	if err := r.setLocalReaders(ctx); err != nil {
		return err
	}
	if r.load, err = traffic.Start(ctx, r.cluster, r.traffic, r.seed()); err != nil {
		return err
	}
	err = errors.Join(r.injectFailure(ctx), r.load.Stop())
	if err == nil {
		err = r.checkFinalState(ctx)
	}
	r.history = r.load.Operations()
	err = errors.Join(err, r.load.Close(), validate.Logs(r.cluster))
	// The history is checked even if there was another error.
	report, historyErr := validate.History(r.history)
	r.verdict = report
	return errors.Join(err, historyErr)
}

func (r *scenarioRun) localReaders() []*cluster.Replica { return r.cluster.Replicas[:r.readerCount] }

func (r *scenarioRun) setLocalReaders(ctx context.Context) error {
	if r.readerCount == 0 {
		return nil
	}
	client, err := r.cluster.Dial(ctx, 1)
	if err != nil {
		return err
	}
	_, err = client.Admin().SetLocalReaders(ctx, "", firstReplicas(r.readerCount))
	return errors.Join(err, client.Close())
}

// firstReplicas returns the IDs from 1 to n.
func firstReplicas(n int) (ids []clients.ReplicaID) {
	for i := range n {
		ids = append(ids, clients.ReplicaID(i+1))
	}
	return ids
}

// awaitHealthy waits for n operations, until all replicas execute some, and until all local readers read locally.
func (r *scenarioRun) awaitHealthy(ctx context.Context, env *failure.Env, n int) error {
	err := errors.Join(r.load.Await(ctx, n), env.AwaitAllServing(ctx))
	for _, reader := range r.localReaders() {
		err = errors.Join(err, r.load.AwaitLocalReads(ctx, reader.ID, localReadsMin))
	}
	return err
}

// This is the minimum number of operations before and after the failure. Even slow machines complete many more in
// time, but an idle cluster would fail.
const (
	operationsBeforeMin = 100
	operationsAfterMin  = 100
	localReadsMin       = 100 // at each local reader
)

// injectFailure injects the failure. The cluster must execute operations both before and after it.
func (r *scenarioRun) injectFailure(ctx context.Context) error {
	env := &failure.Env{
		Cluster: r.cluster, Load: r.load, Random: rand.New(rand.NewPCG(r.seed(), 0)), Faults: r.faults,
		Victims: r.localReaders(),
	}
	if err := r.awaitHealthy(ctx, env, operationsBeforeMin); err != nil {
		return fmt.Errorf("before the failure: %w", err)
	}
	r.opCountBefore = r.load.Completed()
	if err := r.failure.Inject(ctx, env); err != nil {
		return fmt.Errorf("%s: %w", r.failure.Name, err)
	}
	r.opCountDuring = r.load.Completed() - r.opCountBefore
	if err := r.faults.Check(); err != nil {
		return err
	}
	if err := r.awaitHealthy(ctx, env, operationsAfterMin); err != nil {
		return fmt.Errorf("after the failure: %w", err)
	}
	return nil
}

// checkFinalState checks the cluster when it is idle.
func (r *scenarioRun) checkFinalState(ctx context.Context) error {
	if err := errors.Join(r.load.ReadAtEachReplica(ctx), r.load.Close()); err != nil {
		return err
	}
	var err error
	if r.status, err = r.cluster.AwaitConvergence(ctx); err != nil {
		return err
	}
	if err := errors.Join(validate.Statuses(r.status), r.load.CheckCoverage()); err != nil {
		return err
	}
	r.state, err = validate.States(ctx, r.cluster)
	if err == nil && r.readerCount > 0 {
		return r.load.CheckLocalReads()
	}
	return err
}

func (r *scenarioRun) options() cluster.Options {
	o := cluster.Options{
		Binary: binary, Dir: r.dir, ReplicaCount: r.replicaCount, Flags: r.settings.flags, InitFlags: r.settings.initFlags,
		OwnDisks: r.failure.NeedsOwnDisks, Seed: r.seed(),
		OwnRouter: r.readerCount > 0, // the setting begins a new epoch, which does not use the relays
	}
	if r.wanProfile != "" {
		profile, err := wan.Named(r.wanProfile)
		if err != nil {
			panic(err)
		}
		o.Profile = &profile
	} else if r.failure.NeedsNetwork || o.OwnRouter {
		o.Profile = cluster.UniformProfile(r.replicaCount, siteRTT)
	}
	return o
}

// siteRTT is so long that commands of different replicas are in flight at the same time.
const siteRTT = 4 * time.Millisecond

// seed returns a different seed for each scenario.
func (s scenario) seed() uint64 {
	hash := fnv.New64a()
	hash.Write([]byte(s.name()))
	return hash.Sum64() ^ *seedFlag
}

// summary describes a run on a few lines.
func (r *scenarioRun) summary() string {
	var fast, slow, recoveries, noOps uint64
	for _, one := range r.status {
		fast, slow = fast+one.Status.Fast, slow+one.Status.Slow
		recoveries, noOps = recoveries+one.Status.Recoveries, noOps+one.Status.NoOps
	}
	text := fmt.Sprintf("%s, seed %d: %v", r.name(), *seedFlag, r.faults)
	if r.load == nil {
		return text
	}
	if r.readerCount > 0 {
		text += "\n" + r.load.DescribeLocalReads()
	}
	return fmt.Sprintf("%s\n%d operations before, %d during, %d after; %s\nreplicas since their last start: %d fast, %d slow, "+
		"%d recoveries, %d no-ops; %d operations on %d keys: %v; %d keys equal on all replicas",
		text, r.opCountBefore, r.opCountDuring, r.load.Completed()-r.opCountBefore-r.opCountDuring, r.load.Describe(), fast, slow, recoveries, noOps,
		r.verdict.OperationCount, r.verdict.KeyCount, r.verdict.Verdict, len(r.state))
}
