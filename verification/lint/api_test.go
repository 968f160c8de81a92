package lint

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestAPI checks that the public packages of this module expose no unstable type.
func TestAPI(t *testing.T) {
	packages := make([]string, len(apiPackages))
	for i, one := range apiPackages {
		packages[i] = "./" + one.dir
	}
	resolve, err := NewResolver(root(t), packages...)
	require.NoError(t, err)
	findings, err := CheckAPI(resolve)
	require.NoError(t, err)
	for _, finding := range findings {
		t.Error(finding)
	}
}

// TestUnstableTypesAreFound checks that an unstable type is found wherever it is visible in a declaration, and nowhere
// else.
func TestUnstableTypesAreFound(t *testing.T) {
	wire := types.NewPackage(Module+"/internal/wire", "wire")
	op := types.NewTypeName(token.NoPos, wire, "Op", nil)
	types.NewNamed(op, types.NewStruct(nil, nil), nil)
	wire.Scope().Insert(op)
	wire.MarkComplete()
	const source = `package p
import "github.com/epaxos/epaxos/internal/wire"
type Alias = wire.Op
type Field struct { F []wire.Op }
type Method struct{}
func (*Method) M() map[string]*wire.Op { return nil }
type Interface interface { M(func(wire.Op)) }
func Function() (chan wire.Op, error) { return nil, nil }
var Variable wire.Op
type Hidden struct { f wire.Op }
func (Hidden) m(wire.Op) {}
type Sealed interface { m(wire.Op) }
type Own wire.Op
`
	fset := token.NewFileSet()
	file, err := parser.ParseFile(fset, "p.go", source, 0)
	require.NoError(t, err)
	config := types.Config{Importer: singleImporter{wire}}
	p, err := config.Check("p", fset, []*ast.File{file}, nil)
	require.NoError(t, err)
	var found []string
	for _, name := range p.Scope().Names() {
		if unstableIn(p.Scope().Lookup(name)) != "" {
			found = append(found, name)
		}
	}
	if want := []string{"Alias", "Field", "Function", "Interface", "Method", "Variable"}; !slices.Equal(found, want) {
		t.Errorf("found %v, want %v", found, want)
	}
}

type singleImporter struct{ pkg *types.Package }

func (o singleImporter) Import(string) (*types.Package, error) { return o.pkg, nil }
