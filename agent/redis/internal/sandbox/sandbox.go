// Package sandbox runs Lua scripts with limited time and memory, and without access to the machine.
//
// The interpreter, gopher-lua, has no limit on memory. So we charge a script's budget for each instruction, and for all
// strings and tables that it creates. Compile turns concatenations and changes of tables into calls, and we wrap or
// replace the library functions that allocate. The prices are estimates, and nothing is refunded. Some work
// that allocates nothing is only limited by the context, such as comparing long strings or using them as keys.
//
// We also replace the parts of gopher-lua that compute other results than the Lua of Redis. TestRedisLua in
// verification/compat compares the two.
package sandbox

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// EmptyTableBytes is what an empty table costs in a script's budget.
const EmptyTableBytes = 1024

const (
	instructionCostBytes = 16
	arrayEntryBytes      = 32                  // price of an entry in the array of a table
	mapEntryBytes        = 128                 // price of an entry in the map of a table
	stackBytes           = 16 * stackValuesMax // price of a stack, whose growth we cannot see
	// unchargedPcallDepth is how many nested calls of pcall get their stacks without a charge to the budget, because many
	// scripts need that many.
	unchargedPcallDepth   = 2
	stringCopies          = 4        // how many copies of a string an error message can hold
	unreservedStringBytes = 64 << 10 // the length of a string whose copies need no reservation
)

// Interpreter is a Lua state with a budget, for one run of a Program. It is not safe for concurrent use.
type Interpreter struct {
	state               *lua.LState
	meter               *meteredContext
	globals             *lua.LTable
	readOnlyTables      map[*lua.LTable]bool
	pcallThreads        []*lua.LState // one stack for each level of pcall
	pcallDepth          int
	sparseTables        map[*lua.LTable]bool // tables whose arrays may contain nil
	reserveMemory       func(bytes int) bool
	reservedStringBytes int   // bytes beyond unreservedStringBytes that a string may have without reserving more memory
	abortErr            error // why the script was aborted, or nil
}

// meteredContext is the context of the interpreter, which calls Done before each instruction.
type meteredContext struct {
	context.Context
	cancel       context.CancelFunc
	chargeBudget func(bytes int) bool
}

func (m *meteredContext) Done() <-chan struct{} {
	if !m.chargeBudget(instructionCostBytes) {
		m.cancel()
	}
	return m.Context.Done()
}

// New returns an interpreter that stops when the context ends or charge returns false. Scripts cannot prevent this.
// It also stops if reserve returns false, which it calls for memory that it may need for a moment before Run returns.
// The seed determines the results of math.random.
func New(ctx context.Context, seed uint64, charge, reserve func(bytes int) bool) *Interpreter {
	l := lua.NewState(lua.Options{
		SkipOpenLibs: true, MinimizeStackMemory: true, CallStackSize: 200,
		RegistrySize: 256, RegistryGrowStep: 1024, RegistryMaxSize: stackValuesMax,
	})
	vm := &Interpreter{
		state: l, meter: &meteredContext{chargeBudget: charge}, globals: l.NewTable(), readOnlyTables: map[*lua.LTable]bool{},
		reserveMemory: reserve,
	}
	vm.meter.Context, vm.meter.cancel = context.WithCancel(ctx)
	vm.sparseTables = map[*lua.LTable]bool{}
	vm.openLibraries(seed)
	vm.defineHooks()
	l.SetContext(vm.meter)
	return vm
}

func (vm *Interpreter) defineHooks() {
	vm.globals.RawSetString(hookModulo, vm.state.GetMetaField(lua.LString(""), "__mod"))
	finishTable := vm.state.NewFunction(vm.finishTable)
	vm.defineFunctions(vm.globals, map[string]Function{
		hookConcat: vm.concat, hookStore: vm.store,
		hookNumber: func(l *lua.LState) lua.LValue { return checkNumber(l, 1) },
		hookTable: func(l *lua.LState) lua.LValue {
			vm.charge(l, EmptyTableBytes+arrayEntryBytes*min(max(l.CheckInt(1), 0), sourceBytesMax))
			return finishTable
		},
		hookKey: func(l *lua.LState) lua.LValue {
			vm.chargeForKey(l, 0, l.Get(1))
			return l.Get(1)
		},
		hookClosure: func(l *lua.LState) lua.LValue {
			vm.charge(l, mapEntryBytes*(1+len(l.CheckFunction(1).Upvalues)))
			return l.Get(1)
		},
		hookLength: func(l *lua.LState) lua.LValue {
			if s, ok := l.Get(1).(lua.LString); ok {
				return lua.LNumber(len(s))
			}
			return lua.LNumber(vm.arrayLength(l, l.CheckTable(1)))
		},
	})
}

// finishTable appends values to a new table with some length, see rewriteTable.
func (vm *Interpreter) finishTable(l *lua.LState) int {
	table, length := vm.checkWritable(l), min(max(l.CheckInt(2), 0), sourceBytesMax)
	vm.charge(l, arrayEntryBytes*(length+l.GetTop()))
	for i := 3; i <= l.GetTop(); i++ {
		table.RawSetInt(length+i-2, l.Get(i))
	}
	vm.sparseTables[table] = true
	return push(l, table)
}

