package graph

import (
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

// TestScripts runs the scripts in testdata. A script contains the instances that become known or committed, and the
// expected output: the executed commands, with one line for each component. After each command, we check that the
// largest possible set of instances has been executed, i.e. all committed instances whose dependencies are in the set
// as well. At the end, we check that interfering commands were executed in the order that their decisions determine.
// UPDATE_GOLDEN=1 updates the output, and SCRIPT_INVARIANTS_ONLY=1 ignores it, as in package epaxos.
//
//	graph                          a new one, of replicas 1 to 3
//	learn ID FOOTPRINT             an initial command is known; FOOTPRINT is "w:k", "r:k,w:j", "everything"
//	commit ID FOOTPRINT deps=[..]  an instance is decided
//	noop ID                        an instance is decided as a no-op
//	ring N FOOTPRINT               each replica has N instances, which all depend on all
//	chain N FOOTPRINT              replica 1 has N instances, each depends on the earlier ones; last first
//	restart                        a new graph, told what was executed and all that was known
//	hold, next                     from now on a component is executed only by next
//	blocked, marks, status         what is missing; what was marked as executed; how far it is
func TestScripts(t *testing.T) {
	if os.Getenv("UPDATE_GOLDEN") != "" {
		require.NoError(t, flag.Set("rewrite", "true"))
	}
	files, err := filepath.Glob("testdata/*.txt")
	if err != nil || len(files) == 0 {
		t.Fatalf("no scripts: %v", err)
	}
	for _, file := range files {
		t.Run(strings.TrimSuffix(filepath.Base(file), ".txt"), func(t *testing.T) { runScript(t, file) })
	}
}

func runScript(t *testing.T, file string) {
	invariantsOnly := os.Getenv("SCRIPT_INVARIANTS_ONLY") != ""
	var p *scriptRunner
	datadriven.RunTest(t, file, func(t *testing.T, d *datadriven.TestData) string {
		var out []string
		for _, words := range commandsOf(d) {
			if words[0] == "graph" {
				p.checkOrder(t)
				p = newScriptRunner()
				continue
			}
			command := scriptCommands[words[0]]
			if p == nil || command == nil {
				t.Fatalf("%s: no command %q, or no graph before it", d.Pos, words[0])
			}
			lines, err := command(p, words[1:])
			if err != nil && !invariantsOnly {
				t.Fatalf("%s: %v: %v", d.Pos, words, err)
			}
			out = append(append(out, lines...), p.executeReady()...)
			p.checkExecutedSet(t)
		}
		if invariantsOnly {
			return d.Expected
		}
		return strings.Join(out, "\n")
	})
	p.checkOrder(t)
}

func commandsOf(d *datadriven.TestData) [][]string {
	first := []string{d.Cmd}
	for _, arg := range d.CmdArgs {
		text := arg.Key
		if len(arg.Vals) > 0 {
			text += "=" + strings.Join(arg.Vals, ",")
		}
		first = append(first, text)
	}
	all := [][]string{first}
	for line := range strings.SplitSeq(d.Input, "\n") {
		command, _, _ := strings.Cut(line, "#")
		if words := strings.Fields(command); len(words) > 0 {
			all = append(all, words)
		}
	}
	return all
}

// scriptRunner contains a graph and the commands that were added to it.
type scriptRunner struct {
	graph    *Graph
	known    map[epaxos.InstanceID]*epaxos.Command // initial commands; nil for a no-op without one
	decided  map[epaxos.InstanceID]decision
	arrivals []epaxos.InstanceID // instances in order of arrival
	executed []epaxos.InstanceID
	paused   bool
}

func newScriptRunner() *scriptRunner {
	return &scriptRunner{
		graph: New(threeVoters()), known: map[epaxos.InstanceID]*epaxos.Command{},
		decided: map[epaxos.InstanceID]decision{},
	}
}

var scriptCommands = map[string]func(*scriptRunner, []string) ([]string, error){
	"learn": (*scriptRunner).learn, "commit": (*scriptRunner).commit, "noop": (*scriptRunner).commitNoop,
	"ring": (*scriptRunner).commitRing, "chain": (*scriptRunner).commitChain, "restart": (*scriptRunner).restart,
	"hold": (*scriptRunner).pauseExecution, "next": (*scriptRunner).executeNext,
	"blocked": (*scriptRunner).listBlockers, "marks": (*scriptRunner).listExecutedMarks, "status": (*scriptRunner).status,
}

func (p *scriptRunner) recordArrival(id epaxos.InstanceID, command *epaxos.Command) {
	if _, known := p.known[id]; !known {
		p.arrivals = append(p.arrivals, id)
	}
	if p.known[id] == nil {
		p.known[id] = command
	}
}

func (p *scriptRunner) learn(args []string) ([]string, error) {
	id, command, err := parseInstanceAndCommand(args)
	if err == nil {
		p.recordArrival(id, command)
		p.graph.Learn(id, command)
	}
	return nil, err
}

func (p *scriptRunner) commit(args []string) ([]string, error) {
	id, command, err := parseInstanceAndCommand(args)
	if err != nil {
		return nil, err
	}
	text, ok := strings.CutPrefix(strings.Join(args[2:], " "), "deps=[")
	if !ok {
		return nil, errors.New("want deps=[..]")
	}
	deps := make(epaxos.Dependencies, 3)
	for name := range strings.FieldsSeq(strings.TrimSuffix(text, "]")) {
		dependency, err := parseInstance(name)
		if err != nil {
			return nil, err
		}
		deps[dependency.Replica-1] = dependency.Slot
	}
	p.decide(decision{id: id, initialCommand: command, deps: deps})
	return nil, nil
}

func (p *scriptRunner) decide(d decision) {
	p.recordArrival(d.id, d.initialCommand)
	if _, before := p.decided[d.id]; !before {
		p.decided[d.id] = d
	}
	if d.noop {
		p.graph.Commit(d.id, nil, d.deps)
		return
	}
	p.graph.Commit(d.id, d.initialCommand, d.deps)
}

func (p *scriptRunner) commitNoop(args []string) ([]string, error) {
	id, err := parseInstance(args[0])
	if err == nil {
		p.decide(decision{id: id, noop: true, deps: make(epaxos.Dependencies, 3)})
	}
	return nil, err
}

func (p *scriptRunner) commitRing(args []string) ([]string, error) {
	n, command, err := parseCountAndCommand(args)
	for slot := 1; slot <= n; slot++ {
		for replica := 1; replica <= 3; replica++ {
			all := epaxos.Dependencies{epaxos.Slot(n), epaxos.Slot(n), epaxos.Slot(n)}
			p.decide(decision{id: id(replica, slot), initialCommand: command, deps: all})
		}
	}
	return nil, err
}

func (p *scriptRunner) commitChain(args []string) ([]string, error) {
	n, command, err := parseCountAndCommand(args)
	for slot := n; slot >= 1; slot-- {
		p.decide(decision{id: id(1, slot), initialCommand: command, deps: epaxos.Dependencies{epaxos.Slot(slot - 1), 0, 0}})
	}
	return nil, err
}

// restart restores the graph in the same way as a replica: first the marks, and then commands and decisions in the
// order of the log.
func (p *scriptRunner) restart([]string) ([]string, error) {
	before := p.graph.Executed()
	p.graph = New(threeVoters())
	p.graph.RestorePrefix(before)
	for _, id := range p.executed {
		p.graph.RestoreExecuted(id)
	}
	for _, id := range p.arrivals {
		if command := p.known[id]; command != nil {
			p.graph.Learn(id, command)
		}
		if d, known := p.decided[id]; known {
			p.decide(d)
		}
	}
	return nil, nil
}

func (p *scriptRunner) pauseExecution([]string) ([]string, error) {
	p.paused = true
	return nil, nil
}

func (p *scriptRunner) executeNext([]string) ([]string, error) {
	if component := p.graph.PopComponent(); component != nil {
		return []string{p.recordComponent(component)}, nil
	}
	return []string{"nothing"}, nil
}

// executeReady executes all commands that are ready.
func (p *scriptRunner) executeReady() (lines []string) {
	if p.paused {
		return nil
	}
	for component := p.graph.PopComponent(); component != nil; component = p.graph.PopComponent() {
		lines = append(lines, p.recordComponent(component))
	}
	if len(lines) > 12 {
		lines = append(append(lines[:3:3], fmt.Sprintf("... %d more", len(lines)-6)), lines[len(lines)-3:]...)
	}
	return lines
}

func (p *scriptRunner) recordComponent(component []Vertex) string {
	var names []string
	for _, v := range component {
		p.executed = append(p.executed, v.ID)
		names = append(names, v.ID.String())
	}
	switch n := len(names); {
	case n == 1:
		return "executes " + names[0]
	case n <= 12:
		return "executes [" + strings.Join(names, " ") + "]"
	default:
		return fmt.Sprintf("executes [%s ... %s], %d in one component",
			strings.Join(names[:6], " "), strings.Join(names[n-3:], " "), n)
	}
}

func (p *scriptRunner) listBlockers([]string) ([]string, error) {
	return []string{fmt.Sprintf("blocked by %v", p.graph.Blockers())}, nil
}

func (p *scriptRunner) listExecutedMarks([]string) ([]string, error) {
	return []string{fmt.Sprintf("marked %v", p.graph.TakeExecuted())}, nil
}

func (p *scriptRunner) status([]string) ([]string, error) {
	prefix := threeVoters().FormatDeps(p.graph.Executed())
	return []string{fmt.Sprintf("executed up to %s, %d pending", prefix, p.graph.Pending())}, nil
}

// depends reports whether a committed command has to wait for another instance.
func (p *scriptRunner) depends(d decision, dependency epaxos.InstanceID) bool {
	command := p.known[dependency]
	return dependency != d.id && !d.noop && d.deps.Covers(int(dependency.Replica)-1, dependency.Slot) && command != nil &&
		!p.decided[dependency].noop && d.initialCommand.Footprint.Interferes(command.Footprint)
}

// checkExecutedSet checks that exactly the expected set has been executed. It is slow, so it skips large graphs.
func (p *scriptRunner) checkExecutedSet(t *testing.T) {
	if p.paused || len(p.arrivals) > 100 {
		return
	}
	in := map[epaxos.InstanceID]bool{}
	for id := range p.decided {
		in[id] = true
	}
	for changed := true; changed; {
		changed = false
		for id, d := range p.decided {
			if in[id] && p.mustWait(d, in) {
				in[id], changed = false, true
			}
		}
	}
	for _, id := range p.arrivals {
		d, known := p.decided[id]
		switch done := slices.Contains(p.executed, id); {
		case !known || d.noop:
		case done && !in[id]:
			t.Fatalf("violation of order: %v is executed before something that it depends on", id)
		case !done && in[id]:
			t.Fatalf("violation of progress: %v waits for nothing and is not executed", id)
		}
	}
	for i, id := range p.executed {
		if slices.Contains(p.executed[:i], id) {
			t.Fatalf("violation of once: %v is executed twice", id)
		}
	}
}

func (p *scriptRunner) mustWait(d decision, in map[epaxos.InstanceID]bool) bool {
	for column, top := range d.deps {
		for slot := epaxos.Slot(1); slot <= top; slot++ {
			other := threeVoters().ID(column, slot)
			if _, known := p.known[other]; !known && !d.noop || p.depends(d, other) && !in[other] {
				return true
			}
		}
	}
	return false
}

// checkOrder checks the order of commands. If only one of two commands depends on the other, directly or indirectly,
// it has to be executed later. If both do, they are ordered by ID.
func (p *scriptRunner) checkOrder(t *testing.T) {
	if p == nil || len(p.arrivals) > 100 {
		return
	}
	for i, a := range p.executed {
		for _, b := range p.executed[i+1:] {
			forth, back := p.reaches(a, b, nil), p.reaches(b, a, nil)
			if forth && !back || forth && back && a.Compare(b) > 0 {
				t.Fatalf("violation of order: %v is executed before %v", a, b)
			}
		}
	}
}

func (p *scriptRunner) reaches(a, b epaxos.InstanceID, seen []epaxos.InstanceID) bool {
	for _, next := range p.executed {
		if p.depends(p.decided[a], next) && !slices.Contains(seen, next) {
			seen = append(seen, next)
			if next == b || p.reaches(next, b, seen) {
				return true
			}
		}
	}
	return false
}

func parseInstanceAndCommand(args []string) (epaxos.InstanceID, *epaxos.Command, error) {
	if len(args) < 2 {
		return epaxos.InstanceID{}, nil, errors.New("want an instance and a footprint")
	}
	id, err := parseInstance(args[0])
	if err != nil {
		return id, nil, err
	}
	command, err := parseCommand(args[1])
	return id, command, err
}

func parseCountAndCommand(args []string) (int, *epaxos.Command, error) {
	if len(args) != 2 {
		return 0, nil, errors.New("want a number and a footprint")
	}
	n, err := strconv.Atoi(args[0])
	if err != nil {
		return 0, nil, err
	}
	command, err := parseCommand(args[1])
	return n, command, err
}

func parseInstance(text string) (epaxos.InstanceID, error) {
	var replica, slot int
	if n, err := fmt.Sscanf(text, "%d.%d", &replica, &slot); n != 2 || err != nil || replica < 1 || replica > 3 {
		return epaxos.InstanceID{}, fmt.Errorf("no instance %q", text)
	}
	return id(replica, slot), nil
}

func parseCommand(text string) (*epaxos.Command, error) {
	modes := map[string]epaxos.Mode{"r": epaxos.Read, "w": epaxos.Write, "a": epaxos.Add}
	command := &epaxos.Command{}
	for part := range strings.SplitSeq(text, ",") {
		name, key, _ := strings.Cut(part, ":")
		switch mode, known := modes[name]; {
		case part == "everything":
			command.Footprint = append(command.Footprint, epaxos.Access{Mode: epaxos.Everything})
		case known:
			command.Footprint = append(command.Footprint, epaxos.Access{Mode: mode, Key: key})
		default:
			return nil, fmt.Errorf("no access %q", part)
		}
	}
	return command, nil
}
