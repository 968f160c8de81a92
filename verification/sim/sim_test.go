package sim_test

import (
	"bufio"
	"cmp"
	_ "embed"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
	"github.com/epaxos/epaxos/verification/sim"
)

var (
	jobs       = flag.Int("jobs", 0, "simulations at a time; 0 is one for each processor")
	printTrace = flag.Bool("trace", false, "with one run: print its whole trace")
	replicas   = flag.Int("replicas", 0, "voters; 0 draws them from the seed")
	commands   = flag.Int("commands", 0, "requests to answer; 0 draws them from the seed")
	epochs     = flag.String("epochs", "", "whether the membership changes: many or one; drawn from the seed by default")
	contended  = flag.Bool("contended", false, "use only shared keys, so that many requests are forwarded to a home")
	renewals   = flag.Bool("renewals", false, "begin new epochs often, and take a voter down for long")
	localReads = flag.Bool("local-reads", false, "give some prefixes local readers in every run")
	keys       = flag.Bool("keys", false, "force idempotency keys")
	calls      = flag.Bool("calls", false, "call a command in every run")
	queue      = flag.Bool("queue", false, "use a job queue in every run")
	copies     = flag.Bool("copies", false, "restart replicas on copies of their disks")
	keep       = flag.String("keep", "", "indices of the faults of the plan to keep, as 3,7 or none; all by default")
)

//go:embed testdata/seeds.txt
var regressionSeeds string

// TestMain reduces garbage collection, since we create many short simulations.
func TestMain(m *testing.M) {
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(256 << 20)
	os.Exit(m.Run())
}

// TestSeeds runs simulations and logs their statistics. If one of them fails, it reports the seed, a smaller run with
// the same violation, and the commands to run them again.
func TestSeeds(t *testing.T) {
	count := cmp.Or(*sim.RunsFlag, longtest.Pick(15, 100))
	if count == 1 {
		runOneSeed(t)
		return
	}
	s := &seedRunner{firstSeed: *sim.SeedFlag, seedCount: count, startedAt: time.Now()}
	s.run(t)
	t.Log(s.summary())
	if failed := s.failed; failed != nil {
		t.Fatal(sim.Explain(failed.options, failed.report, failed.err, false))
	}
	if 10*s.total.MeaningfulRuns < 9*s.total.Seeds {
		t.Errorf("only %d of %d runs are meaningful: the simulator has too few requests or faults", s.total.MeaningfulRuns,
			s.total.Seeds)
	}
	if s.total.ExpiredKeys == 0 && s.total.Seeds >= 200 {
		t.Error("no key has expired")
	}
	if (s.total.DeniedRequests == 0 || s.total.LeasedKeysDeleted == 0) && s.total.Seeds >= 200 {
		t.Error("no request was denied, or no lease has deleted a key")
	}
	if min(s.total.DecidedCalls, s.total.StaleAttempts, s.total.SlowFunctions) == 0 && s.total.Seeds >= 200 {
		t.Error("no call was decided, stale or slow")
	}
	if min(s.total.KeyedRepeats, s.total.KeyedLateCopies) == 0 && s.total.Seeds >= 500 {
		t.Error("no request with an idempotency key was repeated, or none was late")
	}
	if j := s.total.Jobs; min(j.LostJobs, j.AfterNoOp, j.AfterEpoch) == 0 && s.total.Seeds >= 500 {
		t.Errorf("the runs miss a case of choosing jobs: %+v", j)
	}
	if s.total.DeferredRequests == 0 && s.total.Seeds >= 200 {
		t.Error("no request was deferred")
	}
	if s.total.ThrottledRequests == 0 && s.total.Seeds >= 500 {
		t.Error("no request has waited for admission")
	}
	if s.total.InterruptedScans == 0 && s.total.Seeds >= 200 {
		t.Error("no scan was interrupted")
	}
	if s.total.IsolationAborts == 0 && s.total.Seeds >= 200 {
		t.Error("no isolated replica has refused a request")
	}
	if s.total.DiskSpaceAborts == 0 && s.total.Seeds >= 2000 {
		t.Error("no waiting request was refused for a nearly full disk")
	}
	if s.total.FloorsRaised == 0 && s.total.Seeds >= 200 {
		t.Errorf("no run of %d collects deleted keys", s.total.Seeds)
	}
	if u := s.total.Unsaved; s.total.Seeds >= 300 && *replicas == 0 &&
		min(u.ForgottenCommits, u.ForgottenAnchorCommits, u.DeputyCommits, u.LoneDeputyCommits, u.LastReservedSlots) == 0 {
		t.Errorf("the runs miss a case in which replicas act before a sync: %+v", u)
	}
	if m := s.total.Merges; s.total.Seeds >= 300 && *replicas == 0 &&
		min(m.IncomparableVoters, m.BlockedCommits, m.DifferentEpochs, m.LearnerAhead, m.OldCopies) == 0 {
		t.Errorf("the runs miss a case of merging disks: %+v", m)
	}
	for kind, n := range s.total.Faults {
		runsMin := 200
		if sim.FaultKind(kind) == sim.CrashInstall {
			runsMin = 500 // it happens in one run of 40
		}
		if n == 0 && s.total.Seeds >= runsMin {
			t.Errorf("%v never happened in %d runs", sim.FaultKind(kind), s.total.Seeds)
		}
	}
}

