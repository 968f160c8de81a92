package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync"
	"time"
)

// detector is a test that can find a bug. A file of the catalogue gives its directory, its name and its flags:
// "verification/sim TestSeeds -seed=1 -runs=500". A regular expression for subtests may follow the name after a slash.
type detector struct {
	dir, test string
	flags     []string
	runsFlag  string // the name of the last flag, if its value is a number that limits the search
	runCount  int
}

func parseDetector(text string) (detector, error) {
	words := strings.Fields(text)
	if len(words) < 2 || !strings.HasPrefix(words[1], "Test") {
		return detector{}, fmt.Errorf("invalid detector %q: want a directory, the name of a test, and its flags", text)
	}
	d := detector{dir: words[0], test: words[1], flags: words[2:]}
	name, value, _ := strings.Cut(words[len(words)-1], "=")
	if runs, err := strconv.Atoi(value); err == nil && len(d.flags) > 0 {
		d.flags = d.flags[:len(d.flags)-1]
		d.runsFlag = name
		d.runCount = runs
	}
	return d, nil
}

// String returns the directory, the test and its flags, without the number of runs.
func (d detector) String() string {
	return strings.Join(append([]string{d.dir, d.test}, d.flags...), " ")
}

// arguments returns the flags for the test binary.
func (d detector) arguments() []string {
	test, subtests, _ := strings.Cut(d.test, "/")
	arguments := append([]string{"-test.run=^" + test + "$/" + subtests}, d.flags...)
	if d.runsFlag != "" {
		arguments = append(arguments, fmt.Sprintf("%s=%d", d.runsFlag, d.runCount))
	}
	return arguments
}

// violation is a violated invariant that a detector found.
type violation struct {
	invariant string
	seedCount int    // number of seeds or states; 0 if the detector has none
	script    string // the script that has found it, if any
	message   string // the message of the check
}

var (
	violationPattern = regexp.MustCompile(
		`violation of (agreement|visibility|order|whole|linearizability|promise|durability|once|` +
			`progress|boundedness|commit-votes|integrity|watch|exclusion|fencing|leftovers|rights|leases|` +
			`undo|privacy|jobs): (.*)`)
	seedPattern   = regexp.MustCompile(`seed (\d+)`)
	statesPattern = regexp.MustCompile(`found after (\d+) states`)
	scriptPattern = regexp.MustCompile(`(?m)^ *--- FAIL: TestScripts/(\S+)`)
)

// parseViolation parses the output of a failed detector. If no invariant was violated, it returns nil.
func parseViolation(output string) *violation {
	match := violationPattern.FindStringSubmatchIndex(output)
	if match == nil {
		return nil
	}
	k := &violation{invariant: output[match[2]:match[3]], message: output[match[4]:match[5]]}
	line := output[strings.LastIndexByte(output[:match[0]], '\n')+1 : match[1]]
	found := seedPattern.FindStringSubmatch(line)
	if found == nil {
		found = statesPattern.FindStringSubmatch(output[match[1]:])
	}
	if found != nil {
		k.seedCount, _ = strconv.Atoi(found[1]) // digits only
	}
	if found := scriptPattern.FindStringSubmatch(output); found != nil {
		k.script = found[1]
	}
	return k
}

// searchLength returns the script that found the violation, or else the number of seeds or states that it took.
func (k *violation) searchLength() string {
	switch {
	case k.script != "":
		return k.script
	case k.seedCount > 0:
		return strconv.Itoa(k.seedCount)
	default:
		return ""
	}
}

// testRunner builds and runs the tests of one version of the code.
type testRunner struct {
	root        string // root directory of the module
	tempDir     string // directory for its files
	overlayPath string // -overlay file for the go command; empty for the unchanged code

	mu       sync.Mutex        // is held during a build
	binaries map[string]string // test binaries by directory
}

