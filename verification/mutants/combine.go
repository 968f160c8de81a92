package main

import (
	"bytes"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// A build takes a hundred times as long as most detectors. So all bugs that only change the bodies of functions share
// one build, and a variable of the environment selects one of them:
//
//	func (r *Replica) vote(m Message) bool {
//		if plantedBug == "P2-example" {
//			return func(m Message) bool { /* the changed body */ }(m)
//		}
//		/* the real body */
//	}

const selectorVariable = "PLANTED_BUG"

// combination is the code with several bugs, of which at most one is active.
type combination struct {
	files    map[string]*sourceFile // by path
	contains map[string]bool        // by the name of a mutant
}

// sourceFile is a parsed Go file, and what we insert at the beginning of each of its functions.
type sourceFile struct {
	text      []byte
	syntax    *ast.File
	functions []*ast.FuncDecl
	branches  []string
}

// combine returns the combination of those mutants that can share a build.
func combine(root string, all []mutant) (*combination, error) {
	c := &combination{files: map[string]*sourceFile{}, contains: map[string]bool{}}
	for _, m := range all {
		changed, err := m.apply(root)
		if err == nil {
			err = c.add(m.name, changed)
		}
		if err != nil {
			return nil, err
		}
	}
	return c, nil
}

// add adds a mutant, unless it needs a build of its own.
func (c *combination) add(name string, changed map[string][]byte) error {
	branches := map[*string]string{}
	for path, text := range changed {
		original, err := c.original(path)
		if err != nil {
			return err
		}
		mutated, err := parseSource(path, text)
		if err != nil {
			return err
		}
		none := func(int, *ast.FuncDecl) string { return "" }
		if !bytes.Equal(original.withBodies(none), mutated.withBodies(none)) {
			return nil
		}
		for i, f := range mutated.functions {
			body := mutated.textOf(f.Body)
			switch {
			case body == original.textOf(original.functions[i].Body):
			case strings.Contains(body, "recover()"): // it only works in the function that was deferred
				return nil
			default:
				branches[&original.branches[i]] = mutated.branch(name, f)
			}
		}
	}
	for all, branch := range branches {
		*all += branch
	}
	c.contains[name] = true
	return nil
}

func (c *combination) original(path string) (*sourceFile, error) {
	if c.files[path] != nil {
		return c.files[path], nil
	}
	text, err := os.ReadFile(path)
	if err == nil {
		c.files[path], err = parseSource(path, text)
	}
	return c.files[path], err
}

// changedFiles returns the files with their branches, and one in each package that declares plantedBug.
func (c *combination) changedFiles() map[string][]byte {
	changed := map[string][]byte{}
	for path, s := range c.files {
		changed[path] = s.withBodies(func(i int, f *ast.FuncDecl) string {
			return "{\n" + s.branches[i] + s.textOf(f.Body)[1:]
		})
		changed[filepath.Join(filepath.Dir(path), "planted_bug.go")] = fmt.Appendf(nil,
			"package %s\n\nimport \"os\"\n\nvar plantedBug = os.Getenv(%q)\n", s.syntax.Name.Name, selectorVariable)
	}
	return changed
}

func parseSource(path string, text []byte) (*sourceFile, error) {
	syntax, err := parser.ParseFile(token.NewFileSet(), path, text, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	s := &sourceFile{text: text, syntax: syntax}
	for _, declaration := range syntax.Decls {
		if f, ok := declaration.(*ast.FuncDecl); ok && f.Body != nil {
			s.functions, s.branches = append(s.functions, f), append(s.branches, "")
		}
	}
	return s, nil
}

func (s *sourceFile) offset(at token.Pos) int { return int(at - s.syntax.FileStart) }

func (s *sourceFile) textOf(n ast.Node) string {
	return string(s.text[s.offset(n.Pos()):s.offset(n.End())])
}

// withBodies returns the text of the file with another body for each function.
func (s *sourceFile) withBodies(body func(i int, f *ast.FuncDecl) string) (text []byte) {
	copied := 0
	for i, f := range s.functions {
		text = append(append(text, s.text[copied:s.offset(f.Body.Pos())]...), body(i, f)...)
		copied = s.offset(f.Body.End())
	}
	return slices.Concat(text, s.text[copied:])
}

// branch returns a statement that runs the body of a function and returns, if this mutant is selected.
func (s *sourceFile) branch(mutant string, f *ast.FuncDecl) string {
	var parameters, arguments []string
	for _, field := range f.Type.Params.List {
		for _, name := range field.Names {
			if name.Name == "_" {
				continue
			}
			parameters = append(parameters, name.Name+" "+strings.Replace(s.textOf(field.Type), "...", "[]", 1))
			arguments = append(arguments, name.Name)
		}
	}
	form, results := "%s\nreturn", ""
	if f.Type.Results != nil {
		form, results = "return %s", s.textOf(f.Type.Results)
	}
	call := fmt.Sprintf("func(%s) %s %s(%s)", strings.Join(parameters, ", "), results, s.textOf(f.Body),
		strings.Join(arguments, ", "))
	return fmt.Sprintf("if plantedBug == %q {\n"+form+"\n}\n", mutant, call)
}