// runOneSeed runs a single seed with the options of the flags.
func runOneSeed(t *testing.T) {
	options := sim.Options{
		Seed: *sim.SeedFlag, Replicas: *replicas, Commands: *commands, KeepFaults: keptFaults(t), Epochs: epochsOf(*epochs),
		Trace: *printTrace, Contended: *contended, Renewals: *renewals, LocalReads: *localReads, Copies: *copies, Calls: *calls,
		Keys: *keys, Jobs: *queue,
	}
	report, err := sim.Run(options)
	if err != nil {
		options.Trace = false
		t.Fatal(sim.Explain(options, report, err, *printTrace))
	}
	if *printTrace {
		fmt.Println(strings.Join(report.Trace, "\n"))
	}
	t.Logf("seed %d, fingerprint %016x: %v", *sim.SeedFlag, report.Fingerprint, report)
}

func epochsOf(word string) sim.EpochMode {
	return map[string]sim.EpochMode{"many": sim.EpochsMany, "one": sim.EpochsOne}[word]
}

func keptFaults(t *testing.T) []int {
	if *keep == "" {
		return nil
	}
	indices := []int{}
	if *keep == "none" {
		return indices
	}
	for text := range strings.SplitSeq(*keep, ",") {
		index, err := strconv.Atoi(text)
		if err != nil {
			t.Fatalf("-keep=%s: %v", *keep, err)
		}
		indices = append(indices, index)
	}
	return indices
}

// outcome holds the options, the report and the error of a failed run.
type outcome struct {
	options sim.Options
	report  sim.Report
	err     error // the violation that ended the run
}

// seedRunner runs seeds in parallel until one fails, all are done, or the user interrupts it.
type seedRunner struct {
	firstSeed uint64
	seedCount int
	startedAt time.Time

	mu     sync.Mutex
	next   int
	stop   bool
	total  sim.Report
	failed *outcome
}

func (s *seedRunner) run(t *testing.T) {
	interrupts := make(chan os.Signal, 1)
	signal.Notify(interrupts, os.Interrupt)
	progress := time.NewTicker(time.Minute)
	done := make(chan struct{})
	var watcher, workers sync.WaitGroup
	watcher.Go(func() {
		defer signal.Stop(interrupts)
		defer progress.Stop()
		for {
			select {
			case <-interrupts:
				s.mu.Lock()
				s.stop = true
				s.mu.Unlock()
			case <-progress.C:
				fmt.Fprintln(os.Stderr, s.summary())
			case <-done:
				return
			}
		}
	})
	count := *jobs
	if count == 0 {
		count = runtime.GOMAXPROCS(0)
	}
	for range count {
		workers.Go(s.work)
	}
	workers.Wait()
	close(done)
	watcher.Wait()
	if s.stop && s.failed == nil {
		t.Log("interrupted")
	}
}

