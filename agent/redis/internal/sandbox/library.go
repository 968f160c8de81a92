package sandbox

import (
	"fmt"
	"math"
	"math/bits"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// unsupportedGlobals are the globals that Redis provides and the sandbox does not.
var unsupportedGlobals = strings.Fields(
	"cmsgpack struct coroutine load loadstring collectgarbage gcinfo getfenv setfenv")

// parameterKinds says which arguments of a library function are converted to a number (n) or a string (s). The last
// letter also applies to further arguments.
var parameterKinds = map[string]string{
	"byte": "sn", "char": "n", "find": "ssn.", "format": "s.", "gfind": "s", "gmatch": "s", "gsub": "sssn", "len": "s",
	"lower": "s", "match": "ssn", "rep": "sn", "reverse": "s", "sub": "sn", "upper": "s", "concat": ".sn",
	"remove": ".n", "unpack": ".n", "tonumber": ".n", "decode": "s",
}

// coerceArguments makes a function convert its arguments as the original Lua does.
func coerceArguments(library *lua.LTable, name, kinds string) {
	addPrecheck(library, name, func(l *lua.LState) {
		for i := 1; i <= l.GetTop(); i++ {
			switch kind, given := kinds[min(i, len(kinds))-1], l.Get(i).Type(); {
			case kind == 'n' && given == lua.LTString:
				if n, ok := coerceArgument(l, i); ok {
					l.Replace(i, n)
				} else {
					l.Replace(i, lua.LFalse) // an error if the function uses it
				}
			case kind == 's' && given == lua.LTNumber:
				l.Replace(i, lua.LString(Text(l.Get(i))))
			}
		}
	})
}

// openLibraries copies the safe parts of the standard library. Scripts cannot reach the interpreter's own globals.
func (vm *Interpreter) openLibraries(seed uint64) {
	l := vm.state
	for _, open := range []lua.LGFunction{lua.OpenBase, lua.OpenString, lua.OpenTable, lua.OpenMath} {
		invoke(l, l.NewFunction(open))
	}
	for _, name := range []string{
		"_VERSION", "assert", "error", "getmetatable", "ipairs", "next", "pairs", "rawequal", "rawget", "select",
		"setmetatable", "type",
	} {
		vm.globals.RawSetString(name, l.GetGlobal(name))
	}
	l.SetFuncs(vm.globals, map[string]lua.LGFunction{
		"pcall": vm.pcall, "xpcall": vm.xpcall, "unpack": vm.unpack,
	})
	vm.defineFunctions(vm.globals, map[string]Function{"rawset": vm.rawSet, "tonumber": toNumber, "tostring": toString})
	addPrecheck(vm.globals, "setmetatable", func(l *lua.LState) { vm.checkWritable(l) })
	addPrecheck(vm.globals, "tonumber", func(l *lua.LState) { vm.charge(l, len(lua.LVAsString(l.Get(1)))) })
	addPrecheck(vm.globals, "error", func(l *lua.LState) {
		// Limit the level of error(message, level). To find the position of a higher level, the interpreter can recurse once
		// for each tail call.
		const levelMax = 2
		if l.OptInt(2, 1) > levelMax {
			l.Replace(2, lua.LNumber(levelMax))
		}
	})
	addPrecheck(vm.globals, "select", func(l *lua.LState) {
		if n, ok := coerceArgument(l, 1); ok {
			l.Replace(1, n)
		}
	})
	adopt := func(name string) *lua.LTable {
		table := l.GetGlobal(name).(*lua.LTable)
		vm.globals.RawSetString(name, table)
		vm.readOnlyTables[table] = true
		return table
	}
	vm.patchStrings(adopt("string"))
	vm.patchTables(adopt("table"))
	vm.patchMath(adopt("math"), seed)
	vm.openBitLibrary()
	vm.openJSONLibrary()
	vm.DefineUnsupported(adopt("string"), "dump")
	vm.DefineUnsupported(adopt("table"), "foreach foreachi")
	libraries := []*lua.LTable{vm.globals}
	for _, name := range []string{"string", "table", "cjson"} {
		libraries = append(libraries, vm.globals.RawGetString(name).(*lua.LTable))
	}
	for name, kinds := range parameterKinds {
		for _, library := range libraries {
			if library.RawGetString(name) != lua.LNil {
				coerceArguments(library, name, kinds)
			}
		}
	}
}

// addPrecheck makes a library function call check first.
func addPrecheck(library *lua.LTable, name string, check func(*lua.LState)) {
	function := library.RawGetString(name).(*lua.LFunction)
	original := function.GFunction
	function.GFunction = func(l *lua.LState) int {
		check(l)
		return original(l)
	}
}

func toString(l *lua.LState) lua.LValue {
	if l.CheckAny(1).Type() == lua.LTNumber {
		return lua.LString(Text(l.Get(1)))
	}
	return l.ToStringMeta(l.Get(1))
}

// patchMath makes the math library match that of Redis, and gives the script its own random numbers. The generator is
// lrand48, as in Redis.
func (vm *Interpreter) patchMath(library *lua.LTable, seed uint64) {
	const degree = math.Pi / 180
	vm.defineFunctions(library, map[string]Function{
		"deg": func(l *lua.LState) lua.LValue { return checkNumber(l, 1) / degree },
		"rad": func(l *lua.LState) lua.LValue { return checkNumber(l, 1) * degree },
		"log10": func(l *lua.LState) lua.LValue {
			x := float64(checkNumber(l, 1))
			if n := math.Round(math.Log10(x)); math.Pow10(int(n)) == x {
				return lua.LNumber(n) // Log10 is not exact for all powers of ten
			}
			return lua.LNumber(math.Log10(x))
		},
		"randomseed": func(l *lua.LState) lua.LValue {
			seed = uint64(l.CheckInt64(1))<<16 | 0x330e
			return lua.LNil
		},
		"random": func(l *lua.LState) lua.LValue {
			seed = (seed*0x5deece66d + 11) % (1 << 48)
			fraction := float64(seed>>17%math.MaxInt32) / math.MaxInt32
			if l.GetTop() == 0 {
				return lua.LNumber(fraction)
			}
			if l.GetTop() == 1 {
				l.Insert(lua.LNumber(1), 1)
			}
			low, high := int32(l.CheckInt64(1)), int32(l.CheckInt64(2))
			if low > high {
				l.ArgError(1, "interval is empty")
			}
			return lua.LNumber(math.Floor(fraction*float64(high-low+1)) + float64(low))
		},
	})
	library.ForEach(func(name, value lua.LValue) {
		if value.Type() == lua.LTFunction {
			coerceArguments(library, name.String(), "n")
		}
	})
	library.RawSetString("mod", library.RawGetString("fmod"))
	library.RawSetString("huge", lua.LNumber(math.Inf(1)))
}

// openBitLibrary defines the functions of LuaBitOp.
func (vm *Interpreter) openBitLibrary() {
	word := func(l *lua.LState, i int) uint32 {
		return uint32(math.Float64bits(float64(checkNumber(l, i)) + (1<<52 + 1<<51))) // rounds as LuaBitOp does
	}
	unary := func(f func(uint32) uint32) Function {
		return func(l *lua.LState) lua.LValue { return lua.LNumber(int32(f(word(l, 1)))) }
	}
	fold := func(f func(x, y uint32) uint32) Function {
		return func(l *lua.LState) lua.LValue {
			x := word(l, 1)
			for i := 2; i <= l.GetTop(); i++ {
				x = f(x, word(l, i))
			}
			return lua.LNumber(int32(x))
		}
	}
	vm.DefineLibrary("bit", map[string]Function{
		"tobit":   unary(func(x uint32) uint32 { return x }),
		"bnot":    unary(func(x uint32) uint32 { return ^x }),
		"bswap":   unary(bits.ReverseBytes32),
		"band":    fold(func(x, y uint32) uint32 { return x & y }),
		"bor":     fold(func(x, y uint32) uint32 { return x | y }),
		"bxor":    fold(func(x, y uint32) uint32 { return x ^ y }),
		"lshift":  fold(func(x, n uint32) uint32 { return x << (n % 32) }),
		"rshift":  fold(func(x, n uint32) uint32 { return x >> (n % 32) }),
		"arshift": fold(func(x, n uint32) uint32 { return uint32(int32(x) >> (n % 32)) }),
		"rol":     fold(func(x, n uint32) uint32 { return bits.RotateLeft32(x, int(n%32)) }),
		"ror":     fold(func(x, n uint32) uint32 { return bits.RotateLeft32(x, -int(n%32)) }),
		"tohex": func(l *lua.LState) lua.LValue {
			digits, count := fmt.Sprintf("%08x", word(l, 1)), int32(8)
			if l.GetTop() > 1 {
				count = min(max(int32(word(l, 2)), -8), 8)
			}
			if count < 0 {
				digits, count = strings.ToUpper(digits), -count
			}
			return lua.LString(digits[8-count:])
		},
	})
}
