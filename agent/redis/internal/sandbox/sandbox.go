// Package sandbox runs Lua scripts with limited time and memory, and without access to the machine.
//
// The interpreter, gopher-lua, has no limit on memory. So a script pays from a budget for each instruction, and for
// all strings and tables that it creates. Compile turns concatenations and changes of tables into calls, and we wrap
// or replace the library functions that allocate. The prices are estimates, and nothing is refunded.
//
// We also replace the parts of gopher-lua that compute other results than the Lua of Redis. TestRedisLua in
// verification/compat compares the two.
package sandbox

import (
	"context"
	"errors"
	"slices"
	"strings"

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
	sparse   map[*lua.LTable]bool // their arrays may contain nil
	err      error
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
	b.sparse = map[*lua.LTable]bool{}
	b.openLibraries()
	b.defineHooks()
	l.SetContext(b.meter)
	return b
}

func (b *Box) defineHooks() {
	b.globals.RawSetString(hookModulo, b.state.GetMetaField(lua.LString(""), "__mod"))
	b.define(b.globals, map[string]Function{
		hookConcat: b.concat, hookStore: b.store,
		hookNumber: func(l *lua.LState) lua.LValue { return checkNumber(l, 1) },
		hookTable: func(l *lua.LState) lua.LValue {
			table, length := b.writable(l), min(max(l.CheckInt(2), 0), sourceBytesMax)
			b.pay(l, TableBytes+elementBytes*(2*length+l.GetTop()))
			for i := 3; i <= l.GetTop(); i++ {
				table.RawSetInt(length+i-2, l.Get(i))
			}
			b.sparse[table] = true
			return table
		},
		hookKey: func(l *lua.LState) lua.LValue {
			b.payForKey(l, 0, l.Get(1))
			return l.Get(1)
		},
		hookClosure: func(l *lua.LState) lua.LValue {
			b.pay(l, fieldBytes*(1+len(l.CheckFunction(1).Upvalues)))
			return l.Get(1)
		},
		hookLength: func(l *lua.LState) lua.LValue {
			if s, ok := l.Get(1).(lua.LString); ok {
				return lua.LNumber(len(s))
			}
			return lua.LNumber(b.length(l, l.CheckTable(1)))
		},
	})
}

// Abort stops a script that Redis might have completed. It does not return, and the script cannot catch the error.
func (b *Box) Abort(l *lua.LState, reason string) {
	b.stop(reason)
	l.RaiseError("%s", reason)
}

func (b *Box) stop(reason string) {
	if b.meter.cancel(); b.err == nil {
		b.err = errors.New(reason)
	}
}

// Err returns why the script was aborted, or nil. The caller must discard the effects of an aborted script.
func (b *Box) Err() error { return b.err }

// Unsupported adds functions that abort the script to a library. The names are separated by spaces.
func (b *Box) Unsupported(library *lua.LTable, names string) {
	for name := range strings.FieldsSeq(names) {
		library.RawSetString(name, b.state.NewFunction(func(l *lua.LState) int {
			b.Abort(l, name+" is not supported")
			return 0
		}))
	}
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
				if slices.Contains(missingGlobals, l.ToString(2)) {
					b.stop(l.ToString(2) + " is not supported")
				}
				l.RaiseError("Script attempted to access nonexistent global variable '%.128s'", l.ToString(2))
			}
			return value
		},
	})
	if err := b.state.CallByParam(lua.P{Fn: main, NRet: 1, Protect: true}); err != nil {
		return b.raised(err), false
	}
	return b.state.Get(-1), true
}

// raised returns the value of an error. It aborts the script if the interpreter has panicked or run out of stack.
func (b *Box) raised(err error) lua.LValue {
	api, ok := errors.AsType[*lua.ApiError](err)
	if !ok {
		api = &lua.ApiError{Type: lua.ApiErrorPanic, Object: lua.LString(err.Error())}
	}
	message := lua.LVAsString(api.Object)
	if strings.HasSuffix(message, "stack overflow") || strings.HasSuffix(message, "registry overflow") {
		b.stop("stack overflow")
	} else if api.Type == lua.ApiErrorPanic {
		b.stop(message)
	}
	return api.Object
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
	b.set(l, b.writable(l), l.Get(2), l.Get(3))
	return l.Get(1)
}

func (b *Box) set(l *lua.LState, table *lua.LTable, key, value lua.LValue) {
	if table.RawGet(key) == lua.LNil {
		b.payForKey(l, table.Len(), key)
	}
	l.RawSet(table, key, value)
	if n, ok := key.(lua.LNumber); ok && n >= 1 {
		if n > 1 && table.RawGet(n-1) == lua.LNil || value == lua.LNil && table.RawGet(n+1) != lua.LNil {
			b.sparse[table] = true
		}
	}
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
		start, end := Text(left), Text(right)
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

// Text converts a value to a string. It formats numbers as the original Lua does.
func Text(value lua.LValue) string {
	if n, ok := value.(lua.LNumber); ok {
		return FormatNumber(n, 14)
	}
	return value.String()
}

func push(l *lua.LState, values ...lua.LValue) int {
	for _, value := range values {
		l.Push(value)
	}
	return len(values)
}

func invoke(l *lua.LState, function lua.LValue, args ...lua.LValue) lua.LValue {
	l.Push(function)
	push(l, args...)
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
	cause := b.raised(err)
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
