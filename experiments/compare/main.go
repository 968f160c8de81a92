// Command compare measures etcd and epaxos on this machine. To run it, use "make compare".
//
// The members have their default settings, so each write is synced to disk. The first table is for three emulated
// regions, with a new cluster for each measurement. The second one is for loopback. There, both clusters run at the
// same time, but only one of them has load at any moment. They take turns at being the first.
package main

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

type options struct {
	epaxosPath, etcdPath string // paths of the programs
	baselinePath         string // if set, this program of ours replaces etcd
	memberCount          int    // size of the current clusters
	dir                  string
	basePort             int
	duration             time.Duration
	roundCount           int
	keyCount             int
	loadBothAtOnce       bool
	ownClients           bool
	filter               string
	network              string
	plotPath             string // if set, only the failure of a region is measured
}

func main() {
	var o options
	flag.StringVar(&o.epaxosPath, "epaxos", "epaxos", "our program")
	flag.StringVar(&o.etcdPath, "etcd", "etcd", "etcd's program")
	flag.StringVar(&o.baselinePath, "baseline", "", "another version of our program, to measure instead of etcd")
	flag.BoolVar(&o.ownClients, "own-clients", false, "for an incompatible baseline: only puts, by each program's bench")
	flag.StringVar(&o.dir, "dir", "", "new directory for all data, on the disk to measure (required)")
	flag.IntVar(&o.basePort, "port", 7600, "the members use the next 15 ports")
	flag.DurationVar(&o.duration, "time", 5*time.Second, "time per scenario and side, in all rounds together")
	flag.IntVar(&o.roundCount, "rounds", 2, "alternating rounds; the table shows medians")
	flag.IntVar(&o.keyCount, "keys", 200_000, "keys to write before memory is measured; half of them are scanned")
	flag.StringVar(&o.filter, "run", "", "only scenarios that match this regular expression")
	flag.BoolVar(&o.loadBothAtOnce, "together", false, "load both sides at once, to compare CPU times on a noisy machine")
	flag.StringVar(&o.network, "network", "", "only regions or only loopback; -time, -rounds and -keys are for loopback")
	flag.StringVar(&o.plotPath, "plot", "", "only let a region fail, and plot the puts of the others in this SVG file")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := compare(ctx, o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

// scenarios returns the scenarios in the order in which they must run: the first ones need new clusters.
func scenarios(keys int) []*scenario {
	return []*scenario{
		{name: "idle", kind: idle, firstRoundOnly: true},
		{
			name: fmt.Sprintf("put %d new keys of 64 B", keys), kind: fill, clientCount: 256, valueBytes: 64, keyCount: keys,
			firstRoundOnly: true,
		},
		{name: fmt.Sprintf("scan %d keys", keys/2), kind: scan, clientCount: 1, keyCount: keys / 2},
		{name: "put 64 B, 1 client", clientCount: 1, valueBytes: 64},
		{name: "put 64 B, 256 clients", clientCount: 256, valueBytes: 64},
		{name: "the same without sessions", clientCount: 256, valueBytes: 64, noSession: true},
		{name: "put 64 B, 1,000 clients, 3 connections", clientCount: 1000, connCount: 3, valueBytes: 64},
		{name: "put 64 B, one key, 64 clients", clientCount: 64, valueBytes: 64, keyCount: 1},
		{name: "1,000 watchers, 200 puts per second", kind: watch, clientCount: 1000, valueBytes: 64},
		{name: "put 64 B, 16 clients", clientCount: 16, valueBytes: 64},
		{name: "the same beside puts of 1 MiB", clientCount: 16, valueBytes: 64, backgroundBytes: 1 << 20},
		{name: "put 4 KiB, 16 clients", clientCount: 16, valueBytes: 4 << 10},
		{name: "put 16 KiB, 16 clients", clientCount: 16, valueBytes: 16 << 10},
		{name: "put 100 KiB, 16 clients", clientCount: 16, valueBytes: 100 << 10},
		{name: "five members, 256 clients", memberCount: 5, clientCount: 256, valueBytes: 64},
	}
}

func compare(ctx context.Context, o options) (err error) {
	if o.dir == "" || o.roundCount < 1 || o.keyCount < 2 {
		return errors.New("need -dir, and at least one round and two keys")
	}
	if !slices.Contains([]string{"", "regions", "loopback"}, o.network) {
		return errors.New("-network must be regions or loopback")
	}
	if o.ownClients && (o.baselinePath == "" || o.network != "loopback") {
		return errors.New("-own-clients needs -baseline and -network loopback")
	}
	filter, err := regexp.Compile(o.filter)
	if err != nil {
		return fmt.Errorf("-run: %w", err)
	}
	if o.etcdPath, err = exec.LookPath(o.etcdPath); err != nil && o.baselinePath == "" {
		return fmt.Errorf("%w: install etcd-server, or pass the path of an etcd program (make compare ETCD=PATH)", err)
	}
	if err := os.MkdirAll(filepath.Dir(o.dir), 0o755); err != nil {
		return err
	}
	if err := os.Mkdir(o.dir, 0o700); err != nil { // must be new, because we remove it at the end
		return err
	}
	machine, err := describeSetup(ctx, o)
	if err != nil {
		return err
	}
	fmt.Println(machine)
	if o.plotPath != "" {
		err = plotFailure(ctx, o)
	} else if o.network != "loopback" {
		err = compareRegions(ctx, o, filter)
	}
	if o.plotPath == "" && o.network != "regions" && err == nil {
		err = compareLoopback(ctx, o, filter)
	}
	if err != nil {
		return fmt.Errorf("%w\nthe logs of the members are in %s", err, o.dir)
	}
	return os.RemoveAll(o.dir)
}

func compareLoopback(ctx context.Context, o options, filter *regexp.Regexp) (err error) {
	all := slices.DeleteFunc(scenarios(o.keyCount), func(s *scenario) bool { return o.ownClients && !s.fitsBench() })
	scans := slices.ContainsFunc(all, func(s *scenario) bool { return s.kind == scan && filter.MatchString(s.name) })
	chosen := slices.DeleteFunc(all, func(s *scenario) bool {
		return !filter.MatchString(s.name) && (s.kind != fill || !scans) // a scan needs the keys
	})
	for _, o.memberCount = range []int{3, 5} {
		some := slices.DeleteFunc(slices.Clone(chosen), func(s *scenario) bool {
			return cmp.Or(s.memberCount, 3) != o.memberCount
		})
		if err == nil && len(some) > 0 {
			err = startAndMeasure(ctx, o, some)
		}
	}
	if len(chosen) > 0 {
		fmt.Println()
		printTable(os.Stdout, chosen, o.otherSide()) // print the table even if it is not complete
	}
	return err
}

// otherSide returns the name of the side that we compare ourselves with.
func (o options) otherSide() string {
	if o.baselinePath != "" {
		return "baseline"
	}
	return "etcd"
}

// startAndMeasure runs scenarios on two new clusters.
func startAndMeasure(ctx context.Context, o options, chosen []*scenario) error {
	o.dir = filepath.Join(o.dir, fmt.Sprint(o.memberCount))
	if err := os.Mkdir(o.dir, 0o700); err != nil {
		return err
	}
	ours := &cluster{name: "epaxos", dir: o.dir, network: network{basePort: o.basePort}, ownClients: o.ownClients}
	defer ours.close()
	if err := ours.startEpaxos(ctx, o.epaxosPath, o.memberCount); err != nil {
		return fmt.Errorf("start epaxos: %w", err)
	}
	theirs := &cluster{
		name: o.otherSide(), resultIndex: 1, dir: o.dir, network: network{basePort: o.basePort + 5}, ownClients: o.ownClients,
	}
	defer theirs.close()
	var err error
	if o.baselinePath == "" {
		err = theirs.startEtcd(ctx, o.etcdPath, o.memberCount)
	} else {
		err = theirs.startEpaxos(ctx, o.baselinePath, o.memberCount)
	}
	if err != nil {
		return fmt.Errorf("start %s: %w", o.otherSide(), err)
	}
	return measureAll(ctx, o, chosen, ours, theirs)
}

// measureAll runs all scenarios on both sides.
func measureAll(ctx context.Context, o options, chosen []*scenario, ours, theirs *cluster) error {
	for round := range o.roundCount {
		for i, s := range chosen {
			if s.firstRoundOnly && round > 0 {
				continue
			}
			sides := []*cluster{ours, theirs}
			if (round+i)%2 == 1 {
				slices.Reverse(sides)
			}
			var running sync.WaitGroup
			var errs [2]error
			for _, side := range sides {
				fmt.Fprintf(os.Stderr, "round %d of %d: %s, %s\n", round+1, o.roundCount, s.name, side.name)
				running.Go(func() {
					m, err := s.measure(ctx, side, o.duration/time.Duration(o.roundCount), int64(round))
					if err != nil {
						errs[side.resultIndex] = fmt.Errorf("%s, %s: %w", side.name, s.name, err)
						return
					}
					s.results[side.resultIndex] = append(s.results[side.resultIndex], m)
				})
				if !o.loadBothAtOnce {
					running.Wait()
				}
			}
			running.Wait()
			if err := errors.Join(errs[:]...); err != nil {
				return err
			}
		}
	}
	return nil
}

// describeSetup describes the processor, the sync time of the disk, and the other side of the comparison.
func describeSetup(ctx context.Context, o options) (string, error) {
	other := "The baseline is " + o.baselinePath
	if o.baselinePath == "" {
		etcd, err := etcdVersion(ctx, o.etcdPath)
		if err != nil {
			return "", err
		}
		other = "epaxos uses mutual TLS, etcd " + etcd + " has no TLS"
	}
	sync, err := syncTime(o.dir)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s, %d cores, %s/%s. A sync of 4 KiB takes %.2f ms. Clients and members share the machine.\n"+
		"All members sync their writes. %s.",
		cmp.Or(readField("/proc/cpuinfo", "model name"), "unknown processor"), runtime.NumCPU(), runtime.GOOS, runtime.GOARCH,
		milliseconds(sync), other), nil
}

func etcdVersion(ctx context.Context, program string) (string, error) {
	out, err := exec.CommandContext(ctx, program, "--version").Output()
	if err != nil {
		return "", fmt.Errorf("%s --version: %w", program, err)
	}
	version, _, _ := strings.Cut(strings.TrimPrefix(string(out), "etcd Version: "), "\n")
	return version, nil
}

// syncTime returns the median time of a small write with a sync.
func syncTime(dir string) (time.Duration, error) {
	file, err := os.Create(filepath.Join(dir, "sync"))
	if err != nil {
		return 0, err
	}
	defer file.Close()
	var times []time.Duration
	for range 101 {
		start := time.Now()
		if _, err := file.WriteAt(make([]byte, 4<<10), 0); err != nil {
			return 0, err
		}
		if err := file.Sync(); err != nil {
			return 0, err
		}
		times = append(times, time.Since(start))
	}
	slices.Sort(times)
	return times[len(times)/2], nil
}
