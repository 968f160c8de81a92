package main

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// hunters are the available searches. They consist of the package with the test, and its arguments.
var hunters = map[string]*hunter{
	"schedules": {folder: "epaxos", arguments: func(h hunt) []string {
		return []string{"-test.run=^TestRandomSchedules$/^" + h.where + "$", "-runs=" + strconv.Itoa(h.runs), "-seed=1"}
	}},
	"core": {folder: "epaxos", arguments: func(h hunt) []string { // a test of the core
		return []string{"-test.run=^Test" + h.where + "$"}
	}},
	"sim": {folder: "verification/sim", arguments: func(h hunt) []string {
		return []string{"-test.run=^TestSeeds$", "-runs=" + strconv.Itoa(h.runs), "-seed=1"}
	}},
	"epochs": {folder: "verification/sim", arguments: func(h hunt) []string {
		return []string{"-test.run=^TestSeeds$", "-runs=" + strconv.Itoa(h.runs), "-seed=1", "-epochs=many"}
	}},
	"watching": {folder: "verification/sim", arguments: func(h hunt) []string { // the number is that of reconnects
		return []string{"-test.run=^TestWatching$", "-reconnects=" + strconv.Itoa(h.runs)}
	}},
	"plays": {folder: "verification/sim", arguments: func(h hunt) []string { // schedules for complete replicas
		return []string{"-test.run=^Test" + h.where + "$"}
	}},
	"explore": {folder: "epaxos", arguments: func(h hunt) []string {
		return []string{"-test.run=^TestExplore$", "-explore=" + h.where}
	}},
	"node": {folder: "replica", arguments: func(h hunt) []string {
		return []string{"-test.run=^Test" + cmp.Or(h.where, "ReplicaWithLostDataIsSilent") + "$"}
	}},
	"watch": {folder: "internal/watch", arguments: func(h hunt) []string {
		return []string{"-test.run=^TestEveryChangeIsDeliveredOnce$", "-runs=" + strconv.Itoa(h.runs), "-seed=1"}
	}},
	"locks": {folder: "clients/recipes", arguments: func(h hunt) []string {
		return []string{"-test.run=^Test" + cmp.Or(h.where, "RecipesUnderFaults") + "$", "-runs=" + strconv.Itoa(h.runs)}
	}},
	"deps": {folder: "deps", arguments: func(h hunt) []string { // a test of the conflict index
		return []string{"-test.run=^Test" + h.where + "$"}
	}},
	"execution": {folder: "execution/state", arguments: func(h hunt) []string {
		return []string{"-test.run=^Test" + h.where + "$"}
	}},
	"kv": {folder: "execution/kv", arguments: func(h hunt) []string {
		return []string{"-test.run=^Test" + h.where + "$"}
	}},
	"storage": {folder: "storage/diskstore", arguments: func(h hunt) []string {
		return []string{"-test.run=^Test" + h.where + "$"}
	}},
	"server": {folder: "server", arguments: func(h hunt) []string {
		return []string{"-test.run=^Test" + h.where + "$"}
	}},
	"client": {folder: "clients", arguments: func(h hunt) []string {
		return []string{"-test.run=^Test" + h.where + "$"}
	}},
	// For scripts, only violated invariants should count, and not differences in the expected output.
	"scripts": {folder: "epaxos", environment: "SCRIPT_INVARIANTS_ONLY=1", arguments: func(h hunt) []string {
		return []string{"-test.run=^TestScripts$/" + h.where}
	}},
}

type hunter struct {
	folder      string // of the package with the test
	environment string
	arguments   func(hunt) []string
}

// kill is a violation that a hunter found.
type kill struct {
	checker string
	seeds   int    // number of seeds or states; 0 if the hunter has none
	script  string // the script that has found it, if any
	told    string // the message of the check
}

var (
	violated = regexp.MustCompile(`violation of (agreement|visibility|order|linearizability|promise|durability|once|` +
		`progress|boundedness|commit-votes|integrity|watch|exclusion|fencing|leftovers|rights|leases): (.*)`)
	seedOf   = regexp.MustCompile(`seed (\d+)`)
	statesOf = regexp.MustCompile(`found after (\d+) states`)
	scriptOf = regexp.MustCompile(`(?m)^ *--- FAIL: TestScripts/(\S+)`)
)

