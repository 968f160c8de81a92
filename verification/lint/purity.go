package lint

import (
	"go/ast"
	"go/token"
	"go/types"
	"slices"
	"strconv"
	"strings"
)

// purePackages must be deterministic: the same inputs must lead to the same outputs on every replica, in production and
// in the simulator. They are not allowed to perform I/O. replica only uses interfaces for that, so the same rules
// apply.
var purePackages = []string{
	"epaxos", "deps", "execution", "execution/graph", "execution/kv", "execution/state",
	"internal/wire", "internal/share", "internal/admission", "internal/steps", "internal/replica",
	"experiments/paxos", "internal/replica/journal", "internal/replica/watch",
	"internal/replica/epochs", "internal/replica/peers", "internal/replica/sessions",
	"internal/replica/snapshots", "internal/replica/transfer", "internal/replica/ttl",
}

// impureImports lists packages that perform I/O or whose results depend on the environment. If a path ends in "/", it
// matches all packages below it.
var impureImports = []struct{ path, why string }{
	{"os", "I/O is not allowed here: use bytes as arguments and results"},
	{"os/", "I/O is not allowed here: use bytes as arguments and results"},
	{"net", "only transport and clients use sockets"},
	{"net/", "only transport and clients use sockets"},
	{"io/fs", "only storage uses files"},
	{"io/ioutil", "only storage uses files"},
	{"path/filepath", "only storage uses files"},
	{"syscall", "system calls are not allowed here"},
	{"log", "return events, and let the caller log them"},
	{"log/", "return events, and let the caller log them"},
	{"context", "nothing blocks here, so there is nothing to cancel"},
	{"sync/atomic", "only one goroutine uses this state"},
	{"crypto/rand", "use a seeded *rand.Rand, so that results are reproducible"},
	{"math/rand", "use a *rand.Rand of math/rand/v2, so that results are reproducible"},
	{"hash/maphash", "its seed differs in each process: use a deterministic hash"},
	{"runtime", "results must not depend on the process"},
	{"runtime/", "results must not depend on the process"},
	{"testing", "it is only for test files"},
	{"unsafe", "use safe Go"},
	{"C", "use Go"},
}

// partlyPurePackages lists packages of which the pure packages may only use the given names.
var partlyPurePackages = []struct {
	path   string
	names  []string
	inWire []string // internal/wire may use these, too
	reason string
}{
	{
		path:   "time",
		names:  []string{"Duration", "Nanosecond", "Microsecond", "Millisecond", "Second", "Minute", "Hour"},
		inWire: []string{"Time", "Date", "December", "UTC", "Parse", "UnixMilli"}, // the key of a job contains a date
		reason: "time must be an argument: count ticks, or use a Duration",
	},
	{
		path:   "math/rand/v2",
		names:  []string{"Rand", "Source", "PCG", "ChaCha8", "Zipf", "New", "NewPCG", "NewChaCha8", "NewZipf"},
		reason: "the global generator is not reproducible: use a *rand.Rand",
	},
	{
		path:   "sync",
		inWire: []string{"Pool"},
		reason: "only one goroutine uses this state: locks are not needed here",
	},
}

// stdioFuncs are functions of fmt that use the standard input or output.
var stdioFuncs = []string{"Print", "Printf", "Println", "Scan", "Scanf", "Scanln"}

func (c *checker) checkPurity(f goFile) {
	aliases := map[string]string{}
	for _, spec := range f.syntax.Imports {
		imported, _ := strconv.Unquote(spec.Path.Value)
		aliases[localName(spec, imported)] = imported
		for _, ban := range impureImports {
			if imported == ban.path || strings.HasSuffix(ban.path, "/") && strings.HasPrefix(imported, ban.path) {
				c.addFindingAt(f, spec, "purity", "%s imports %s: %s", f.dir, imported, ban.why)
			}
		}
		if spec.Name != nil && spec.Name.Name == "." {
			c.addFindingAt(f, spec, "purity", "a dot import hides which names of %s are used: import it with a name", imported)
		}
	}
	ast.Inspect(f.syntax, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.SelectorExpr:
			c.checkSelector(f, n, aliases)
		case *ast.GoStmt:
			c.addFindingAt(f, n, "purity", "goroutines are not allowed here: return what to do, and let the caller do it")
		case *ast.SelectStmt:
			c.addFindingAt(f, n, "purity", "select is not allowed here: inputs are arguments")
		case *ast.SendStmt:
			c.addFindingAt(f, n, "purity", "channels are not allowed here: outputs are results")
		case *ast.ChanType:
			c.addFindingAt(f, n, "purity", "channels are not allowed here: inputs are arguments, outputs are results")
		case *ast.UnaryExpr:
			if n.Op == token.ARROW {
				c.addFindingAt(f, n, "purity", "channels are not allowed here: inputs are arguments")
			}
		}
		return true
	})
}

