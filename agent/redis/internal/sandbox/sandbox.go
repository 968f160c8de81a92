// Package sandbox runs Lua scripts with limited time and memory, and without access to the machine.
//
// The interpreter, gopher-lua, has no limit on memory. So a script pays from a budget for each instruction, and for
// all strings and tables that it creates. Compile turns concatenations and changes of tables into calls, and we wrap
// or replace the library functions that allocate. The prices are estimates, and nothing is refunded.
package sandbox

import (
	"context"
	"strconv"

	lua "github.com/yuin/gopher-lua"
)

// TableBytes is the price of an empty table.
const TableBytes = 1024

const (
	instructionBytes = 16
	elementBytes     = 32  // in the array of a table
	fieldBytes       = 128 // in its map
	valuesMax        = 8000
	protectedMax     = 32 // nested calls of pcall
)

// Box is an interpreter for one run of a program. It is not safe for concurrent use.
type Box struct {
	state    *lua.LState
	meter    *meter
	globals  *lua.LTable
	readOnly map[*lua.LTable]bool
	threads  []*lua.LState // for each level of pcall
	level    int
}

// meter is the context of the interpreter, which calls Done before each instruction.
type meter struct {
	context.Context
	cancel context.CancelFunc
	spend  func(bytes int) bool
}

func (m *meter) Done() <-chan struct{} {
	if !m.spend(instructionBytes) {
		m.cancel()
	}
	return m.Context.Done()
}

// New returns an interpreter that stops when the context ends or spend returns false. Scripts cannot prevent this.
func New(ctx context.Context, spend func(bytes int) bool) *Box {
	l := lua.NewState(lua.Options{
		SkipOpenLibs: true, MinimizeStackMemory: true, CallStackSize: 200,
		RegistrySize: 256, RegistryGrowStep: 1024, RegistryMaxSize: 4 * valuesMax,
	})
	b := &Box{state: l, meter: &meter{spend: spend}, globals: l.NewTable(), readOnly: map[*lua.LTable]bool{}}
	b.meter.Context, b.meter.cancel = context.WithCancel(ctx)
	b.openLibraries()
	b.define(b.globals, map[string]Function{
		hookConcat: b.concat, hookStore: b.store,
		hookTable: func(l *lua.LState) lua.LValue {
			table, length := b.writable(l), min(max(l.CheckInt(2), 0), sourceBytesMax)
			b.pay(l, TableBytes+elementBytes*(2*length+l.GetTop()))
			for i := 3; i <= l.GetTop(); i++ {
				table.RawSetInt(length+i-2, l.Get(i))
			}
			return table
		},
		hookKey: func(l *lua.LState) lua.LValue {
			b.payForKey(l, 0, l.Get(1))
			return l.Get(1)
		},
	})
	l.SetContext(b.meter)
	return b
}

// Close releases the interpreter.
func (b *Box) Close() {
	b.meter.cancel()
	b.state.Close()
}

// Function is a Go function with one result that scripts can call. It has to pay for what it allocates.
type Function func(*lua.LState) lua.LValue

// Library defines a global table of functions, which scripts cannot change.
func (b *Box) Library(name string, functions map[string]Function) *lua.LTable {
	table := b.constantTable(functions)
	b.globals.RawSetString(name, table)
	return table
}

func (b *Box) constantTable(functions map[string]Function) *lua.LTable {
	table := b.state.CreateTable(0, len(functions))
	b.define(table, functions)
	b.readOnly[table] = true
	return table
}

func (b *Box) define(table *lua.LTable, functions map[string]Function) {
	for name, f := range functions {
		table.RawSetString(name, b.state.NewFunction(func(l *lua.LState) int {
			l.Push(f(l))
			return 1
		}))
	}
}

// SetStrings defines a global array.
func (b *Box) SetStrings(name string, values []string) {
	table := b.state.CreateTable(len(values), 0)
	for _, value := range values {
		table.Append(lua.LString(value))
	}
	b.globals.RawSetString(name, table)
}

// Run returns the first result of a program. If the program raises an error, it returns that value and false.
func (b *Box) Run(p *Program) (result lua.LValue, ok bool) {
	main := b.state.NewFunctionFromProto(p.proto)
	main.Env = b.Library("_G", nil)
	main.Env.Metatable = b.constantTable(map[string]Function{
		"__newindex": b.rawSet,
		"__index": func(l *lua.LState) lua.LValue {
			value := b.globals.RawGet(l.Get(2))
			if value == lua.LNil {
				l.RaiseError("Script attempted to access nonexistent global variable '%.128s'", l.ToString(2))
			}
			return value
		},
	})
	if err := b.state.CallByParam(lua.P{Fn: main, NRet: 1, Protect: true}); err != nil {
		return raised(err), false
	}
	return b.state.Get(-1), true
}

