package lint

import (
	"cmp"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// Module is the import path of this module.
const Module = "github.com/epaxos/epaxos"

// Finding is a violation of a rule.
type Finding struct {
	File   string // path relative to the module, with slashes
	Line   int
	Rule   string
	Advice string // the problem, and what to do instead
}

// String formats the finding on one line, in a form that editors can parse.
func (f Finding) String() string {
	return fmt.Sprintf("%s:%d: %s: %s", f.File, f.Line, f.Rule, f.Advice)
}

// Source is a text file of the module.
type Source struct {
	Name string // path relative to the module, with slashes
	Text string
}

// ReadSources returns all text files of the module at root. It skips nested modules, testdata, and hidden directories
// except .ci.
func ReadSources(root string) ([]Source, error) {
	var sources []Source
	err := filepath.WalkDir(root, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			return checkDir(root, name, entry.Name())
		}
		if !isText(entry.Name()) {
			return nil
		}
		text, err := os.ReadFile(name)
		if err != nil {
			return err
		}
		relative, err := filepath.Rel(root, name)
		sources = append(sources, Source{Name: filepath.ToSlash(relative), Text: string(text)})
		return err
	})
	return sources, err
}

func checkDir(root, name, base string) error {
	if name == root {
		return nil
	}
	if base == "testdata" || strings.HasPrefix(base, ".") && base != ".ci" {
		return fs.SkipDir
	}
	if _, err := os.Stat(filepath.Join(name, "go.mod")); err == nil {
		return fs.SkipDir
	}
	return nil
}

func isText(base string) bool {
	return slices.Contains([]string{".go", ".md", ".yml", ".yaml", ".sh"}, path.Ext(base)) ||
		base == "Makefile" || base == "run"
}

// Check applies all rules to the sources and returns the findings, ordered by file and line. It uses resolve to find
// the types of imported packages; see NewResolver.
func Check(sources []Source, resolve Resolver) []Finding {
	c := &checker{fset: token.NewFileSet(), ruleIDs: definedRules(sources), packages: map[string][]goFile{}}
	for _, source := range sources {
		c.checkText(source)
		if path.Ext(source.Name) == ".go" {
			c.checkGoFile(source)
		}
	}
	c.checkWithTypes(resolve)
	slices.SortStableFunc(c.findings, func(a, b Finding) int {
		return cmp.Or(cmp.Compare(a.File, b.File), cmp.Compare(a.Line, b.Line))
	})
	return c.findings
}

type checker struct {
	fset     *token.FileSet
	ruleIDs  map[string]bool     // IDs of the rules that the pages in protocolDir define
	packages map[string][]goFile // by directory, without tests
	findings []Finding
}

type goFile struct {
	Source
	syntax *ast.File
	dir    string
	isTest bool
}

func (c *checker) checkGoFile(source Source) {
	syntax, err := parser.ParseFile(c.fset, source.Name, source.Text, parser.ParseComments|parser.SkipObjectResolution)
	if err != nil {
		c.addFinding(source.Name, 1, "syntax", "%v", err)
		return
	}
	f := goFile{
		Source: source, syntax: syntax,
		dir: path.Dir(source.Name), isTest: strings.HasSuffix(source.Name, "_test.go"),
	}
	c.checkCitations(f)
	c.checkHeaders(f)
	if f.isTest {
		return
	}
	c.checkAssignments(f)
	if strings.HasPrefix(f.dir, "verification/") {
		return
	}
	c.packages[f.dir] = append(c.packages[f.dir], f)
	if slices.Contains(purePackages, f.dir) {
		c.checkPurity(f)
	}
}

func (c *checker) addFinding(file string, line int, rule, format string, args ...any) {
	c.findings = append(c.findings, Finding{File: file, Line: line, Rule: rule, Advice: fmt.Sprintf(format, args...)})
}

func (c *checker) addFindingAt(f goFile, node ast.Node, rule, format string, args ...any) {
	c.addFinding(f.Name, c.line(node.Pos()), rule, format, args...)
}

func (c *checker) line(pos token.Pos) int { return c.fset.Position(pos).Line }
