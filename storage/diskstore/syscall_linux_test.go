package diskstore

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/verification/longtest"
)

// These tests run the store in another process, and use strace to record its system calls or to make them fail.

const (
	tracedDirEnv      = "STORAGE_TEST_TRACED_DIR"
	tracedScenarioEnv = "STORAGE_TEST_TRACED_SCENARIO"
	tracedSaveCount   = 14
)

var everyCallFlag = flag.Bool("every-call", false, "fail each of the first 20 calls of a kind, too")

// scenarios are what the process does while strace is attached. It is attached before Open only for "open".
var scenarios = map[string]func(b *Store) error{
	"open": checkWorkload,
	"save": func(b *Store) error {
		for range tracedSaveCount {
			if err := b.Save(workloadBatch(b.LastGroup() + 1)); err != nil {
				return err
			}
			fmt.Println("saved")
		}
		return nil
	},
	"stage": func(b *Store) error {
		err := b.Stage(workloadBatch(1).Writes[:2], nil)
		if err == nil {
			fmt.Println("staged")
		}
		return err
	},
	"flush": (*Store).Close,
	"compact": func(b *Store) error {
		b.db.Flatten(func() bool { return false })
		return b.db.Err()
	},
	"scrub": func(b *Store) (err error) {
		b.scrubRetries = 0 // an injected failure may persist, so retries only cost time
		for at, done := (storage.ScrubPosition{}), false; !done && err == nil; {
			at, done, err = b.Scrub(at, 1<<30)
		}
		return err
	},
}

// TestTracedProcess is the process that runTraced starts. It ends without closing the store.
func TestTracedProcess(t *testing.T) {
	scenario := os.Getenv(tracedScenarioEnv)
	if scenario == "" {
		t.Skip("only for the process of runTraced")
	}
	runtime.LockOSThread() // strace counts the calls of each thread
	awaitTracer := func() {
		_ = unix.Prctl(unix.PR_SET_PTRACER, unix.PR_SET_PTRACER_ANY, 0, 0, 0) // fails where it is not needed
		fmt.Println("ready")
		_, _ = io.ReadAll(os.Stdin)
	}
	if scenario == "open" {
		awaitTracer()
	}
	b, err := Open(Options{
		Dir: os.Getenv(tracedDirEnv), Identity: goldenIdentity, FreeReserveBytes: 1, MemTableBytes: engine.MemTableBytesMin,
	})
	if scenario != "open" {
		must(t, err)
		must(t, b.Stage(nil, nil)) // so that there is something to flush
		awaitTracer()
	}
	if err == nil {
		err = errors.Join(scenarios[scenario](b), checkWorkload(b))
	}
	fmt.Println("result:", err)
}

// runTraced runs a scenario, and returns its output and its system calls.
func runTraced(t *testing.T, o Options, scenario string, flags ...string) (output, trace string) {
	t.Helper()
	if _, err := exec.LookPath("strace"); err != nil {
		t.Skip("needs strace")
	}
	ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
	defer cancel()
	process := exec.CommandContext(ctx, os.Args[0], "-test.run=^TestTracedProcess$")
	process.Env = append(os.Environ(), tracedDirEnv+"="+o.Dir, tracedScenarioEnv+"="+scenario, "GORACE=atexit_sleep_ms=0")
	in, inErr := process.StdinPipe()
	out, outErr := process.StdoutPipe()
	process.Stderr = process.Stdout
	must(t, inErr, outErr, process.Start())
	defer process.Wait()
	defer in.Close()
	if line, _ := bufio.NewReader(out).ReadString('\n'); line != "ready\n" {
		t.Fatalf("the process says %q", line)
	}

	file := filepath.Join(t.TempDir(), "trace")
	tracer := exec.CommandContext(ctx, "strace", append(flags, "-fy", "-s8", "-o", file, "-p", fmt.Sprint(process.Process.Pid))...)
	messages, err := tracer.StderrPipe()
	must(t, err, tracer.Start())
	logged := ""
	for lines := bufio.NewScanner(messages); !strings.Contains(logged, "attached") && lines.Scan(); {
		logged += lines.Text()
	}
	must(t, in.Close())
	all, err := io.ReadAll(out)
	if err := tracer.Wait(); err != nil && strings.Contains(logged, "not permitted") {
		t.Skipf("needs ptrace: %s", logged)
	}
	calls, readErr := os.ReadFile(file)
	must(t, err, readErr, ctx.Err())
	return string(all), string(calls)
}

