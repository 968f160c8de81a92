package lint

import "go/ast"

// assignedValuesMax is how many values a reader can pair with their variables without counting.
const assignedValuesMax = 2

// checkAssignments reports a statement or declaration that assigns several separate values at once. The results of one
// call are not separate.
func (c *checker) checkAssignments(f goFile) {
	ast.Inspect(f.syntax, func(node ast.Node) bool {
		var values []ast.Expr
		switch n := node.(type) {
		case *ast.AssignStmt:
			values = n.Rhs
		case *ast.ValueSpec:
			values = n.Values
		}
		if len(values) > assignedValuesMax {
			c.addFindingAt(f, node, "assignment", "%d values are assigned at once: give each its own line", len(values))
		}
		return true
	})
}
