package lint

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
)

// root returns the directory of the module.
func root(t *testing.T) string {
	t.Helper()
	dir, err := filepath.Abs(filepath.Join("..", ".."))
	require.NoError(t, err)
	_, err = os.Stat(filepath.Join(dir, "go.mod"))
	require.NoError(t, err)
	return dir
}

func resolver(t *testing.T) Resolver {
	t.Helper()
	resolve, err := NewResolver(root(t), "./...")
	require.NoError(t, err)
	return resolve
}

// TestModule checks that the sources of this module violate no rule.
func TestModule(t *testing.T) {
	longtest.Slow(t)
	sources, err := ReadSources(root(t))
	require.NoError(t, err)
	for _, finding := range Check(sources, resolver(t)) {
		t.Error(finding)
	}
	t.Logf("%d files", len(sources))
}

// TestPlantedFaults plants one violation at a time and expects exactly one finding, with the right location, rule and
// advice.
func TestPlantedFaults(t *testing.T) {
	resolve := resolver(t)
	for _, test := range lintCases {
		t.Run(test.name, func(t *testing.T) {
			findings := Check(test.sources, resolve)
			if test.want == "" {
				if len(findings) > 0 {
					t.Errorf("found %v in clean code", findings)
				}
				return
			}
			if len(findings) != 1 {
				t.Fatalf("got %d findings, want 1: %v", len(findings), findings)
			}
			got := findings[0].String()
			if !strings.HasPrefix(got, test.want) || !strings.Contains(got, test.advice) {
				t.Errorf("got %q, want %q and %q in it", got, test.want, test.advice)
			}
		})
	}
}

type lintCase struct {
	name, want, advice string
	sources            []Source
}

// goSource returns a Go file with one import on line 3 and declarations from line 5 on.
func goSource(name, imported, declarations string) []Source {
	if imported != "" {
		imported = "import " + imported
	}
	return []Source{{Name: name, Text: "package p\n\n" + imported + "\n\n" + declarations + "\n"}}
}

func withFile(sources []Source, name, text string) []Source {
	return append(sources, Source{Name: name, Text: text})
}