// judge parses the output of a failed hunter. If no invariant was violated, it returns nil.
func judge(output string) *kill {
	match := violated.FindStringSubmatchIndex(output)
	if match == nil {
		return nil
	}
	k := &kill{checker: output[match[2]:match[3]], told: output[match[4]:match[5]]}
	line := output[strings.LastIndexByte(output[:match[0]], '\n')+1 : match[1]]
	found := seedOf.FindStringSubmatch(line)
	if found == nil {
		found = statesOf.FindStringSubmatch(output[match[1]:])
	}
	if found != nil {
		k.seeds, _ = strconv.Atoi(found[1]) // digits only
	}
	if found := scriptOf.FindStringSubmatch(output); found != nil {
		k.script = found[1]
	}
	return k
}

// after returns the length of the search for the table.
func (k *kill) after() string {
	switch {
	case k.script != "":
		return k.script
	case k.seeds > 0:
		return strconv.Itoa(k.seeds)
	default:
		return ""
	}
}

// workshop builds and runs the tests of one version of the code.
type workshop struct {
	root    string // root directory of the module
	folder  string // directory for its files
	overlay string // -overlay file for the go command; empty for the unchanged code
	budget  time.Duration
	built   map[string]string // test binaries by folder
}

// newWorkshop creates an overlay with the changed files.
func newWorkshop(root string, changed map[string][]byte, budget time.Duration) (*workshop, error) {
	folder, err := os.MkdirTemp("", "mutant")
	if err != nil {
		return nil, err
	}
	w := &workshop{root: root, folder: folder, budget: budget, built: map[string]string{}}
	if len(changed) == 0 {
		return w, nil
	}
	replace := map[string]string{}
	for path, text := range changed {
		replace[path] = filepath.Join(folder, fmt.Sprintf("%d.go", len(replace)))
		if err := os.WriteFile(replace[path], text, 0o600); err != nil {
			return nil, err
		}
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		return nil, err
	}
	w.overlay = filepath.Join(folder, "overlay.json")
	return w, os.WriteFile(w.overlay, overlay, 0o600)
}

func (w *workshop) close() error { return os.RemoveAll(w.folder) }

// binary builds the tests of a package. This is done only once.
func (w *workshop) binary(folder string) (string, error) {
	if path, done := w.built[folder]; done {
		return path, nil
	}
	path := filepath.Join(w.folder, strings.ReplaceAll(folder, "/", "-")+".test")
	arguments := []string{"test", "-c", "-vet=off", "-gcflags=./...=-dwarf=false", "-ldflags=-s -w", "-o", path}
	if w.overlay != "" {
		arguments = append(arguments, "-overlay", w.overlay)
	}
	command := exec.Command("go", append(arguments, "./"+folder)...)
	command.Dir, command.Env = w.root, append(os.Environ(), "GOGC=800") // most of a campaign is spent compiling
	if output, err := command.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build the tests of %s: %w\n%s", folder, err, output)
	}
	w.built[folder] = path
	return path, nil
}

// outcome is the result of a hunt.
type outcome struct {
	kill    *kill
	failure string        // another failure: the end of its output
	spent   time.Duration // CPU time
}

// limited runs a program with a limit for its CPU time in seconds.
const limited = `ulimit -t "$0" && exec "$@"`

// patience is how much longer than its CPU time a hunt can take on a busy machine.
const patience = 20

// run runs a hunter on one CPU.
func (w *workshop) run(h hunt) (outcome, error) {
	kind := hunters[h.hunter]
	binary, err := w.binary(kind.folder)
	if err != nil {
		return outcome{}, err
	}
	ctx, cancel := context.WithTimeout(context.Background(), patience*w.budget)
	defer cancel()
	seconds := strconv.Itoa(max(1, int(w.budget.Seconds())))
	arguments := append([]string{"-c", limited, seconds, binary, "-test.timeout=0"}, kind.arguments(h)...)
	command := exec.CommandContext(ctx, "sh", arguments...)
	command.Dir = filepath.Join(w.root, filepath.FromSlash(kind.folder))
	command.Env = append(os.Environ(), "GOMAXPROCS=1", "LONG=1", kind.environment)
	var output bytes.Buffer
	command.Stdout, command.Stderr = &output, &output
	failed := command.Run()
	o := outcome{spent: command.ProcessState.UserTime() + command.ProcessState.SystemTime()}
	switch {
	case failed == nil && strings.Contains(output.String(), "no tests to run"):
		return o, fmt.Errorf("hunt %q runs nothing", h)
	case failed == nil:
		return o, nil
	}
	if o.kill = judge(output.String()); o.kill == nil {
		o.failure = tail(output.String(), 3)
		if ctx.Err() != nil || strings.Contains(output.String(), "SIGXCPU") {
			o.failure = fmt.Sprintf("not done after %v", w.budget)
		}
	}
	return o, nil
}

func tail(text string, lines int) string {
	all := strings.Split(strings.TrimSpace(text), "\n")
	return strings.Join(all[max(0, len(all)-lines):], "\n")
}