func (s *seedRunner) work() {
	for {
		s.mu.Lock()
		if s.stop || s.next == s.seedCount {
			s.mu.Unlock()
			return
		}
		options := sim.Options{
			Seed: s.firstSeed + uint64(s.next), Epochs: epochsOf(*epochs), Contended: *contended, Renewals: *renewals,
			LocalReads: *localReads, Copies: *copies, Calls: *calls, Jobs: *queue,
			Keys: *keys, Replicas: *replicas, Commands: *commands,
		}
		s.next++
		s.mu.Unlock()
		report, err := sim.Run(options)
		s.mu.Lock()
		s.total.Add(report)
		if err != nil {
			s.stop = true
			if s.failed == nil || options.Seed < s.failed.options.Seed {
				s.failed = &outcome{options, report, err}
			}
		}
		s.mu.Unlock()
	}
}

// summary returns the statistics so far, with the speed.
func (s *seedRunner) summary() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	took := time.Since(s.startedAt)
	return fmt.Sprintf("seeds from %d: %v\n%.0f seeds/minute, %.0f simulated commands/second, %v of simulated time in %v",
		s.firstSeed, s.total, float64(s.total.Seeds)/took.Minutes(), float64(s.total.Answered)/took.Seconds(),
		s.total.SimulatedTime.Round(time.Second), took.Round(time.Millisecond))
}

// TestRegressionSeeds runs all seeds that have ever failed. testdata/seeds.txt lists them with their causes.
func TestRegressionSeeds(t *testing.T) {
	longtest.Slow(t)
	lines := bufio.NewScanner(strings.NewReader(regressionSeeds))
	for lines.Scan() {
		number, description, _ := strings.Cut(lines.Text(), " ")
		if number == "#" || number == "" {
			continue
		}
		number, many := strings.CutSuffix(number, "e")
		number, localReads := strings.CutSuffix(number, "l")
		number, renewals := strings.CutSuffix(number, "r")
		failed, err := strconv.ParseUint(number, 10, 64)
		if err != nil || description == "" {
			t.Fatalf("testdata/seeds.txt: %q is not a seed with its cause", lines.Text())
		}
		options := sim.Options{Seed: failed, Renewals: renewals, LocalReads: localReads}
		if many {
			options.Epochs = sim.EpochsMany
		}
		if report, err := sim.Run(options); err != nil {
			t.Errorf("%s: %s", description, sim.Explain(options, report, err, false))
		}
	}
}

// TestRunsAreDeterministic checks that a seed always gives the same run, with or without a trace.
func TestRunsAreDeterministic(t *testing.T) {
	longtest.Slow(t)
	for seed := uint64(1); seed <= uint64(longtest.Pick(2, 5)); seed++ {
		first, err := sim.Run(sim.Options{Seed: seed})
		require.NoError(t, err)
		second, err := sim.Run(sim.Options{Seed: seed, Trace: true})
		require.NoError(t, err)
		if len(second.Trace) == 0 {
			t.Errorf("seed %d has no trace", seed)
		}
		second.Trace = nil
		if fmt.Sprintf("%+v", first) != fmt.Sprintf("%+v", second) {
			t.Errorf("seed %d: %+v, then %+v", seed, first, second)
		}
	}
}

// TestGoldenTraces compares the fingerprints of some runs with testdata/traces.txt. They must not depend on the
// machine, the number of CPUs or the race detector. If you change the protocol or the simulator, they change: use
// UPDATE_GOLDEN=1 to update the file.
func TestGoldenTraces(t *testing.T) {
	const path = "testdata/traces.txt"
	var text strings.Builder
	for seed := uint64(101); seed <= 105; seed++ {
		report, err := sim.Run(sim.Options{Seed: seed})
		require.NoError(t, err)
		fmt.Fprintf(&text, "%d %016x answered %d in %v\n", seed, report.Fingerprint, report.Answered, report.SimulatedTime)
	}
	if os.Getenv("UPDATE_GOLDEN") != "" {
		require.NoError(t, os.WriteFile(path, []byte(text.String()), 0o644))
	}
	want, err := os.ReadFile(path)
	require.NoError(t, err)
	if got := text.String(); got != string(want) {
		t.Errorf("the runs have changed; if this is intended, update %s with UPDATE_GOLDEN=1\n%s\nwant\n%s",
			path, got, want)
	}
}
