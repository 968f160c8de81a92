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

const (
	sourceBytesMax = 128 << 10
	syntaxDepthMax = 500
	functionsMax   = 256
)

// Rewritten programs call these global functions. Scripts cannot shadow them, because they are not identifiers.
const (
	hookConcat = "(concat)"
	hookStore  = "(store)"
	hookTable  = "(table)"
	hookKey    = "(key)"
)

// Program is a compiled script. Several boxes can run it at the same time.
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
	var w rewriter
	if w.walk(reflect.ValueOf(chunk), 0); w.tooDeep || w.functions > functionsMax {
		return nil, errors.New("the script is nested too deeply, or has too many functions")
	}
	proto, err := lua.Compile(chunk, name)
	if err != nil {
		return nil, err
	}
	removeArg(proto)
	return &Program{Bytes: 16*len(source) + (w.functions+1)*(16<<10), proto: proto}, nil
}

// removeArg removes the table "arg" of Lua 5.0, which each call would allocate without paying for it.
func removeArg(proto *lua.FunctionProto) {
	proto.IsVarArg &^= lua.VarArgNeedsArg
	for _, inner := range proto.FunctionPrototypes {
		removeArg(inner)
	}
}

// rewriter replaces the syntax that can allocate a lot of memory by calls of hooks.
type rewriter struct {
	functions int
	tooDeep   bool
}

// walk rewrites a tree from the leaves up. Package ast has no visitor, and reflection cannot miss a type of node.
func (w *rewriter) walk(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Pointer:
		w.walk(v.Elem(), depth)
	case reflect.Slice:
		for i := range v.Len() {
			w.walk(v.Index(i), depth)
		}
	case reflect.Struct:
		if v.Type() == reflect.TypeFor[ast.FunctionExpr]() {
			w.functions++
		}
		for i := range v.NumField() {
			w.walk(v.Field(i), depth)
		}
	case reflect.Interface:
		if w.tooDeep = w.tooDeep || depth > syntaxDepthMax; !w.tooDeep && !v.IsNil() {
			w.walk(v.Elem(), depth+1)
			v.Set(reflect.ValueOf(rewrite(v.Interface())))
		}
	}
}

func rewrite(node any) any {
	switch n := node.(type) {
	case *ast.StringConcatOpExpr:
		return call(n, hookConcat, n.Lhs, n.Rhs)
	case *ast.TableExpr:
		return rewriteTable(n)
	case *ast.AssignStmt:
		return rewriteAssignment(n)
	case *ast.FuncDefStmt:
		target := n.Name.Func
		if target == nil {
			target = at(n, &ast.AttrGetExpr{Object: n.Name.Receiver, Key: at(n, &ast.StringExpr{Value: n.Name.Method})})
			n.Func.ParList.Names = slices.Insert(n.Func.ParList.Names, 0, "self")
		}
		return rewriteAssignment(at(n, &ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{n.Func}}))
	default:
		return node
	}
}

// rewriteTable gives each field a key. If the last one has none, it can have any number of values, which the hook
// appends. This also avoids bugs of the compiler in lists that end with a call.
func rewriteTable(n *ast.TableExpr) ast.Expr {
	var rest []ast.Expr
	if last := len(n.Fields) - 1; last >= 0 && n.Fields[last].Key == nil {
		n.Fields, rest = n.Fields[:last], []ast.Expr{n.Fields[last].Value}
	}
	length := 0
	number := func() ast.Expr { return at(n, &ast.NumberExpr{Value: fmt.Sprint(length)}) }
	for _, field := range n.Fields {
		if field.Key == nil {
			length++
			field.Key = number()
		} else {
			field.Key = call(n, hookKey, field.Key)
		}
	}
	return call(n, hookTable, append([]ast.Expr{n, number()}, rest...)...)
}

// rewriteAssignment evaluates all operands into local variables, and then assigns one at a time. This also avoids a
// bug of the compiler, for which "a, b = b, a" sets both variables to b.
func rewriteAssignment(n *ast.AssignStmt) ast.Stmt {
	if _, plain := n.Lhs[0].(*ast.IdentExpr); plain && len(n.Lhs) == 1 {
		return n
	}
	operands, values := at(n, &ast.LocalAssignStmt{}), at(n, &ast.LocalAssignStmt{Exprs: n.Rhs})
	declare := func(in *ast.LocalAssignStmt) ast.Expr {
		name := fmt.Sprintf("(%d)", len(operands.Names)+len(values.Names))
		in.Names = append(in.Names, name)
		return at(n, &ast.IdentExpr{Value: name})
	}
	var block []ast.Stmt
	for _, target := range n.Lhs {
		if field, ok := target.(*ast.AttrGetExpr); ok {
			operands.Exprs = append(operands.Exprs, field.Object, field.Key)
			store := call(n, hookStore, declare(operands), declare(operands), declare(values))
			block = append(block, at(n, &ast.FuncCallStmt{Expr: store}))
		} else {
			block = append(block, at(n, &ast.AssignStmt{Lhs: []ast.Expr{target}, Rhs: []ast.Expr{declare(values)}}))
		}
	}
	block = append(block, values, operands)
	slices.Reverse(block) // Lua assigns from right to left
	return at(n, &ast.DoBlockStmt{Stmts: block})
}

func call(where ast.PositionHolder, hook string, args ...ast.Expr) ast.Expr {
	return at(where, &ast.FuncCallExpr{Func: at(where, &ast.IdentExpr{Value: hook}), Args: args, AdjustRet: true})
}

func at[T ast.PositionHolder](where ast.PositionHolder, node T) T {
	node.SetLine(where.Line())
	node.SetLastLine(where.LastLine())
	return node
}
