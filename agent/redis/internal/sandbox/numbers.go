package sandbox

import (
	"errors"
	"math"
	"strconv"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

const spaces = " \t\n\v\f\r"

// coerceNumber converts a value as C's strtod does. The interpreter uses the syntax of Go, in which "010" is 8.
func coerceNumber(value lua.LValue) (lua.LNumber, bool) {
	s, ok := value.(lua.LString)
	if !ok {
		n, ok := value.(lua.LNumber)
		return n, ok
	}
	digits := strings.Trim(truncateAtNUL(string(s)), spaces)
	if strings.EqualFold(digits, "-nan") {
		return lua.LNumber(math.Copysign(math.NaN(), -1)), true
	}
	if strings.ContainsAny(digits, "xX") && !strings.ContainsAny(digits, "pP") {
		digits += "p0"
	}
	n, err := strconv.ParseFloat(digits, 64)
	return lua.LNumber(n), !errors.Is(err, strconv.ErrSyntax) && !strings.Contains(digits, "_")
}

// coerceArgument is like coerceNumber, but charges for reading a string, which cannot be interrupted.
func coerceArgument(l *lua.LState, i int) (lua.LNumber, bool) {
	if s, ok := l.Get(i).(lua.LString); ok {
		l.Context().(*meteredContext).chargeOrRaise(l, len(s))
	}
	return coerceNumber(l.Get(i))
}

func checkNumber(l *lua.LState, i int) lua.LNumber {
	n, ok := coerceArgument(l, i)
	if !ok {
		l.TypeError(i, lua.LTNumber)
	}
	return n
}

func toNumber(l *lua.LState) lua.LValue {
	base := l.OptInt(2, 10)
	if base == 10 {
		if n, ok := coerceNumber(l.CheckAny(1)); ok {
			return n
		}
		return lua.LNil
	}
	l.CheckString(1)
	if base < 2 || base > 36 {
		l.ArgError(2, "base out of range")
	}
	digits, negative := strings.CutPrefix(strings.Trim(truncateAtNUL(Text(l.Get(1))), spaces), "-")
	if !negative {
		digits = strings.TrimPrefix(digits, "+")
	}
	if base == 16 && len(digits) >= 2 && strings.EqualFold(digits[:2], "0x") {
		digits = digits[2:]
	}
	n, err := strconv.ParseUint(digits, base, 64)
	if errors.Is(err, strconv.ErrSyntax) {
		return lua.LNil
	} else if negative && err == nil {
		n = -n // as strtoul does
	}
	return lua.LNumber(n)
}

func isFinite(n lua.LNumber) bool { return math.Abs(float64(n)) <= math.MaxFloat64 }

// FormatNumber formats a number like %g in C.
func FormatNumber(n lua.LNumber, precision int) string {
	s := strings.ToLower(strings.TrimPrefix(strconv.FormatFloat(float64(n), 'g', precision, 64), "+"))
	if s == "nan" && math.Signbit(float64(n)) {
		return "-nan"
	}
	return s
}

// arithmeticMetamethods returns the operators as metamethods, for strings.
func arithmeticMetamethods() map[string]Function {
	methods := map[string]Function{"__unm": func(l *lua.LState) lua.LValue { return -checkNumber(l, 1) }}
	for event, compute := range map[string]func(x, y float64) float64{
		"__add": func(x, y float64) float64 { return x + y },
		"__sub": func(x, y float64) float64 { return x - y },
		"__mul": func(x, y float64) float64 { return x * y },
		"__div": func(x, y float64) float64 { return x / y },
		"__mod": func(x, y float64) float64 { return x - float64(math.Floor(x/y)*y) }, // rounds differently from math.Mod
		"__pow": math.Pow,
	} {
		methods[event] = func(l *lua.LState) lua.LValue {
			for i := 1; i <= 2; i++ {
				if table, ok := l.Get(i).(*lua.LTable); ok && l.GetMetaField(table, event) != lua.LNil {
					return invoke(l, l.GetMetaField(table, event), l.Get(1), l.Get(2))
				}
			}
			return lua.LNumber(compute(float64(checkNumber(l, 1)), float64(checkNumber(l, 2))))
		}
	}
	return methods
}