func localName(spec *ast.ImportSpec, imported string) string {
	if spec.Name != nil {
		return spec.Name.Name
	}
	parts := strings.Split(imported, "/")
	last := parts[len(parts)-1]
	if len(parts) > 1 && len(last) == 2 && last[0] == 'v' { // the package of math/rand/v2 is rand
		last = parts[len(parts)-2]
	}
	return last
}

func (c *checker) checkSelector(f goFile, n *ast.SelectorExpr, aliases map[string]string) {
	ident, ok := n.X.(*ast.Ident)
	if !ok {
		return
	}
	imported := aliases[ident.Name]
	if imported == "fmt" && slices.Contains(stdioFuncs, n.Sel.Name) {
		c.addFindingAt(f, n, "purity", "fmt.%s uses the standard output: return the text", n.Sel.Name)
	}
	for _, p := range partlyPurePackages {
		if imported != p.path {
			continue
		}
		isAllowedInWire := f.dir == "internal/wire" && slices.Contains(p.inWire, n.Sel.Name)
		if !slices.Contains(p.names, n.Sel.Name) && !isAllowedInWire {
			c.addFindingAt(f, n, "purity", "%s.%s: %s", ident.Name, n.Sel.Name, p.reason)
		}
	}
}

// orderedDirective marks a range over a map if the result does not depend on the order. The reason must follow it.
const orderedDirective = "//lint:ordered "

// checkWithTypes applies the rules that need type information.
func (c *checker) checkWithTypes(resolve Resolver) {
	for dir, sources := range c.packages {
		var files []*ast.File
		for _, f := range sources {
			files = append(files, f.syntax)
		}
		info := &types.Info{Types: map[ast.Expr]types.TypeAndValue{}}
		// The compiler reports type errors, so we just check as much as possible.
		conf := types.Config{Importer: resolve, Error: func(error) {}}
		_, _ = conf.Check(Module+"/"+dir, c.fset, files, info)
		for _, f := range sources {
			if slices.Contains(purePackages, dir) {
				c.checkRangeLoops(f, info)
			}
			c.checkReusedSlices(f, info)
		}
	}
}

// checkRangeLoops reports ranges over maps.
func (c *checker) checkRangeLoops(f goFile, info *types.Info) {
	ast.Inspect(f.syntax, func(node ast.Node) bool {
		n, ok := node.(*ast.RangeStmt)
		if !ok {
			return true
		}
		typ := info.Types[n.X].Type
		if typ == nil || typ == types.Typ[types.Invalid] {
			c.addFindingAt(f, n, "map order", "the type of the range expression is unknown: check that the package compiles")
			return true
		}
		if !isMapType(typ) || c.hasDirective(f, n, orderedDirective) {
			return true
		}
		c.addFindingAt(f, n, "map order", "the order of a map is random: use a sorted slice, or put %q "+
			"and the reason why the order does not matter on the previous line", strings.TrimSpace(orderedDirective))
		return true
	})
	// Package maps is banned, because its iterators have a random order too.
	for _, spec := range f.syntax.Imports {
		if spec.Path.Value == `"maps"` {
			c.addFindingAt(f, spec, "map order", "iterators of package maps have a random order: use a sorted slice")
		}
	}
}

func isMapType(typ types.Type) bool {
	if parameter, ok := typ.(*types.TypeParam); ok {
		typ = parameter.Constraint()
	}
	if union, ok := typ.Underlying().(*types.Interface); ok {
		for etyp := range union.EmbeddedTypes() {
			if strings.Contains(etyp.String(), "map[") {
				return true
			}
		}
	}
	_, isMap := typ.Underlying().(*types.Map)
	return isMap
}

// hasDirective reports whether the line before a node contains a directive and a reason.
func (c *checker) hasDirective(f goFile, n ast.Node, directive string) bool {
	for _, group := range f.syntax.Comments {
		for _, comment := range group.List {
			reason, marked := strings.CutPrefix(comment.Text, directive)
			if marked && strings.TrimSpace(reason) != "" && c.line(comment.Pos()) == c.line(n.Pos())-1 {
				return true
			}
		}
	}
	return false
}