// Abort stops a script because of a limit or a missing feature of the sandbox. It does not return, and the script
// cannot catch the error.
func (vm *Interpreter) Abort(l *lua.LState, reason string) {
	vm.markAborted(reason)
	l.RaiseError("%s", reason)
}

func (vm *Interpreter) markAborted(reason string) {
	vm.meter.cancel()
	if vm.abortErr == nil {
		vm.abortErr = errors.New(reason)
	}
}

// Err returns why the script was aborted, or nil. The caller must discard the effects of an aborted script.
func (vm *Interpreter) Err() error { return vm.abortErr }

// DefineUnsupported adds functions that abort the script to a library. The names are separated by spaces.
func (vm *Interpreter) DefineUnsupported(library *lua.LTable, names string) {
	for name := range strings.FieldsSeq(names) {
		library.RawSetString(name, vm.state.NewFunction(func(l *lua.LState) int {
			vm.Abort(l, name+" is not supported")
			return 0
		}))
	}
}

// Close releases the interpreter.
func (vm *Interpreter) Close() {
	vm.meter.cancel()
	vm.state.Close()
}

// Function is a Go function with one result that scripts can call. It must charge the budget for what it allocates.
type Function func(*lua.LState) lua.LValue

// DefineLibrary defines a global table of functions, which scripts cannot change.
func (vm *Interpreter) DefineLibrary(name string, functions map[string]Function) *lua.LTable {
	table := vm.newReadOnlyTable(functions)
	vm.globals.RawSetString(name, table)
	return table
}

func (vm *Interpreter) newReadOnlyTable(functions map[string]Function) *lua.LTable {
	table := vm.state.CreateTable(0, len(functions))
	vm.defineFunctions(table, functions)
	vm.readOnlyTables[table] = true
	return table
}

func (vm *Interpreter) defineFunctions(table *lua.LTable, functions map[string]Function) {
	for name, f := range functions {
		table.RawSetString(name, vm.state.NewFunction(func(l *lua.LState) int {
			l.Push(f(l))
			return 1
		}))
	}
}

// SetStrings defines a global array.
func (vm *Interpreter) SetStrings(name string, values []string) {
	table := vm.state.CreateTable(len(values), 0)
	for _, value := range values {
		vm.reserveStringCopies(len(value))
		table.Append(lua.LString(value))
	}
	vm.globals.RawSetString(name, table)
}

// Run returns the first result of a program. If the program raises an error, it returns that value and false.
func (vm *Interpreter) Run(p *Program) (result lua.LValue, ok bool) {
	defer func() {
		// The interpreter can panic while it builds the traceback of another panic, as after an overflow in a tail call.
		if cause := recover(); cause != nil {
			vm.markAborted(fmt.Sprint(cause))
			result, ok = lua.LNil, false
		}
	}()
	main := vm.state.NewFunctionFromProto(p.proto)
	main.Env = vm.newEnvironment(true)
	vm.globals.RawSetString("_G", vm.newEnvironment(false))
	if err := vm.state.CallByParam(lua.P{Fn: main, NRet: 1, Protect: true}); err != nil {
		return vm.errorValue(err), false
	}
	return vm.state.Get(-1), true
}

// newEnvironment returns a read-only view of the globals. A script must not get hold of the one with the hooks, because
// it could pass them any arguments.
func (vm *Interpreter) newEnvironment(withHooks bool) *lua.LTable {
	env := vm.newReadOnlyTable(nil)
	env.Metatable = vm.newReadOnlyTable(map[string]Function{
		"__newindex": vm.rawSet,
		"__index": func(l *lua.LState) lua.LValue {
			value := vm.globals.RawGet(l.Get(2))
			if value == lua.LNil || !withHooks && strings.HasPrefix(l.ToString(2), "(") {
				if slices.Contains(unsupportedGlobals, l.ToString(2)) {
					vm.markAborted(l.ToString(2) + " is not supported")
				}
				l.RaiseError("Script attempted to access nonexistent global variable '%.128s'", l.ToString(2))
			}
			return value
		},
	})
	return env
}

// errorValue returns the value of an error. It aborts the script if the interpreter has panicked or run out of stack.
func (vm *Interpreter) errorValue(err error) lua.LValue {
	api, ok := errors.AsType[*lua.ApiError](err)
	if !ok {
		api = &lua.ApiError{Type: lua.ApiErrorPanic, Object: lua.LString(err.Error())}
	}
	message := lua.LVAsString(api.Object)
	if strings.HasSuffix(message, "stack overflow") || strings.HasSuffix(message, "registry overflow") {
		vm.markAborted("stack overflow")
	} else if api.Type == lua.ApiErrorPanic {
		vm.markAborted(message)
	}
	return api.Object
}

// charge deducts bytes from the budget. It raises an error if the script must stop.
func (vm *Interpreter) charge(l *lua.LState, bytes int) { vm.meter.chargeOrRaise(l, bytes) }

func (m *meteredContext) chargeOrRaise(l *lua.LState, bytes int) {
	if !m.chargeBudget(bytes) || m.Err() != nil {
		l.RaiseError("the script was stopped")
	}
}

