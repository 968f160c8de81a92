package main

import (
	"bytes"
	"go/ast"
	"go/build"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/lint"
	"github.com/epaxos/epaxos/verification/longtest"
)

func catalogue(t *testing.T) (root string, mutants []mutant) {
	t.Helper()
	root, err := moduleRoot()
	require.NoError(t, err)
	mutants, err = readCatalogue("catalogue")
	require.NoError(t, err)
	return root, mutants
}

// TestCatalogue checks that every bug can be planted in the current code, and that its detectors exist.
// With LONG=1, it also type-checks the changed packages.
func TestCatalogue(t *testing.T) {
	root, mutants := catalogue(t)
	if len(mutants) < 55 {
		t.Fatalf("%d mutants", len(mutants))
	}
	var rules []byte
	for _, page := range []string{"consensus.md", "replica.md", "services.md"} {
		text, err := os.ReadFile(filepath.Join(root, "docs", "internals", "protocol", page))
		require.NoError(t, err)
		rules = append(rules, text...)
	}
	tests := testNames(t, root)
	var checker *typeChecker
	if longtest.Pick(false, true) {
		checker = newTypeChecker(t, root)
	}
	names := map[string]bool{}
	for _, m := range mutants {
		require.False(t, names[m.name], "two bugs have the name %s", m.name)
		names[m.name] = true
		t.Run(m.name, func(t *testing.T) {
			prefix := m.rule[:1]
			if m.rule == "none" {
				prefix = filepath.Base(filepath.Dir(m.edits[0].file)) + "-"
			}
			if m.rule != "none" && !bytes.Contains(rules, []byte("\n**"+m.rule+". ")) || !strings.HasPrefix(m.name, prefix) {
				t.Errorf("rule %q is not in docs/internals/protocol, or the name does not begin with %s", m.rule, prefix)
			}
			changed, err := m.apply(root)
			require.NoError(t, err)
			for _, d := range m.detectors {
				if test, _, _ := strings.Cut(d.test, "/"); !tests[d.dir+" "+test] {
					t.Errorf("there is no %s in %s", test, d.dir)
				}
			}
			if checker == nil {
				return
			}
			dirs := map[string]bool{}
			for path := range changed {
				dirs[filepath.Dir(path)] = true
			}
			for dir := range dirs {
				checker.check(t, dir, changed)
			}
		})
	}
}

// testNames returns the set of all tests, as "directory name".
func testNames(t *testing.T, root string) map[string]bool {
	sources, err := lint.ReadSources(root)
	require.NoError(t, err)
	names, declaration := map[string]bool{}, regexp.MustCompile(`func (Test\w+)\(`)
	for _, source := range sources {
		for _, match := range declaration.FindAllStringSubmatch(source.Text, -1) {
			names[path.Dir(source.Name)+" "+match[1]] = true
		}
	}
	return names
}

// typeChecker type-checks a package, using the compiled packages that it imports.
type typeChecker struct {
	files    *token.FileSet
	importer types.Importer
	parsed   map[string]*ast.File // cache of the unchanged files
}

func newTypeChecker(t *testing.T, root string) *typeChecker {
	t.Helper()
	command := exec.Command("go", "list", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}",
		"./server", "./clients/recipes", "./agent/httpapi")
	command.Dir = root
	list, err := command.Output()
	require.NoError(t, err)
	compiled := map[string]string{}
	for line := range strings.SplitSeq(string(list), "\n") {
		path, file, _ := strings.Cut(line, " ")
		compiled[path] = file
	}
	files := token.NewFileSet()
	open := func(path string) (io.ReadCloser, error) { return os.Open(compiled[path]) }
	return &typeChecker{files, importer.ForCompiler(files, "gc", open), map[string]*ast.File{}}
}

func (c *typeChecker) check(t *testing.T, dir string, changed map[string][]byte) {
	t.Helper()
	names, err := filepath.Glob(filepath.Join(dir, "*.go"))
	require.NoError(t, err)
	var parsed []*ast.File
	for _, name := range names {
		here, err := build.Default.MatchFile(dir, filepath.Base(name))
		require.NoError(t, err)
		if !here || strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, mutated := changed[name]
		file := c.parsed[name]
		switch {
		case mutated:
			file, err = parser.ParseFile(c.files, name, text, parser.SkipObjectResolution)
		case file == nil:
			file, err = parser.ParseFile(c.files, name, nil, parser.SkipObjectResolution)
			c.parsed[name] = file
		}
		require.NoError(t, err)
		parsed = append(parsed, file)
	}
	config := types.Config{Importer: c.importer}
	if _, err := config.Check(filepath.Base(dir), c.files, parsed, nil); err != nil {
		t.Error(err)
	}
}

