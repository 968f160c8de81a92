package sandbox

import (
	"fmt"
	"math"
	"math/bits"
	"math/rand/v2"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// openLibraries copies the safe parts of the standard library. Scripts cannot reach the interpreter's own globals.
func (b *Box) openLibraries() {
	l := b.state
	for _, open := range []lua.LGFunction{lua.OpenBase, lua.OpenString, lua.OpenTable, lua.OpenMath} {
		invoke(l, l.NewFunction(open))
	}
	for _, name := range []string{
		"_VERSION", "assert", "error", "getmetatable", "ipairs", "next", "pairs", "rawequal", "rawget", "select",
		"setmetatable", "type", "unpack",
	} {
		b.globals.RawSetString(name, l.GetGlobal(name))
	}
	l.SetFuncs(b.globals, map[string]lua.LGFunction{"pcall": b.protect, "xpcall": b.protectWithHandler})
	b.define(b.globals, map[string]Function{"rawset": b.rawSet, "tonumber": toNumber, "tostring": toString})
	before(b.globals, "setmetatable", func(l *lua.LState) { b.writable(l) })
	before(b.globals, "unpack", func(l *lua.LState) {
		if l.OptNumber(3, lua.LNumber(l.CheckTable(1).Len()))-l.OptNumber(2, 1) >= valuesMax {
			l.RaiseError("too many results to unpack")
		}
	})
	adopt := func(name string) *lua.LTable {
		table := l.GetGlobal(name).(*lua.LTable)
		b.globals.RawSetString(name, table)
		b.readOnly[table] = true
		return table
	}
	b.limitStrings(adopt("string"))
	b.limitTables(adopt("table"))
	b.isolateRandom(adopt("math"))
	b.openBit()
	b.openJSON()
}

// before makes a library function call check first.
func before(library *lua.LTable, name string, check func(*lua.LState)) {
	function := library.RawGetString(name).(*lua.LFunction)
	original := function.GFunction
	function.GFunction = func(l *lua.LState) int {
		check(l)
		return original(l)
	}
}

// toNumber also accepts "1e3" and large integers, unlike the interpreter's function.
func toNumber(l *lua.LState) lua.LValue {
	base := l.OptInt(2, 10)
	if n, ok := l.CheckAny(1).(lua.LNumber); ok && base == 10 {
		return n
	}
	digits := strings.ToLower(strings.TrimSpace(l.ToString(1)))
	if rest, ok := strings.CutPrefix(digits, "0x"); ok && (base == 10 || base == 16) {
		digits, base = rest, 16
	}
	if n, err := strconv.ParseInt(digits, base, 64); err == nil {
		return lua.LNumber(n)
	}
	if n, err := strconv.ParseFloat(digits, 64); err == nil && base == 10 && !strings.Contains(digits, "_") {
		return lua.LNumber(n)
	}
	return lua.LNil
}

func toString(l *lua.LState) lua.LValue {
	if l.CheckAny(1).Type() == lua.LTNumber {
		return lua.LString(text(l.Get(1)))
	}
	return l.ToStringMeta(l.Get(1))
}

func (b *Box) limitTables(library *lua.LTable) {
	before(library, "insert", func(l *lua.LState) {
		if table := b.writable(l); l.GetTop() > 2 {
			b.payForKey(l, table.Len(), lua.LNumber(l.CheckInt(2)))
		}
		b.pay(l, elementBytes)
	})
	before(library, "sort", func(l *lua.LState) {
		less := l.OptFunction(2, nil)
		l.SetTop(1)
		l.Push(l.NewFunction(func(l *lua.LState) int {
			if b.pay(l, instructionBytes); less == nil {
				l.Push(lua.LBool(l.LessThan(l.Get(1), l.Get(2))))
			} else {
				l.Push(invoke(l, less, l.Get(1), l.Get(2)))
			}
			return 1
		}))
	})
	b.define(library, map[string]Function{"concat": func(l *lua.LState) lua.LValue {
		table, separator, out := l.CheckTable(1), l.ToString(2), b.builder(l)
		for i, last := l.OptInt(3, 1), l.OptInt(4, table.Len()); i <= last; i++ {
			element := table.RawGet(lua.LNumber(i))
			if !lua.LVCanConvToString(element) {
				l.RaiseError("invalid value (%s) at index %d in table for 'concat'", element.Type(), i)
			}
			if out.add(text(element)); i < last {
				out.add(separator)
			}
		}
		return out.value()
	}})
}

// isolateRandom gives the script its own generator. The interpreter would use that of the process.
func (b *Box) isolateRandom(library *lua.LTable) {
	source := rand.NewPCG(rand.Uint64(), 0)
	b.define(library, map[string]Function{
		"randomseed": func(l *lua.LState) lua.LValue {
			source.Seed(math.Float64bits(float64(l.CheckNumber(1))), 0)
			return lua.LNil
		},
		"random": func(l *lua.LState) lua.LValue {
			if l.GetTop() == 0 {
				return lua.LNumber(rand.New(source).Float64())
			}
			if l.GetTop() == 1 {
				l.Insert(lua.LNumber(1), 1)
			}
			low, high := int64(l.CheckNumber(1)), int64(l.CheckNumber(2))
			if high-low+1 <= 0 {
				l.ArgError(1, "interval is empty")
			}
			return lua.LNumber(low + rand.New(source).Int64N(high-low+1))
		},
	})
}

// openBit defines the functions of LuaBitOp.
func (b *Box) openBit() {
	word := func(l *lua.LState, i int) uint32 { return uint32(int64(math.RoundToEven(float64(l.CheckNumber(i))))) }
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
	b.Library("bit", map[string]Function{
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
			digits, count := fmt.Sprintf("%08x", word(l, 1)), min(max(l.OptInt(2, 8), -8), 8)
			if count < 0 {
				digits, count = strings.ToUpper(digits), -count
			}
			return lua.LString(digits[8-count:])
		},
	})
}
