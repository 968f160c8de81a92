package sandbox

import (
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"

	lua "github.com/yuin/gopher-lua"
	"github.com/yuin/gopher-lua/ast"
	"github.com/yuin/gopher-lua/parse"
)

// Rewritten programs call these global functions. Scripts cannot shadow them, because they are not identifiers.
// Nor does _G have them, see newEnvironment.
const (
	hookConcat  = "(concat)"
	hookStore   = "(store)"
	hookTable   = "(table)"
	hookKey     = "(key)"
	hookClosure = "(closure)"
	hookNumber  = "(number)"
	hookModulo  = "(modulo)"
	hookLength  = "(length)"
)

// Program is a compiled script. Several interpreters can run it at the same time.
type Program struct {
	Bytes int // an estimate of its memory
	proto *lua.FunctionProto
}

// Compile compiles up to 128 KiB of Lua 5.1. The name appears in error messages.
func Compile(name, source string) (program *Program, err error) {
	if len(source) > sourceBytesMax {
		return nil, fmt.Errorf("a script can have at most %d KiB", sourceBytesMax>>10)
	}
	defer func() {
		if cause := recover(); cause != nil { // the compiler panics if it does not expect the input
			program, err = nil, fmt.Errorf("%v", cause)
		}
	}()
	chunk, err := parse.Parse(strings.NewReader(source), name)
	if err != nil {
		return nil, err
	}
	w := rewriter{constants: map[string]bool{}}
	w.walk(reflect.ValueOf(&chunk), 0)
	if w.isTooDeep || w.functionCount > functionsMax {
		return nil, errors.New("the script is nested too deeply, or has too many functions")
	}
	if w.hasGoto {
		return nil, errors.New("goto and labels are not part of Lua 5.1")
	}
	if float64(w.nodeCount)*float64(len(w.constants)+w.longestListLength) > constantSearchesMax {
		return nil, errors.New("the script has too many constants: pass them as arguments")
	}
	proto, err := lua.Compile(chunk, name)
	if err != nil {
		return nil, err
	}
	if removeArgTable(proto) && w.constants["arg"] {
		return nil, errors.New("the implicit table arg is not supported: use {...}")
	}
	truncateCallNames(proto)
	return &Program{Bytes: 32*len(source) + (w.functionCount+1)*(16<<10), proto: proto}, nil
}

// truncateCallNames limits the names of called functions, which each error repeats for each frame of the stack.
func truncateCallNames(proto *lua.FunctionProto) {
	const nameBytesMax = 128
	for i, call := range proto.DbgCalls {
		proto.DbgCalls[i].Name = call.Name[:min(len(call.Name), nameBytesMax)]
	}
	for _, inner := range proto.FunctionPrototypes {
		truncateCallNames(inner)
	}
}

// removeArgTable removes the table "arg" of Lua 5.0, which each call would allocate without being charged. It reports
// whether proto or a function in it had such a table.
func removeArgTable(proto *lua.FunctionProto) (removed bool) {
	removed = proto.IsVarArg&lua.VarArgNeedsArg != 0
	proto.IsVarArg &^= lua.VarArgNeedsArg
	for _, inner := range proto.FunctionPrototypes {
		removed = removeArgTable(inner) || removed
	}
	return removed
}

// rewriter replaces the syntax that can allocate a lot of memory, or that gopher-lua gets wrong, by calls of hooks.
type rewriter struct {
	functionCount     int
	isTooDeep         bool
	hasGoto           bool
	nodeCount         int
	constants         map[string]bool // string constants and identifiers
	longestListLength int             // each index in a table becomes a constant
}

// walk rewrites a tree from the leaves up. Package ast has no visitor, and reflection cannot miss a type of node.
func (w *rewriter) walk(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Pointer:
		w.walk(v.Elem(), depth)
	case reflect.String:
		w.constants[v.String()] = true
	case reflect.Slice:
		if block, ok := v.Interface().([]ast.Stmt); ok {
			v.Set(reflect.ValueOf(splitLocalFunctions(block)))
		}
		w.longestListLength = max(w.longestListLength, v.Len())
		for i := range v.Len() {
			w.walk(v.Index(i), depth)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[ast.FunctionExpr]() {
			w.functionCount++
		}
		for _, field := range v.Fields() {
			w.walk(field, depth)
		}
	case reflect.Interface:
		w.isTooDeep = w.isTooDeep || depth > syntaxDepthMax
		if !w.isTooDeep && !v.IsNil() {
			w.nodeCount++
			functions := w.functionCount
			w.walk(v.Elem(), depth+1)
			if w.functionCount > functions {
				w.forceUpvalueClosing(v)
			}
			switch v.Interface().(type) {
			case *ast.GotoStmt, *ast.LabelStmt:
				w.hasGoto = true
			}
			avoidJumpAtLoopStart(v.Interface())
			v.Set(reflect.ValueOf(rewrite(v.Interface())))
		}
	}
}