// systemCall is a call that has returned.
type systemCall struct {
	thread, name string
	text         string // arguments and result
	path         string // the call's last path in the data directory, relative to it; or empty
}

var traceLine = regexp.MustCompile(`(?m)^(\d+) +(?:<\.\.\. )?(\w+)(?:\(| resumed>)(.*)$`)

// recordCalls runs a scenario on a copy of a store, and returns its calls in the order in which they have returned.
func recordCalls(t *testing.T, o Options, scenario string) (calls []systemCall) {
	t.Helper()
	o = copyStore(t, o)
	output, trace := runTraced(t, o, scenario, "-e", "trace=%file,%desc,msync")
	if !strings.Contains(output, "result: <nil>") && !strings.Contains(output, "result: "+storage.ErrClosed.Error()) {
		t.Fatalf("without a failure: %s", output)
	}
	paths := regexp.MustCompile(".*" + regexp.QuoteMeta(o.Dir) + `([^">]*)`)
	unfinished := map[string]string{}
	for _, m := range traceLine.FindAllStringSubmatch(trace, -1) {
		c := systemCall{thread: m[1], name: m[2], text: unfinished[m[1]] + m[3]}
		delete(unfinished, c.thread)
		if strings.HasSuffix(c.text, "<unfinished ...>") {
			unfinished[c.thread] = c.text
			continue
		}
		if path := paths.FindStringSubmatch(c.text); path != nil {
			c.path = filepath.Join(".", path[1])
		}
		calls = append(calls, c)
	}
	return calls
}

var fileNumber = regexp.MustCompile(`[0-9a-f]{5,}`)

// fileKind returns the path without the number of the file.
func (c systemCall) fileKind() string { return fileNumber.ReplaceAllString(c.path, "N") }

// Before Save or Stage returns, each file that it has written must be synced, and so must the name of this file.
// Badger writes its log through a mapping, so we only see that the newest one is synced after our own files.
func TestSyncPrecedesAcknowledgement(t *testing.T) {
	o := storeWithTwoLevels(t)
	for scenario, want := range map[string]int{"save": tracedSaveCount, "stage": 1} {
		calls := recordCalls(t, o, scenario)
		acknowledges := func(c systemCall) bool { return c.name == "write" && strings.Contains(c.text, `"`+scenario+"d") }
		saver := calls[slices.IndexFunc(calls, acknowledges)].thread
		unsynced, unnamed, written := map[string]bool{}, map[string]bool{}, map[string]bool{}
		newestLog, logSynced, got := "", false, 0
		for _, c := range calls {
			switch {
			case strings.Contains(c.text, "O_CREAT"), strings.HasPrefix(c.name, "rename"):
				unnamed[c.path] = true
				if c.fileKind() == "N.mem" {
					newestLog, logSynced = c.path, false
				}
			case c.name == "pwrite64" && c.thread == saver && c.path != markFileName: // the mark may lag
				unsynced[c.path], written[c.path], logSynced = true, true, false
			case (c.name == "fsync" || c.name == "fdatasync") && strings.HasSuffix(c.text, "= 0"):
				delete(unsynced, c.path)
				maps.DeleteFunc(unnamed, func(path string, _ bool) bool { return filepath.Dir(path) == c.path })
				if c.fileKind() == "N.mem" && c.path >= newestLog {
					written[c.path], logSynced = true, true
				}
			case acknowledges(c):
				got++
				if !logSynced || len(written) < 2 {
					t.Fatalf("violation of durability: %s %d returns before Badger's log is synced: %v", scenario, got, written)
				}
				for path := range written {
					if unsynced[path] || unnamed[path] {
						t.Fatalf("violation of durability: %s %d returns before %s and its name are synced", scenario, got, path)
					}
				}
				clear(written)
			}
		}
		if got != want {
			t.Errorf("%s: the trace has %d acknowledgements, want %d", scenario, got, want)
		}
	}
}

// fault is one kind of call on one kind of file.
type fault struct {
	callName      string
	paths         map[string]bool
	callsByThread map[string]int
}

// faultsOf returns the kinds of calls that a scenario makes, so that new ones are tested without a change here.
func faultsOf(calls []systemCall) map[string]fault {
	faults := map[string]fault{}
	for _, c := range calls {
		if c.path == "" && c.name != "msync" || c.name == "fcntl" || c.name == "epoll_ctl" { // these two are Go's poller
			continue
		}
		key := c.name + " " + strings.ReplaceAll(cmp.Or(c.fileKind(), "mapping"), "/", "-")
		if faults[key].callName == "" {
			faults[key] = fault{c.name, map[string]bool{}, map[string]int{}}
		}
		faults[key].callsByThread[c.thread]++
		if c.path != "" {
			faults[key].paths[c.path] = true
		}
	}
	return faults
}