func raised(err error) lua.LValue {
	if api, ok := err.(*lua.ApiError); ok {
		return api.Object
	}
	return lua.LString(err.Error())
}

// pay raises an error if the script has to stop.
func (b *Box) pay(l *lua.LState, bytes int) {
	if !b.meter.spend(bytes) || b.meter.Err() != nil {
		l.RaiseError("the script was stopped")
	}
}

// payForKey pays for a new key in a table of this length. The interpreter extends the array up to an integer key.
func (b *Box) payForKey(l *lua.LState, length int, key lua.LValue) {
	if n, ok := key.(lua.LNumber); ok && n >= 1 && n < lua.LNumber(lua.MaxArrayIndex) && n == lua.LNumber(int(n)) {
		b.pay(l, elementBytes*max(int(n)-length, 1))
	} else {
		b.pay(l, fieldBytes)
	}
}

// writable returns the table in the first argument.
func (b *Box) writable(l *lua.LState) *lua.LTable {
	table := l.CheckTable(1)
	if b.readOnly[table] {
		l.RaiseError("Attempt to modify a readonly table")
	}
	return table
}

func (b *Box) rawSet(l *lua.LState) lua.LValue {
	table, key := b.writable(l), l.Get(2)
	if table.RawGet(key) == lua.LNil {
		b.payForKey(l, table.Len(), key)
	}
	l.RawSet(table, key, l.Get(3))
	return table
}

// store implements "object[key] = value".
func (b *Box) store(l *lua.LState) lua.LValue {
	for range lua.MaxTableGetLoop {
		table, ok := l.Get(1).(*lua.LTable)
		if !ok {
			l.RaiseError("attempt to index a %s value", l.Get(1).Type())
		}
		handler := l.GetMetaField(table, "__newindex")
		if handler == lua.LNil || table.RawGet(l.Get(2)) != lua.LNil {
			return b.rawSet(l)
		}
		if handler.Type() == lua.LTFunction {
			return invoke(l, handler, table, l.Get(2), l.Get(3))
		}
		l.Replace(1, handler)
	}
	l.RaiseError("loop in settable")
	return nil
}

// concat implements "left .. right".
func (b *Box) concat(l *lua.LState) lua.LValue {
	left, right := l.Get(1), l.Get(2)
	if lua.LVCanConvToString(left) && lua.LVCanConvToString(right) {
		start, end := text(left), text(right)
		b.pay(l, len(start)+len(end))
		return lua.LString(start + end)
	}
	for _, operand := range []lua.LValue{left, right} {
		if handler := l.GetMetaField(operand, "__concat"); handler != lua.LNil {
			return invoke(l, handler, left, right)
		}
	}
	l.RaiseError("attempt to concatenate a %s and a %s value", left.Type(), right.Type())
	return nil
}

// text formats numbers as the original Lua does.
func text(value lua.LValue) string {
	if n, ok := value.(lua.LNumber); ok {
		return strconv.FormatFloat(float64(n), 'g', 14, 64)
	}
	return value.String()
}

func invoke(l *lua.LState, function lua.LValue, args ...lua.LValue) lua.LValue {
	l.Push(function)
	for _, arg := range args {
		l.Push(arg)
	}
	l.Call(len(args), 1)
	defer l.Pop(1)
	return l.Get(-1)
}

// protect implements pcall. It uses another stack, because an error makes the interpreter detach the local variables
// of its whole stack from their closures.
func (b *Box) protect(l *lua.LState) int {
	if l.CheckAny(1); b.level == protectedMax {
		l.RaiseError("stack overflow")
	}
	if b.level == len(b.threads) {
		thread, cancel := l.NewThread()
		cancel()
		thread.SetContext(b.meter)
		b.threads = append(b.threads, thread)
	}
	thread := b.threads[b.level]
	thread.SetTop(0)
	l.XMoveTo(thread, l.GetTop())
	b.level++
	err := thread.PCall(thread.GetTop()-1, lua.MultRet, nil)
	b.level--
	if l.Push(lua.LBool(err == nil)); err == nil {
		thread.XMoveTo(l, thread.GetTop())
		return l.GetTop()
	}
	cause := raised(err)
	if table, ok := cause.(*lua.LTable); ok && table.RawGetString("err").Type() == lua.LTString {
		cause = table.RawGetString("err") // as in Redis
	}
	b.pay(l, TableBytes+len(lua.LVAsString(cause)))
	l.Push(cause)
	return 2
}

// protectWithHandler implements xpcall.
func (b *Box) protectWithHandler(l *lua.LState) int {
	handler := l.CheckFunction(2)
	l.SetTop(1)
	results := b.protect(l)
	if l.Get(1) == lua.LFalse {
		l.Replace(2, invoke(l, handler, l.Get(2)))
	}
	return results
}