// splitLocalFunctions splits "local function f" into a declaration and an assignment. We must not split "local f =
// function", because f is not visible inside that function. The parser returns the same type of node for both, but only
// sets LastLine for "local function f".
func splitLocalFunctions(block []ast.Stmt) (split []ast.Stmt) {
	for _, statement := range block {
		split = append(split, statement)
		if n, ok := statement.(*ast.LocalAssignStmt); ok && n.LastLine() != 0 {
			name := withPosition(n, &ast.IdentExpr{Value: n.Names[0]})
			split = append(split, withPosition(n, &ast.AssignStmt{Lhs: []ast.Expr{name}, Rhs: n.Exprs}))
			n.Exprs = nil
		}
	}
	return split
}

// forceUpvalueClosing adds a dummy closure to the body of a loop, which captures a variable. Otherwise, "break" would
// not detach the variables of inner blocks from the stack, and their closures would see other values.
func (w *rewriter) forceUpvalueClosing(node reflect.Value) {
	switch node.Interface().(type) {
	case *ast.WhileStmt, *ast.RepeatStmt, *ast.NumberForStmt, *ast.GenericForStmt:
		const name = "(loop)"
		var capturing ast.Stmt = &ast.LocalAssignStmt{Names: []string{name}, Exprs: []ast.Expr{&ast.FunctionExpr{
			ParList: &ast.ParList{}, Stmts: []ast.Stmt{&ast.ReturnStmt{Exprs: []ast.Expr{&ast.IdentExpr{Value: name}}}},
		}}}
		body := node.Elem().Elem().FieldByName("Stmts")
		body.Set(reflect.AppendSlice(reflect.ValueOf([]ast.Stmt{capturing}), body))
		w.functionCount++
	}
}

// avoidJumpAtLoopStart makes sure that a loop does not begin with a jump. When the compiler shortens a jump to an
// earlier one, it takes the distance in that one for the number of a label, and the loop would continue anywhere.
func avoidJumpAtLoopStart(node any) {
	pad := func(loop ast.Stmt, body []ast.Stmt) []ast.Stmt {
		return append([]ast.Stmt{withPosition(loop, &ast.LocalAssignStmt{Names: []string{"(pad)"}})}, body...)
	}
	switch n := node.(type) {
	case *ast.WhileStmt:
		zero := withPosition(n, &ast.NumberExpr{Value: "0"})
		always := withPosition(n, &ast.RelationalOpExpr{Operator: "==", Lhs: zero, Rhs: zero})
		n.Condition = withPosition(n, &ast.LogicalOpExpr{Operator: "and", Lhs: always, Rhs: n.Condition})
	case *ast.RepeatStmt:
		n.Stmts = pad(n, n.Stmts)
	case *ast.GenericForStmt:
		n.Stmts = pad(n, n.Stmts)
	}
}

