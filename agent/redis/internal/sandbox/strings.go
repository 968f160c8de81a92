package sandbox

import (
	"cmp"
	"fmt"
	"regexp"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

const caseBit = 'a' - 'A'

// meteredBuilder charges the budget for a string while it grows.
type meteredBuilder struct {
	interp *Interpreter
	state  *lua.LState
	text   strings.Builder
}

func (vm *Interpreter) newBuilder(l *lua.LState) *meteredBuilder {
	return &meteredBuilder{interp: vm, state: l}
}

func (b *meteredBuilder) add(part string) {
	b.interp.reserveStringCopies(b.text.Len() + len(part))
	b.interp.charge(b.state, 2*len(part)+1)
	b.text.WriteString(part)
}

func (b *meteredBuilder) value() lua.LValue { return lua.LString(b.text.String()) }

func (vm *Interpreter) patchStrings(library *lua.LTable) {
	vm.defineFunctions(library, map[string]Function{
		"format": vm.format, "lower": vm.flipCase('u'), "upper": vm.flipCase('l'), "gmatch": vm.gmatch, "gfind": vm.gmatch,
		"sub": func(l *lua.LState) lua.LValue {
			return lua.LString(substring(l.CheckString(1), l.CheckInt(2), l.OptInt(3, -1)))
		},
	})
	vm.state.SetFuncs(library, map[string]lua.LGFunction{
		"gsub": vm.gsub, "find": vm.find, "match": vm.match,
		"byte": func(l *lua.LState) int {
			part := substring(l.CheckString(1), l.OptInt(2, 1), l.OptInt(3, l.OptInt(2, 1)))
			for i := range len(part) {
				l.Push(lua.LNumber(part[i]))
			}
			return len(part)
		},
	})
	addPrecheck(library, "reverse", func(l *lua.LState) { vm.charge(l, 3*len(l.CheckString(1))) })
	addPrecheck(library, "char", func(l *lua.LState) {
		for i := 1; i <= l.GetTop(); i++ {
			vm.charge(l, 1)
			if uint(l.CheckInt(i)) > 255 {
				l.ArgError(i, "invalid value")
			}
		}
	})
	addPrecheck(library, "rep", func(l *lua.LState) {
		length := int(min(float64(len(l.CheckString(1)))*float64(max(l.CheckInt(2), 0)), 1<<28))
		vm.charge(l, length) // first, so that a string above the budget gets that error
		vm.reserveStringCopies(length)
		vm.charge(l, 0) // raises the error if there was no room
	})
	methods := vm.newReadOnlyTable(arithmeticMetamethods())
	methods.RawSetString("__index", library)
	vm.state.SetMetatable(lua.LString(""), methods)
}

// truncateAtNUL returns the part of a string that a C function sees.
func truncateAtNUL(s string) string {
	s, _, _ = strings.Cut(s, "\x00")
	return s
}

// absolutePosition converts a position that may count from the end.
func absolutePosition(s string, i int) int {
	if i < 0 {
		return max(i+len(s)+1, 0)
	}
	return i
}

func startOffset(s string, first int) int { return min(max(absolutePosition(s, first)-1, 0), len(s)) }

func substring(s string, first, last int) string {
	end := min(absolutePosition(s, last), len(s))
	return s[min(startOffset(s, first), end):end]
}

func (vm *Interpreter) flipCase(class byte) Function {
	return func(l *lua.LState) lua.LValue {
		vm.charge(l, 2*len(l.CheckString(1)))
		s := []byte(l.CheckString(1))
		for i, c := range s {
			if inClass(class, c) {
				s[i] ^= caseBit
			}
		}
		return lua.LString(s)
	}
}

func (vm *Interpreter) find(l *lua.LState) int {
	subject, pattern := l.CheckString(1), l.CheckString(2)
	start := startOffset(subject, l.OptInt(3, 1))
	if !l.ToBool(4) && strings.ContainsAny(truncateAtNUL(pattern), "^$*+?.([%-") {
		m := vm.newMatcher(l)
		m.nextStart = start
		if m.search() {
			return push(l, lua.LNumber(m.start+1), lua.LNumber(m.end)) + push(l, m.captureValues()[:len(m.captures)]...)
		}
	} else if i := vm.indexOf(l, subject[start:], pattern); i >= 0 {
		return push(l, lua.LNumber(start+i+1), lua.LNumber(start+i+len(pattern)))
	}
	return push(l, lua.LNil)
}

// indexOf is like strings.Index, but charges the budget. strings.Index itself can take quadratic time for a long
// pattern, so it only searches for the beginning.
func (vm *Interpreter) indexOf(l *lua.LState, subject, pattern string) int {
	head := pattern[:min(len(pattern), 32)]
	for at := 0; ; at++ {
		skipped := strings.Index(subject[at:], head)
		if skipped < 0 {
			vm.charge(l, len(subject)-at)
			return -1
		}
		vm.charge(l, skipped+len(pattern))
		at += skipped
		if strings.HasPrefix(subject[at:], pattern) {
			return at
		}
	}
}

func (vm *Interpreter) match(l *lua.LState) int {
	m := vm.newMatcher(l)
	m.nextStart = startOffset(m.subject, l.OptInt(3, 1))
	if m.search() {
		return push(l, m.captureValues()...)
	}
	return push(l, lua.LNil)
}

// gmatch implements string.gmatch, in which "^" is an ordinary character.
func (vm *Interpreter) gmatch(l *lua.LState) lua.LValue {
	vm.charge(l, EmptyTableBytes)
	m := vm.newMatcher(l)
	m.pattern, m.anchored = truncateAtNUL(l.CheckString(2)), false
	return l.NewFunction(func(l *lua.LState) int {
		m.state = l
		if m.search() {
			return push(l, m.captureValues()...)
		}
		return 0
	})
}

// gsub implements string.gsub.
func (vm *Interpreter) gsub(l *lua.LState) int {
	l.CheckTypes(3, lua.LTString, lua.LTTable, lua.LTFunction)
	m, out := vm.newMatcher(l), vm.newBuilder(l)
	count, end := 0, 0
	for limit := l.OptInt(4, len(m.subject)+1); count < limit && m.search(); count++ {
		replacement := vm.gsubReplacement(l, m)
		if lua.LVIsFalse(replacement) {
			replacement = m.wholeMatch()
		}
		m.require(lua.LVCanConvToString(replacement), "invalid replacement value")
		out.add(m.subject[end:m.start])
		out.add(Text(replacement))
		end = m.end
	}
	out.add(m.subject[end:])
	return push(l, out.value(), lua.LNumber(count))
}

func (vm *Interpreter) gsubReplacement(l *lua.LState, m *matcher) lua.LValue {
	switch source := l.Get(3).(type) {
	case *lua.LTable:
		m.captures = m.captures[:min(len(m.captures), 1)] // the others may be unclosed
		return l.GetTable(source, m.captureValues()[0])
	case *lua.LFunction:
		return invoke(l, source, m.captureValues()...)
	}
	out := vm.newBuilder(l)
	for template := l.CheckString(3); ; {
		literal, rest, found := strings.Cut(template, "%")
		rest = cmp.Or(rest, "\x00") // Lua reads the end of the C string
		out.add(literal)
		switch {
		case !found:
			return out.value()
		case !inClass('d', rest[0]):
			out.add(rest[:1])
		case rest[0] == '0', rest[0] == '1' && len(m.captures) == 0:
			out.add(Text(m.wholeMatch()))
		default:
			out.add(Text(m.capture(int(rest[0] - '1'))))
		}
		template = rest[1:]
	}
}

var (
	formatDirective = regexp.MustCompile(`^%|^[-+ #0]{0,5}\d{0,2}(\.\d{0,2})?[cdiouxXeEfgGqs]`)
	quoteEscaper    = strings.NewReplacer(`"`, `\"`, `\`, `\\`, "\n", "\\\n", "\r", `\r`, "\x00", `\000`)
)

// format implements string.format. The interpreter's function accepts any width, and does not convert arguments.
func (vm *Interpreter) format(l *lua.LState) lua.LValue {
	out := vm.newBuilder(l)
	for template, arg := l.CheckString(1), 2; ; arg++ {
		literal, rest, found := strings.Cut(template, "%")
		out.add(literal)
		if !found {
			return out.value()
		}
		spec := formatDirective.FindString(rest)
		if spec == "" {
			l.RaiseError("invalid option to 'format'")
		}
		template = rest[len(spec):]
		if spec == "%" {
			out.add("%")
			arg--
		} else {
			out.add(vm.formatArgument(l, arg, "%"+spec[:len(spec)-1], spec[len(spec)-1:]))
		}
	}
}

// formatArgument formats argument arg for one directive of string.format. It works around the differences between Go's
// verbs and those of C.
func (vm *Interpreter) formatArgument(l *lua.LState, arg int, options, verb string) string {
	l.CheckTypes(arg, lua.LTString, lua.LTNumber)
	s, precise := Text(l.Get(arg)), strings.Contains(options, ".")
	switch {
	case verb == "q":
		vm.charge(l, len(`\000`)*len(s))
		return `"` + quoteEscaper.Replace(s) + `"`
	case verb == "s" && !precise && len(s) >= 100:
		return s
	case verb == "s":
		return pad(options, truncateAtNUL(s))
	}
	switch n := checkNumber(l, arg); {
	case strings.Contains(options, "#"), !isFinite(n),
		strings.Contains("ouxX", verb) && strings.ContainsAny(options, "+ "):
		vm.Abort(l, "the format "+options+verb+" is not supported for "+Text(n))
		return ""
	case verb == "c":
		options, _, _ = strings.Cut(options, ".")
		return truncateAtNUL(pad(options, string([]byte{byte(int32(n))})))
	case verb == "d", verb == "i":
		return fmt.Sprintf(options+"d", int64(n))
	case strings.Contains("ouxX", verb):
		unsigned := uint64(n)
		if n < 0 {
			unsigned = uint64(int64(n))
		}
		return fmt.Sprintf(options+strings.Replace(verb, "u", "d", 1), unsigned)
	case precise:
		return fmt.Sprintf(options+verb, float64(n))
	default:
		return fmt.Sprintf(options+".6"+verb, float64(n))
	}
}

// pad applies a width and a precision in bytes. Package fmt counts runes, so it only formats a placeholder.
func pad(options, s string) string {
	shape := strings.ReplaceAll(fmt.Sprintf(options+"s", strings.Repeat("x", min(len(s), 100))), "0", " ")
	kept := strings.TrimSpace(shape)
	return strings.Replace(shape, kept, s[:len(kept)], 1)
}