// reserveStringCopies must be called before a string of this length is created. It reserves memory for the copies that
// the interpreter makes if the string ends up in an error message. Those are short-lived, so only the longest string
// counts. If there is no room, the next charge stops the script.
func (vm *Interpreter) reserveStringCopies(length int) {
	if length > stringBytesMax {
		vm.markAborted(fmt.Sprintf("a string can have at most %d MiB", stringBytesMax>>20))
	} else if growth := length - unreservedStringBytes - vm.reservedStringBytes; growth > 0 {
		growth = max(growth, unreservedStringBytes) // or a growing string would lock the pool for each byte
		vm.reservedStringBytes += growth
		if !vm.reserveMemory(stringCopies * growth) {
			vm.meter.cancel()
		}
	}
}

// chargeForKey charges the budget for a new key in a table of this length. The interpreter extends the array up to an
// integer key.
func (vm *Interpreter) chargeForKey(l *lua.LState, length int, key lua.LValue) {
	if n, ok := key.(lua.LNumber); ok && n >= 1 && n < lua.LNumber(lua.MaxArrayIndex) && n == lua.LNumber(int(n)) {
		vm.charge(l, arrayEntryBytes*max(int(n)-length, 1))
	} else {
		vm.charge(l, mapEntryBytes)
	}
}

// checkWritable returns the table in the first argument. It raises an error if the table is read-only.
func (vm *Interpreter) checkWritable(l *lua.LState) *lua.LTable {
	table := l.CheckTable(1)
	if vm.readOnlyTables[table] {
		l.RaiseError("Attempt to modify a readonly table")
	}
	return table
}

func (vm *Interpreter) rawSet(l *lua.LState) lua.LValue {
	vm.setField(l, vm.checkWritable(l), l.Get(2), l.Get(3))
	return l.Get(1)
}

func (vm *Interpreter) setField(l *lua.LState, table *lua.LTable, key, value lua.LValue) {
	if table.RawGet(key) == lua.LNil {
		vm.chargeForKey(l, table.Len(), key)
	}
	l.RawSet(table, key, value)
	if n, ok := key.(lua.LNumber); ok && n >= 1 {
		if n > 1 && table.RawGet(n-1) == lua.LNil || value == lua.LNil && table.RawGet(n+1) != lua.LNil {
			vm.sparseTables[table] = true
		}
	}
}

// store implements "object[key] = value".
func (vm *Interpreter) store(l *lua.LState) lua.LValue {
	for range lua.MaxTableGetLoop {
		table, ok := l.Get(1).(*lua.LTable)
		if !ok {
			l.RaiseError("attempt to index a %s value", l.Get(1).Type())
		}
		handler := l.GetMetaField(table, "__newindex")
		if handler == lua.LNil || table.RawGet(l.Get(2)) != lua.LNil {
			return vm.rawSet(l)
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
func (vm *Interpreter) concat(l *lua.LState) lua.LValue {
	left, right := l.Get(1), l.Get(2)
	if lua.LVCanConvToString(left) && lua.LVCanConvToString(right) {
		start, end := Text(left), Text(right)
		vm.reserveStringCopies(len(start) + len(end))
		vm.charge(l, len(start)+len(end))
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

// pcall implements Lua's protected call. It uses another stack, because an error makes the interpreter detach the local
// variables of its whole stack from their closures.
func (vm *Interpreter) pcall(l *lua.LState) int {
	l.CheckAny(1)
	if vm.pcallDepth == pcallDepthMax {
		l.RaiseError("stack overflow")
	}
	if vm.pcallDepth == len(vm.pcallThreads) {
		if vm.pcallDepth >= unchargedPcallDepth {
			vm.charge(l, stackBytes)
		}
		thread, cancel := l.NewThread()
		cancel()
		thread.SetContext(vm.meter)
		vm.pcallThreads = append(vm.pcallThreads, thread)
	}
	thread := vm.pcallThreads[vm.pcallDepth]
	thread.SetTop(0)
	l.XMoveTo(thread, l.GetTop())
	vm.pcallDepth++
	err := thread.PCall(thread.GetTop()-1, lua.MultRet, nil)
	vm.pcallDepth--
	l.Push(lua.LBool(err == nil))
	if err == nil {
		thread.XMoveTo(l, thread.GetTop())
		return l.GetTop()
	}
	cause := vm.errorValue(err)
	if table, ok := cause.(*lua.LTable); ok && table.RawGetString("err").Type() == lua.LTString {
		cause = table.RawGetString("err") // as in Redis
	}
	vm.charge(l, EmptyTableBytes+len(lua.LVAsString(cause)))
	l.Push(cause)
	return 2
}

// xpcall is like pcall without arguments, but passes an error to the handler in the second argument and returns the
// handler's result.
func (vm *Interpreter) xpcall(l *lua.LState) int {
	handler := l.CheckFunction(2)
	l.SetTop(1)
	results := vm.pcall(l)
	if l.Get(1) == lua.LFalse {
		l.Replace(2, invoke(l, handler, l.Get(2)))
	}
	return results
}