var lintCases = []lintCase{
	{"os", "epaxos/x.go:3: purity", "use bytes", goSource("epaxos/x.go", `_ "os"`, "")},
	{"os/exec", "deps/x.go:3: purity", "use bytes", goSource("deps/x.go", `_ "os/exec"`, "")},
	{"net", "execution/x.go:3: purity", "transport", goSource("execution/x.go", `_ "net"`, "")},
	{"reused field", "deps/x.go:6: reuse", "clear", goSource("deps/x.go", "",
		"type T struct{ all []struct{ value []byte } }\nfunc (t *T) f() { t.all = t.all[:0] }")},
	{"reused field in the shell", "server/x.go:6: reuse", "clear", goSource("server/x.go", "",
		"type T struct{ all []*T }\nfunc (t *T) f() { t.all = t.all[:0] }")},
	{"cleared field", "", "", goSource("deps/x.go", "",
		"type T struct{ all []*T }\nfunc (t *T) f() { clear(t.all); t.all = t.all[:0] }")},
	{"reused numbers", "", "", goSource("deps/x.go", "", "type T struct{ all []int }\nfunc (t *T) f() { t.all = t.all[:0] }")},
	{"io is pure", "", "", goSource("internal/wire/x.go", `_ "io"`, "")},
	{"atomic", "epaxos/x.go:3: purity", "one goroutine", goSource("epaxos/x.go", `_ "sync/atomic"`, "")},
	{"old rand", "epaxos/x.go:3: purity", "math/rand/v2", goSource("epaxos/x.go", `_ "math/rand"`, "")},
	{"dot import", "epaxos/x.go:3: purity", "import it with a name", goSource("epaxos/x.go", `. "strings"`, "")},
	{"clock", "epaxos/x.go:5: purity", "time must be an argument", goSource("epaxos/x.go", `"time"`, "var _ = time.Now()")},
	{"renamed clock", "epaxos/x.go:5: purity", "time must be an argument", goSource("epaxos/x.go", `t "time"`, "var _ = t.After")},
	{"duration", "", "", goSource("epaxos/x.go", `"time"`, "var _ time.Duration = time.Second")},
	{"date in wire", "", "", goSource("internal/wire/x.go", `"time"`, "var _ time.Time")},
	{"clock in wire", "internal/wire/x.go:5: purity", "time must be an argument", goSource("internal/wire/x.go", `"time"`, "var _ = time.Now()")},
	{"clock outside the pure packages", "", "", goSource("server/x.go", `"time"`, "var _ = time.Now()")},
	{"clock in a test", "", "", goSource("epaxos/x_test.go", `"time"`, "var _ = time.Now()")},
	{"global rand", "epaxos/x.go:5: purity", "*rand.Rand", goSource("epaxos/x.go", `"math/rand/v2"`, "var _ = rand.IntN(3)")},
	{"seeded rand", "", "", goSource("epaxos/x.go", `"math/rand/v2"`, "func f(r *rand.Rand) int { return r.IntN(3) }")},
	{"mutex", "execution/x.go:5: purity", "locks", goSource("execution/x.go", `"sync"`, "var _ sync.Mutex")},
	{"pool in wire", "", "", goSource("internal/wire/x.go", `"sync"`, "var _ sync.Pool")},
	{"pool in the core", "epaxos/x.go:5: purity", "locks", goSource("epaxos/x.go", `"sync"`, "var _ sync.Pool")},
	{"goroutine", "epaxos/x.go:5: purity", "goroutines", goSource("epaxos/x.go", "", "func f() { go f() }")},
	{"channel", "epaxos/x.go:5: purity", "channels", goSource("epaxos/x.go", "", "type c chan int")},
	{"send", "epaxos/x.go:5: purity", "results", goSource("epaxos/x.go", "", "func f[T any](c T) { c <- 0 }")},
	{"receive", "epaxos/x.go:5: purity", "arguments", goSource("epaxos/x.go", "", "func f[T any](c T) { <-c }")},
	{"select", "epaxos/x.go:5: purity", "select", goSource("epaxos/x.go", "", "func f() { select {} }")},
	{"print", "epaxos/x.go:5: purity", "return the text", goSource("epaxos/x.go", `"fmt"`, "func f() { fmt.Println() }")},

	{"range over map", "epaxos/x.go:6: map order", "sorted slice", goSource("epaxos/x.go", "", "func f(m map[int]int) {\nfor range m {\n}\n}")},
	{"range over named map", "deps/x.go:7: map order", "sorted slice", goSource("deps/x.go", "", "type m map[int]int\nfunc f(v m) {\nfor range v {\n}\n}")},
	{"range over imported map", "internal/wire/x.go:6: map order", "sorted slice",
		goSource("internal/wire/x.go", `"unicode"`, "func f() {\nfor range unicode.Categories {\n}\n}")},
	{"range over generic map", "epaxos/x.go:6: map order", "sorted slice", goSource("epaxos/x.go", "", "func f[M ~map[int]int](m M) {\nfor range m {\n}\n}")},
	{"range over slice", "", "", goSource("epaxos/x.go", "", "func f(m []int) {\nfor range m {\n}\n}")},
	{"excused range", "", "", goSource("epaxos/x.go", "", "func f(m map[int]int) {\n//lint:ordered the sum has no order\nfor range m {\n}\n}")},
	{"excuse without reason", "epaxos/x.go:7: map order", "reason", goSource("epaxos/x.go", "", "func f(m map[int]int) {\n//lint:ordered \nfor range m {\n}\n}")},
	{"maps.Keys", "epaxos/x.go:3: map order", "sorted slice", goSource("epaxos/x.go", `_ "maps"`, "")},
	{"map order in the shell", "", "", goSource("server/x.go", "", "func f(m map[int]int) {\nfor range m {\n}\n}")},

	{"effect in an if", "server/x.go:5: header", "own", goSource("server/x.go", "", "func f(n int) { if n++; n > 1 {} }")},
	{"effect in a switch", "server/x.go:5: header", "own", goSource("server/x.go", "", "func f(n int) { switch n = 2; n {} }")},
	{"error in an if", "", "", goSource("server/x.go", "", "func f() (err error) { if err = f(); err != nil {}; return }")},
	{"declaration in an if", "", "", goSource("server/x.go", "", "func f() { if n := 1; n > 1 {} }")},

	{"three values", "server/x.go:5: assignment", "own line", goSource("server/x.go", "", "func f(a, b, c int) { a, b, c = 1, 2, 3 }")},
	{"three constants", "server/x.go:5: assignment", "own line", goSource("server/x.go", "", "const a, b, c = 1, 2, 3")},
	{"a swap", "", "", goSource("server/x.go", "", "func f(a, b int) { a, b = b, a }")},
	{"three results", "", "", goSource("server/x.go", "", "func f() (a, b, c int) { a, b, c = f(); return }")},

	{"merge conflict", "docs/x.md:1: conflict", "resolve", withFile(nil, "docs/x.md", strings.Repeat("<", 7)+" HEAD")},
	{"leftover", "server/x.go:5: leftover", "README", goSource("server/x.go", "", "// TO"+"DO later")},
	{"leftover in a document", "docs/x.md:1: leftover", "README", []Source{{"docs/x.md", "FIX" + "ME"}}},
	{"machine path", "docs/x.md:2: machine path", "relative", []Source{{"docs/x.md", "see\n/ho" + "me/me/epaxos"}}},
	{"relative path", "", "", []Source{{"docs/x.md", "docs/work/x, ./home/x"}}},
	{"broken syntax", "server/x.go:1: syntax", "expected", goSource("server/x.go", "", "func {")},
	{"cited rule that does not exist", "deps/x.go:5: citation", "rule D9",
		withFile(goSource("deps/x.go", "", "// See docs/internals/protocol, rules D1 and D9."), protocolDir+"/x.md", "**D1 prefix.** x\n\n**D2 row.** y\n")},
	{"cited rule", "", "",
		withFile(goSource("deps/x.go", "", "// See docs/internals/protocol, rules D1,\n// D2. Decision D9 is no rule."), protocolDir+"/x.md", "**D1 prefix.** x\n- **D2 row.** y\n")},
}

// TestReadLeavesNestedModulesOut checks that ReadSources skips a nested module.
func TestReadLeavesNestedModulesOut(t *testing.T) {
	dir := t.TempDir()
	for _, name := range []string{"go.mod", "a/a.go", "docs/examples/embed/go.mod", "docs/examples/embed/main.go", "a/testdata/x.go", ".ci/run", ".git/x.go"} {
		path := filepath.Join(dir, filepath.FromSlash(name))
		require.NoError(t, os.MkdirAll(filepath.Dir(path), 0o755))
		require.NoError(t, os.WriteFile(path, []byte("package a\n"), 0o600))
	}
	sources, err := ReadSources(dir)
	require.NoError(t, err)
	var names []string
	for _, source := range sources {
		names = append(names, source.Name)
	}
	if got := strings.Join(names, " "); got != ".ci/run a/a.go" {
		t.Errorf("read %s", got)
	}
}