// rewrite returns what replaces a node of the syntax tree. For example, a .. b becomes a call of hookConcat, so that
// the sandbox controls the operation.
func rewrite(node any) any {
	switch n := node.(type) {
	case *ast.NumberExpr:
		value, _ := coerceNumber(lua.LString(n.Value))
		n.Value = FormatNumber(value, 17)
	case *ast.NumberForStmt:
		n.Init, n.Limit = hookCall(n, hookNumber, n.Init), hookCall(n, hookNumber, n.Limit)
		if n.Step != nil {
			n.Step = hookCall(n, hookNumber, n.Step)
		}
	case *ast.GenericForStmt: // the compiler does not set missing values to nil
		values := withPosition(n, &ast.LocalAssignStmt{Names: []string{"(next)", "(state)", "(first)"}, Exprs: n.Exprs})
		n.Exprs = nil
		for _, name := range values.Names {
			n.Exprs = append(n.Exprs, withPosition(n, &ast.IdentExpr{Value: name}))
		}
		return withPosition(n, &ast.DoBlockStmt{Stmts: []ast.Stmt{values, n}})
	case *ast.ArithmeticOpExpr:
		if n.Operator == "%" {
			return hookCall(n, hookModulo, n.Lhs, n.Rhs)
		}
	case *ast.UnaryLenOpExpr:
		return hookCall(n, hookLength, n.Expr)
	case *ast.FunctionExpr:
		return hookCall(n, hookClosure, n)
	case *ast.StringConcatOpExpr:
		return hookCall(n, hookConcat, n.Lhs, n.Rhs)
	case *ast.TableExpr:
		return rewriteTable(n)
	case *ast.AssignStmt:
		return rewriteAssignment(n)
	case *ast.FuncDefStmt:
		target := n.Name.Func
		if target == nil {
			target = withPosition(n, &ast.AttrGetExpr{
				Object: n.Name.Receiver, Key: withPosition(n, &ast.StringExpr{Value: n.Name.Method}),
			})
			n.Func.ParList.Names = slices.Insert(n.Func.ParList.Names, 0, "self")
		}
		closure := hookCall(n, hookClosure, n.Func)
		return rewriteAssignment(withPosition(n, &ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{closure}}))
	}
	return node
}

// rewriteTable calls hookTable before a table constructor, whose fields may recurse, and passes the table to the
// function that it returns. Each field gets a key. If the last field has none, it may be a call with any number of
// results, so this function appends them. This also avoids bugs of the compiler in lists that end with a call.
func rewriteTable(n *ast.TableExpr) ast.Expr {
	var rest []ast.Expr
	if last := len(n.Fields) - 1; last >= 0 && n.Fields[last].Key == nil {
		n.Fields, rest = n.Fields[:last], []ast.Expr{n.Fields[last].Value}
	}
	length := 0
	number := func(i int) ast.Expr { return withPosition(n, &ast.NumberExpr{Value: fmt.Sprint(i)}) }
	for _, field := range n.Fields {
		if field.Key == nil {
			length++
			field.Key = number(length)
		} else {
			field.Key = hookCall(n, hookKey, field.Key)
		}
	}
	return withPosition(n, &ast.FuncCallExpr{
		Func: hookCall(n, hookTable, number(len(n.Fields))), Args: append([]ast.Expr{n, number(length)}, rest...),
		AdjustRet: true,
	})
}

// rewriteAssignment evaluates all operands into local variables, and then assigns one at a time. This also avoids
// bugs of the compiler, which gets "a, b = b, a", "a = not b and c" and "parameter = f(parameter)" wrong.
func rewriteAssignment(n *ast.AssignStmt) ast.Stmt {
	operands, values := withPosition(n, &ast.LocalAssignStmt{}), withPosition(n, &ast.LocalAssignStmt{Exprs: n.Rhs})
	declare := func(in *ast.LocalAssignStmt) ast.Expr {
		name := fmt.Sprintf("(%d)", len(operands.Names)+len(values.Names))
		in.Names = append(in.Names, name)
		return withPosition(n, &ast.IdentExpr{Value: name})
	}
	var block []ast.Stmt
	for _, target := range n.Lhs {
		if field, ok := target.(*ast.AttrGetExpr); ok {
			operands.Exprs = append(operands.Exprs, field.Object, field.Key)
			store := hookCall(n, hookStore, declare(operands), declare(operands), declare(values))
			block = append(block, withPosition(n, &ast.FuncCallStmt{Expr: store}))
		} else {
			block = append(block, withPosition(n, &ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{declare(values)}}))
		}
	}
	block = append(block, values, operands)
	slices.Reverse(block) // Lua assigns from right to left
	return withPosition(n, &ast.DoBlockStmt{Stmts: block})
}

func hookCall(where ast.PositionHolder, hook string, args ...ast.Expr) ast.Expr {
	return withPosition(where, &ast.FuncCallExpr{
		Func: withPosition(where, &ast.IdentExpr{Value: hook}), Args: args, AdjustRet: true,
	})
}

func withPosition[T ast.PositionHolder](where ast.PositionHolder, node T) T {
	node.SetLine(where.Line())
	node.SetLastLine(where.LastLine())
	return node
}
