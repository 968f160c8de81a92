// Command compare measures etcd, NATS and epaxos on this machine. To run it, use "make compare".
//
// The members have their default settings, so each write is synced to disk. The first table is for three emulated
// regions, with a new cluster for each measurement. The second one is for loopback. There, all clusters run at the
// same time, but only one of them has load at any moment. They take turns at being the first. The third table
// compares puts on loopback with the key-value store of NATS, which we set to sync each write. The last one compares
// our job queue with a work queue of NATS, in three regions. A further one, which takes long and must be asked
// for, compares single members with millions of keys.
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
	"syscall"
	"time"
)

type options struct {
	epaxosPath, etcdPath string // paths of the programs
	natsPath             string
	baselinePath         string // if set, this program of ours replaces etcd
	dir                  string
	basePort             int
	duration             time.Duration
	roundCount           int
	keyCount             int
	filter               regexp.Regexp
	network              string
	plotPath             string // if set, only the failure of a region is measured
}

func main() {
	var o options
	flag.StringVar(&o.epaxosPath, "epaxos", "epaxos", "our program")
	flag.StringVar(&o.etcdPath, "etcd", "etcd", "etcd's program")
	flag.StringVar(&o.natsPath, "nats", "nats-server", "the server of NATS")
	flag.StringVar(&o.baselinePath, "baseline", "", "another version of our program, to measure instead of etcd")
	flag.StringVar(&o.dir, "dir", "", "new directory for all data, on the disk to measure (required)")
	flag.IntVar(&o.basePort, "port", 7600, "on loopback, the members use the next 30 ports")
	flag.DurationVar(&o.duration, "time", 1500*time.Millisecond, "length of one measurement on loopback")
	flag.IntVar(&o.roundCount, "rounds", 5, "measurements of each load and side")
	flag.TextVar(&o.filter, "run", regexp.MustCompile(""), "only loads that match this regular expression")
	flag.StringVar(&o.network, "network", "", "only one table: regions, loopback, nats, jobs or size")
	flag.IntVar(&o.keyCount, "keys", 10_000_000, "keys in the table size, which is only measured if -network names it")
	flag.StringVar(&o.plotPath, "plot", "", "only let a region fail, and plot the puts of the others in this SVG file")
	flag.Parse()
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := compare(ctx, &o)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "compare:", err)
		os.Exit(1)
	}
}

func compare(ctx context.Context, o *options) error {
	if o.dir == "" || o.roundCount < 1 {
		return errors.New("need -dir, and at least one round")
	}
	if !slices.Contains([]string{"", "regions", "loopback", "nats", "jobs", "size"}, o.network) {
		return errors.New("-network must be regions, loopback, nats, jobs or size")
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
	if err := compareChosen(ctx, o); err != nil {
		return fmt.Errorf("%w\nthe logs of the members are in %s", err, o.dir)
	}
	return os.RemoveAll(o.dir)
}

// compareChosen prints the chosen tables, or draws the plot.
func compareChosen(ctx context.Context, o *options) (err error) {
	if o.plotPath != "" {
		return plotFailure(ctx, o)
	}
	if o.network == "size" {
		return compareSize(ctx, o)
	}
	if o.network == "" || o.network == "regions" {
		err = compareRegions(ctx, o)
	}
	if err == nil && (o.network == "" || o.network == "loopback") {
		err = compareLoopback(ctx, o)
	}
	if err == nil && (o.network == "" && o.baselinePath == "" || o.network == "nats") {
		err = compareNATS(ctx, o)
	}
	if err == nil && (o.network == "" && o.baselinePath == "" || o.network == "jobs") {
		err = compareJobs(ctx, o)
	}
	return err
}

// sides returns our program, and those that we compare it with.
func (o *options) sides(others ...side) []side {
	ours := side{name: "epaxos", program: o.epaxosPath}
	if o.baselinePath != "" {
		return []side{ours, {name: "baseline", program: o.baselinePath}}
	}
	return append([]side{ours}, others...)
}

// describeSetup describes the processor, the sync time of the disk, and the other side of the comparison.
func describeSetup(ctx context.Context, o *options) (string, error) {
	other := "The baseline is " + o.baselinePath
	switch {
	case o.baselinePath != "":
	case o.network == "jobs":
		other = "Both sides use TLS"
	default:
		etcd, err := etcdVersion(ctx, o.etcdPath)
		if err != nil {
			return "", err
		}
		other = "epaxos always uses mutual TLS. etcd is " + etcd
	}
	sync, err := syncTime(o.dir)
	if err != nil {
		return "", err
	}
	return fmt.Sprintf("%s, %d cores, %s/%s. A sync of 4 KiB takes %.2f ms. Clients and members share the machine.\n"+
		"All members sync their writes. %s.",
		cmp.Or(readField("/proc/cpuinfo", "model name"), "unknown processor"), runtime.NumCPU(), runtime.GOOS, runtime.GOARCH,
		sync.Seconds()*1000, other), nil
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