// injections returns strace's expressions that fail the first call and the last one, and that fill the disk.
func (f fault) injections() []string {
	var all []string
	last := slices.Max(slices.Collect(maps.Values(f.callsByThread)))
	for n := 1; n <= last; n++ {
		if n == 1 || n == last || *everyCallFlag && n <= 20 {
			all = append(all, fmt.Sprint("EIO:when=", n))
		}
	}
	if strings.Contains(f.callName, "write") || f.callName == "ftruncate" {
		all = append(all, "ENOSPC")
	}
	return all
}

// After a failed system call, the store may stop. It must not return wrong data, lose an acknowledged group, or report
// damage, which would retire a healthy replica.
func TestFailedSystemCalls(t *testing.T) {
	longtest.Only(t, "starts a process for each kind of call and file")
	for _, scenario := range slices.Sorted(maps.Keys(scenarios)) {
		t.Run(scenario, func(t *testing.T) {
			o := storeWithTwoLevels(t)
			if scenario == "open" { // give Open a compaction to undo and a log to replay
				runTraced(t, o, "compact", "-e", "trace=msync", "-e", "inject=msync:error=EIO")
			}
			faults, injected := faultsOf(recordCalls(t, o, scenario)), 0
			for _, key := range slices.Sorted(maps.Keys(faults)) {
				for _, injection := range faults[key].injections() {
					t.Run(key+" "+injection, func(t *testing.T) {
						if faults[key].inject(t, copyStore(t, o), scenario, injection) {
							injected++
						}
					})
				}
			}
			if injected == 0 { // single calls may be missing from a run, because goroutines move between threads
				t.Error("no call has failed")
			}
			t.Logf("%d kinds of calls, %d runs with a failure", len(faults), injected)
		})
	}
}

// inject runs a scenario with the fault, and reports whether it has occurred.
func (f fault) inject(t *testing.T, o Options, scenario, injection string) bool {
	flags := []string{"-e", "trace=" + f.callName, "-e", "inject=" + f.callName + ":error=" + injection}
	for path := range f.paths {
		flags = append(flags, "-P", filepath.Join(o.Dir, path))
	}
	output, trace := runTraced(t, o, scenario, flags...)
	injected := strings.Contains(trace, "INJECTED")
	if strings.Contains(output, errWrongData.Error()) || strings.Contains(output, storage.ErrDamaged.Error()) {
		t.Errorf("violation of integrity: %s", output)
	}
	if injected && f.callName == "fdatasync" && injection == "EIO:when=1" && strings.Contains(output, "result: <nil>") {
		t.Errorf("violation of durability: the store continues after a failed sync (rule S7)")
	}
	err := checkRestart(o, uint64(preparedGroupCount+strings.Count(output, "saved\n")))
	if errors.Is(err, storage.ErrDamaged) && scenario != "compact" && f.callName == "fsync" && f.paths["MANIFEST"] {
		return injected // Badger deletes the flushed table that the manifest names, so this damage is real
	}
	if err != nil {
		t.Errorf("violation of durability: after a restart: %v\n%s", err, output)
	}
	return injected
}

// If no file can be created, Badger's Open fails, but first waits for a flush that it retries forever.
func TestOpenEndsIfNoFileCanBeCreated(t *testing.T) {
	longtest.Only(t, "waits for openCleanupTimeout")
	o := storeWithTwoLevels(t)
	runTraced(t, o, "stage", "-e", "trace=none") // leaves a log to flush
	flags := []string{"-e", "trace=openat", "-e", "inject=openat:error=EMFILE"}
	for id := range 200 { // each attempt uses the next ID
		for _, format := range []string{"%06d.sst", "%06d.vlog"} {
			path := filepath.Join(o.Dir, fmt.Sprintf(format, id))
			if _, err := os.Stat(path); err != nil {
				flags = append(flags, "-P", path)
			}
		}
	}
	output, _ := runTraced(t, o, "open", flags...)
	if !strings.Contains(output, unix.EMFILE.Error()) || strings.Contains(output, storage.ErrDamaged.Error()) {
		t.Errorf("the error must name the cause, and no damage: %s", output)
	}
	must(t, checkRestart(o, preparedGroupCount))
}
