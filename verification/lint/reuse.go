package lint

import (
	"go/ast"
	"go/types"
)

// retainedDirective marks a slice whose old elements are kept on purpose. The reason must follow it.
const retainedDirective = "//lint:retained "

// checkReusedSlices reports a field that is cut to [:0] in a function that does not clear it, if its elements refer to
// other memory. They would keep that memory until a slice of the same length overwrites them. No limit counts it, so a
// client that sends ever shorter requests could fill the heap.
func (c *checker) checkReusedSlices(f goFile, info *types.Info) {
	for _, declaration := range f.syntax.Decls {
		var cuts []*ast.SliceExpr
		cleared := map[string]bool{}
		ast.Inspect(declaration, func(node ast.Node) bool {
			switch n := node.(type) {
			case *ast.SliceExpr:
				if _, isField := n.X.(*ast.SelectorExpr); isField && n.High != nil && types.ExprString(n.High) == "0" {
					cuts = append(cuts, n)
				}
			case *ast.CallExpr:
				if types.ExprString(n.Fun) == "clear" && len(n.Args) == 1 {
					cleared[types.ExprString(withoutBounds(n.Args[0]))] = true
				}
			}
			return true
		})
		for _, cut := range cuts {
			typ, name := info.TypeOf(cut.X), types.ExprString(cut.X)
			if typ == nil || cleared[name] || c.hasDirective(f, cut, retainedDirective) {
				continue
			}
			if slice, ok := typ.Underlying().(*types.Slice); ok && hasPointers(slice.Elem()) {
				c.addFindingAt(f, cut, "reuse", "the old elements of %s stay in memory: call clear(%[1]s) first", name)
			}
		}
	}
}

func withoutBounds(e ast.Expr) ast.Expr {
	if slice, ok := e.(*ast.SliceExpr); ok {
		return slice.X
	}
	return e
}

// hasPointers reports whether a value of a type can refer to other memory.
func hasPointers(typ types.Type) bool {
	switch t := typ.Underlying().(type) {
	case *types.Basic:
		return t.Info()&types.IsString != 0
	case *types.Array:
		return hasPointers(t.Elem())
	case *types.Struct:
		for field := range t.Fields() {
			if hasPointers(field.Type()) {
				return true
			}
		}
		return false
	default:
		return true
	}
}
