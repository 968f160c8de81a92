package lint

import (
	"fmt"
	"go/types"
	"slices"
	"strings"
)

// apiPackages contains the packages that applications may import. If names is set, CheckAPI only checks these
// declarations.
var apiPackages = []struct {
	dir   string
	names []string
}{
	{"api", nil}, {"clients", nil}, {"clients/profile", nil}, {"clients/recipes", nil},
	{"agent", nil}, {"agent/consul", nil}, {"agent/httpapi", nil}, {"agent/redis", nil}, {"cmd/epaxos/program", nil},
	{"server", nil}, {"server/admin", nil}, {"server/servertest", nil},
	{"execution", nil}, {"execution/kv", nil}, {"commands", nil},
}

// CheckAPI reports exported declarations that mention a type of an unstable package. It may be impossible to name such
// a type in an application, and we would no longer be able to change it.
func CheckAPI(resolve Resolver) (findings []string, err error) {
	for _, one := range apiPackages {
		p, err := resolve.Import(Module + "/" + one.dir)
		if err != nil {
			return nil, err
		}
		for _, name := range p.Scope().Names() {
			object := p.Scope().Lookup(name)
			if !object.Exported() || one.names != nil && !slices.Contains(one.names, name) {
				continue
			}
			if found := unstableIn(object); found != "" {
				findings = append(findings, fmt.Sprintf("%s.%s mentions %s: use a type of its own", one.dir, name, found))
			}
		}
	}
	return findings, nil
}

// unstableIn returns an unstable type that is visible to other packages in a declaration, or "".
func unstableIn(object types.Object) string {
	a := apiWalker{seen: map[types.Type]bool{}}
	a.visitDeclaration(object)
	return a.unstableType
}

// apiWalker looks for an unstable type in the visible part of an exported declaration.
type apiWalker struct {
	seen         map[types.Type]bool
	unstableType string
}

func (a *apiWalker) visitDeclaration(object types.Object) {
	if _, isType := object.(*types.TypeName); !isType {
		a.visit(object.Type())
		return
	}
	a.visit(object.Type())
	named, ok := types.Unalias(object.Type()).(*types.Named)
	if !ok {
		return
	}
	a.visit(named.Underlying())
	for method := range named.Methods() {
		if method.Exported() {
			a.visit(method.Type())
		}
	}
}

func (a *apiWalker) visit(t types.Type) {
	if a.seen[t] {
		return
	}
	a.seen[t] = true
	switch t := t.(type) {
	case *types.Alias:
		a.visit(types.Unalias(t))
	case *types.Named:
		if p := t.Obj().Pkg(); p != nil && isUnstable(p.Path()) {
			a.unstableType = p.Name() + "." + t.Obj().Name()
		}
		for argument := range t.TypeArgs().Types() {
			a.visit(argument)
		}
	case *types.Struct:
		for field := range t.Fields() {
			if field.Exported() {
				a.visit(field.Type())
			}
		}
	case *types.Interface:
		for method := range t.Methods() {
			if method.Exported() {
				a.visit(method.Type())
			}
		}
	case *types.Signature:
		for variable := range t.Params().Variables() {
			a.visit(variable.Type())
		}
		for variable := range t.Results().Variables() {
			a.visit(variable.Type())
		}
	case *types.Map:
		a.visit(t.Key())
		a.visit(t.Elem())
	case interface{ Elem() types.Type }:
		a.visit(t.Elem())
	}
}

// isUnstable reports whether a package may change at any time.
func isUnstable(path string) bool {
	dir, ours := strings.CutPrefix(path, Module+"/")
	return ours && (strings.Contains(dir, "internal/") || strings.HasPrefix(dir, "storage/") || slices.Contains(
		[]string{"deps", "execution/graph", "execution/state", "storage", "transport"}, dir))
}