// TestMutantThatDoesNotApply checks that there is an error if a bug does not match the current code.
func TestMutantThatDoesNotApply(t *testing.T) {
	root := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(root, "a.go"), []byte("package a\n\nvar x = 1\nvar y = 1\n"), 0o600))
	head := "rule: A1\nfault: f\nsource: s\ndetector: sim TestSeeds\n"
	for _, c := range []struct{ name, text, want string }{
		{"absent", head + "\n--- file a.go\n--- old\nvar z = 1\n--- new\n", "found in 0 places"},
		{"twice", head + "\n--- file a.go\n--- old\nvar \n--- new\n", "found in 0 places"},
		{"no file", head + "\n--- file b.go\n--- old\nvar z = 1\n--- new\n", "b.go"},
		{"no Go", head + "\n--- file a.go\n--- old\nvar x = 1\n--- new\nvar x = \n", "does not parse"},
		{"no detector", "rule: A1\nfault: f\nsource: s\n\n--- file a.go\n--- old\nvar x = 1\n--- new\n", "at least one detector"},
		{"detector", "detector: cats 5\n", "invalid detector"},
		{"field", "colour: sim TestSeeds\n", "unknown field"},
		{"marks", head + "\n--- file a.go\n--- new\nvar x = 1\n", "an edit needs"},
	} {
		m, err := parseMutant(c.text)
		if err == nil {
			_, err = m.apply(root)
		}
		if err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s: %v, want %q", c.name, err, c.want)
		}
	}
	m, err := parseMutant(head + "\n--- file a.go\n--- old\nvar x = 1\n--- new\nvar x = 2\n\n" +
		"--- file a.go\n--- old\nvar y = 1\n--- new\n")
	require.NoError(t, err)
	changed, err := m.apply(root)
	if got := string(changed[filepath.Join(root, "a.go")]); err != nil || got != "package a\n\nvar x = 2\n" {
		t.Errorf("%q, %v", got, err)
	}
}

// TestParseViolation checks that only violations of invariants count.
func TestParseViolation(t *testing.T) {
	for _, c := range []struct {
		output  string
		checker string
		seeds   int
	}{
		{"--- FAIL: TestSeeds\n    x.go:1: seed 17: violation of order: r1 and r2\n", "order", 17},
		{"x.go:1: violation of commit-votes: 1.1\nfound after 345 states, with\n", "commit-votes", 345},
		{"--- FAIL: TestScripts/story (0.0s)\n deliver: violation of agreement: r2 commits 1.1\n", "agreement", 0},
		{"panic: runtime error\n\ngoroutine 7\n", "", 0},
		{"script.txt:12: expected:\nr1 commits\nfound:\nr1 waits\n", "", 0},
		{"seed 5: violation of taste: it is ugly\n", "", 0},
		{"seed 5: violation of order\n", "", 0},
	} {
		k := parseViolation(c.output)
		if (k == nil) != (c.checker == "") || k != nil && (k.invariant != c.checker || k.seedCount != c.seeds) {
			t.Errorf("%q: %+v", c.output, k)
		}
	}
}

// TestSurvivorsFailTheCampaign checks that a bug that was not found causes an error, and that the table names the
// detector of one that was found.
func TestSurvivorsFailTheCampaign(t *testing.T) {
	var out bytes.Buffer
	c := campaign{out: &out}
	c.addResult(result{mutant: mutant{name: "A", rule: "A1"}, detector: detector{dir: "sim"}, violation: &violation{invariant: "once", seedCount: 7}})
	if err := c.summarize(); err != nil {
		t.Error(err)
	}
	c.addResult(result{mutant: mutant{name: "B"}})
	if err := c.summarize(); err == nil || !strings.HasSuffix(err.Error(), ": B") {
		t.Errorf("verdict %v", err)
	}
	c.printTable()
	row := regexp.MustCompile(`(?m)^\| A +\| A1 +\| +\| sim +\| once +\| 7 +\| 0\.00 +\|$`)
	if !row.MatchString(out.String()) {
		t.Errorf("no row for A in\n%s", &out)
	}
}

func TestPartsContainEachBugOnce(t *testing.T) {
	_, all := catalogue(t)
	var joined []mutant
	for part := range partCount {
		joined = append(joined, selectPart(all, 3*partCount+part)...)
	}
	require.Equal(t, all, joined)
}
