package sandbox

import (
	"fmt"
	"regexp"
	"strings"

	lua "github.com/yuin/gopher-lua"
	"github.com/yuin/gopher-lua/pm"
)

const (
	patternBytesMax = 1024
	matchStepsMax   = 1e9 // a few seconds
	matchBytes      = 128 // for each byte of the subject: the matcher is recursive, and collects all matches
)

// builder pays for a string while it grows.
type builder struct {
	box   *Box
	state *lua.LState
	text  strings.Builder
}

func (b *Box) builder(l *lua.LState) *builder { return &builder{box: b, state: l} }

func (s *builder) add(part string) {
	s.box.pay(s.state, 2*len(part)+1)
	s.text.WriteString(part)
}

func (s *builder) value() lua.LValue { return lua.LString(s.text.String()) }

func (b *Box) limitStrings(library *lua.LTable) {
	b.define(library, map[string]Function{"format": b.format})
	b.state.SetFuncs(library, map[string]lua.LGFunction{"gsub": b.substitute})
	for _, name := range []string{"lower", "upper", "reverse"} {
		before(library, name, func(l *lua.LState) { b.pay(l, 3*len(l.CheckString(1))) })
	}
	before(library, "char", func(l *lua.LState) { b.pay(l, l.GetTop()) })
	before(library, "sub", func(l *lua.LState) { numeric(l, 2, 3) })
	before(library, "rep", func(l *lua.LState) {
		numeric(l, 2)
		b.pay(l, int(min(float64(len(l.CheckString(1)))*float64(max(l.CheckInt(2), 0)), 1<<30)))
	})
	for _, name := range []string{"match", "gmatch", "gsub"} { // gfind is the same function as gmatch
		before(library, name, b.checkPattern)
	}
	before(library, "find", func(l *lua.LState) {
		if l.SetTop(4); !l.ToBool(4) {
			b.checkPattern(l)
		}
	})
}

// numeric converts arguments from strings to numbers, which the interpreter does not do for integer parameters.
func numeric(l *lua.LState, positions ...int) {
	for _, i := range positions {
		if l.Get(i).Type() == lua.LTString {
			l.Replace(i, l.CheckNumber(i))
		}
	}
}

// patternItem matches an escape, a set or a single character in a Lua pattern.
var patternItem = regexp.MustCompile(`(?s)%b..|%.|\[[^\]%]+\]|.`)

// checkPattern rejects a match that could take too long, because the matcher cannot be interrupted. In the worst case,
// it tries all ways to divide the subject between the repetitions of the pattern.
func (b *Box) checkPattern(l *lua.LState) {
	subject, pattern := l.CheckString(1), l.CheckString(2)
	if len(pattern) > patternBytesMax {
		l.RaiseError("a pattern can have at most %d bytes", patternBytesMax)
	}
	b.pay(l, len(subject)*(matchBytes+16*strings.Count(pattern, "(")))
	steps, repetitions := float64(len(pattern)/8+1), 0
	if !strings.HasPrefix(pattern, "^") {
		repetitions++
	}
	for _, item := range patternItem.FindAllString(pattern, -1) {
		switch {
		case item == "?":
			steps *= 2
		case strings.Contains("*+-", item), len(item) > 1 && item[0] == '%' && strings.Contains("b123456789", item[1:2]):
			repetitions++
		}
	}
	for k := 1; k <= repetitions; k++ {
		steps *= float64(len(subject)+k) / float64(k)
	}
	if steps > matchStepsMax {
		l.RaiseError("the pattern has too many repetitions for a string of %d bytes", len(subject))
	}
}

// substitute implements string.gsub. The interpreter's function copies the whole string for each match.
func (b *Box) substitute(l *lua.LState) int {
	subject, limit := l.CheckString(1), l.OptInt(4, -1)
	matches, err := pm.Find(l.CheckString(2), []byte(subject), 0, limit)
	if err != nil {
		l.RaiseError("%v", err)
	}
	if limit == 0 {
		matches = nil
	}
	out, end := b.builder(l), 0
	for _, m := range matches {
		var captures []lua.LValue // the whole match comes first
		for i := 0; i < m.CaptureLength(); i += 2 {
			if m.IsPosCapture(i) {
				captures = append(captures, lua.LNumber(m.Capture(i)))
			} else {
				captures = append(captures, lua.LString(subject[m.Capture(i):m.Capture(i+1)]))
			}
		}
		if len(captures) == 1 {
			captures = append(captures, captures[0])
		}
		out.add(subject[end:m.Capture(0)])
		replacement := b.replacement(l, captures)
		if lua.LVIsFalse(replacement) {
			replacement = captures[0]
		}
		out.add(text(replacement))
		end = m.Capture(1)
	}
	out.add(subject[end:])
	l.Push(out.value())
	l.Push(lua.LNumber(len(matches)))
	return 2
}

func (b *Box) replacement(l *lua.LState, captures []lua.LValue) lua.LValue {
	switch source := l.Get(3).(type) {
	case *lua.LTable:
		return l.GetTable(source, captures[1])
	case *lua.LFunction:
		return invoke(l, source, captures[1:]...)
	}
	out := b.builder(l)
	for template := l.CheckString(3); ; {
		literal, rest, _ := strings.Cut(template, "%")
		switch out.add(literal); {
		case rest == "":
			return out.value()
		case rest[0] < '0' || rest[0] > '9':
			out.add(rest[:1])
		case int(rest[0]-'0') < len(captures):
			out.add(text(captures[rest[0]-'0']))
		default:
			l.RaiseError("invalid capture index")
		}
		template = rest[1:]
	}
}

var (
	directive = regexp.MustCompile(`^[-+ #0]{0,5}\d{0,2}(\.\d{0,2})?[%cdiouxXeEfgGqs]`)
	quoter    = strings.NewReplacer(`"`, `\"`, `\`, `\\`, "\n", "\\\n", "\r", `\r`, "\x00", `\000`)
)

// format implements string.format. The interpreter's function accepts any width, and does not convert arguments.
func (b *Box) format(l *lua.LState) lua.LValue {
	out := b.builder(l)
	for template, arg := l.CheckString(1), 2; ; arg++ {
		literal, rest, found := strings.Cut(template, "%")
		if out.add(literal); !found {
			return out.value()
		}
		spec := directive.FindString(rest)
		if spec == "" {
			l.RaiseError("invalid option to 'format'")
		}
		template = rest[len(spec):]
		switch options, verb := "%"+spec[:len(spec)-1], spec[len(spec)-1:]; verb {
		case "%":
			out.add("%")
			arg--
		case "c":
			out.add(string([]byte{byte(l.CheckNumber(arg))}))
		case "d", "i", "u":
			out.add(fmt.Sprintf(options+"d", int64(l.CheckNumber(arg))))
		case "o", "x", "X":
			out.add(fmt.Sprintf(options+verb, uint64(int64(l.CheckNumber(arg)))))
		case "q":
			out.add(`"` + quoter.Replace(l.CheckString(arg)) + `"`)
		case "s":
			out.add(fmt.Sprintf(options+verb, text(l.CheckAny(arg))))
		default:
			if !strings.Contains(options, ".") {
				options += ".6"
			}
			out.add(fmt.Sprintf(options+verb, float64(l.CheckNumber(arg))))
		}
	}
}