// newTestRunner returns a runner that builds the module with the changed files, using an overlay in a temporary
// directory.
func newTestRunner(root string, changed map[string][]byte) (*testRunner, error) {
	dir, err := os.MkdirTemp("", "mutant")
	if err != nil {
		return nil, err
	}
	runner := &testRunner{root: root, tempDir: dir, binaries: map[string]string{}}
	if len(changed) == 0 {
		return runner, nil
	}
	replace := map[string]string{}
	for path, text := range changed {
		replace[path] = filepath.Join(dir, fmt.Sprintf("%d.go", len(replace)))
		if err := os.WriteFile(replace[path], text, 0o600); err != nil {
			return nil, err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return nil, err
	}
	runner.overlayPath = filepath.Join(dir, "overlay.json")
	return runner, os.WriteFile(runner.overlayPath, overlay, 0o600)
}

func (runner *testRunner) close() error { return os.RemoveAll(runner.tempDir) }

// build builds the tests of a package. This is done only once.
func (runner *testRunner) build(dir string) (string, error) {
	runner.mu.Lock()
	defer runner.mu.Unlock()
	if path, done := runner.binaries[dir]; done {
		return path, nil
	}
	path := filepath.Join(runner.tempDir, strings.ReplaceAll(dir, "/", "-")+".test")
	arguments := []string{"test", "-c", "-vet=off", "-gcflags=./...=-dwarf=false", "-ldflags=-s -w", "-o", path}
	if runner.overlayPath != "" {
		arguments = append(arguments, "-overlay", runner.overlayPath)
	}
	command := exec.Command("go", append(arguments, "./"+dir)...)
	// Let the compiler collect garbage less often, because most of a campaign is spent compiling.
	command.Dir, command.Env = runner.root, append(os.Environ(), "GOGC=800")
	if output, err := command.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the tests of %s: %w\n%s", dir, err, output)
	}
	runner.binaries[dir] = path
	return path, nil
}

// outcome is the result of a detector.
type outcome struct {
	violation *violation
	failure   string // the end of the output, if the test failed without a violation
	cpuTime   time.Duration
}

// cpuLimitScript runs a program with a limit for its CPU time in seconds.
const cpuLimitScript = `ulimit -t "$0" && exec "$@"`

// wallClockFactor is how much longer than its CPU time a detector can take on a busy machine.
const wallClockFactor = 20

// run runs a detector on one CPU. If the code is a combination, mutant selects its bug.
func (runner *testRunner) run(d detector, mutant string, cpuLimit time.Duration) (outcome, error) {
	binary, err := runner.build(d.dir)
	if err != nil {
		return outcome{}, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), wallClockFactor*cpuLimit)
	defer cancel()
	seconds := strconv.Itoa(max(1, int(cpuLimit.Seconds())))
	arguments := append([]string{"-c", cpuLimitScript, seconds, binary, "-test.timeout=0"}, d.arguments()...)
	command := exec.CommandContext(ctx, "sh", arguments...)
	command.Dir = filepath.Join(runner.root, filepath.FromSlash(d.dir))
	// In protocol scripts, a difference from the expected output must not end the run.
	command.Env = append(os.Environ(), "GOMAXPROCS=1", "LONG=1", "SCRIPT_INVARIANTS_ONLY=1", selectorVariable+"="+mutant)
	var output bytes.Buffer
	command.Stdout, command.Stderr = &output, &output
	failed := command.Run()
	o := outcome{cpuTime: command.ProcessState.UserTime() + command.ProcessState.SystemTime()}
	switch {
	case failed == nil && strings.Contains(output.String(), "no tests to run"):
		return o, fmt.Errorf("detector %q runs nothing", d)
	case failed == nil:
		return o, nil
	}
	o.violation = parseViolation(output.String())
	if o.violation == nil {
		o.failure = tail(output.String(), 3)
		if wasKilled := command.ProcessState.ExitCode() < 0; wasKilled || strings.Contains(output.String(), "SIGXCPU") {
			o.failure = fmt.Sprintf("not done after %v", cpuLimit)
		}
	}
	return o, nil
}

func tail(text string, lines int) string {
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
