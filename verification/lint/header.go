package lint

import (
	"go/ast"
	"go/token"
)

// checkHeaders reports an if or a switch whose header has an effect, because readers only expect a condition there.
func (c *checker) checkHeaders(f goFile) {
	ast.Inspect(f.syntax, func(node ast.Node) bool {
		var first ast.Stmt
		switch n := node.(type) {
		case *ast.IfStmt:
			first = n.Init
		case *ast.SwitchStmt:
			first = n.Init
		}
		if first != nil && !servesTheCondition(first) {
			c.addFindingAt(f, first, "header", "this statement hides an effect: move it to a line of its own")
		}
		return true
	})
}

// servesTheCondition reports whether a statement declares variables, or assigns results that end with err or ok.
func servesTheCondition(statement ast.Stmt) bool {
	assignment, ok := statement.(*ast.AssignStmt)
	if !ok {
		return false
	}
	if assignment.Tok == token.DEFINE {
		return true
	}
	last, ok := assignment.Lhs[len(assignment.Lhs)-1].(*ast.Ident)
	return ok && assignment.Tok == token.ASSIGN && len(assignment.Rhs) == 1 && (last.Name == "err" || last.Name == "ok")
}
