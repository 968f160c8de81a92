package sandbox

import (
	"strings"

	lua "github.com/yuin/gopher-lua"
)

const (
	noMatch         = -1
	captureUnclosed = -1 // the end of a capture before its ")"
	capturePosition = -2 // the end of the capture "()"
)

// characterClasses contains the first and last bytes of the ranges in each class.
var characterClasses = [256]string{
	'a': "azAZ", 'c': "\x00\x1f\x7f\x7f", 'd': "09", 'l': "az", 'p': "!/:@[`{~", 's': "\t\r  ", 'u': "AZ",
	'w': "azAZ09", 'x': "afAF09", 'z': "\x00\x00",
}

// matcher matches the patterns of Lua 5.1, and charges the budget for each step. The interpreter's matcher cannot be
// stopped.
type matcher struct {
	interp           *Interpreter
	state            *lua.LState
	subject, pattern string
	anchored         bool
	start, end       int // bounds of the last match
	nextStart        int // where the next search starts
	captures         []capture
}

type capture struct{ start, end int }

func (vm *Interpreter) newMatcher(l *lua.LState) *matcher {
	m := &matcher{interp: vm, state: l, subject: l.CheckString(1)}
	m.pattern, m.anchored = strings.CutPrefix(truncateAtNUL(l.CheckString(2)), "^")
	if len(m.pattern) > patternBytesMax {
		vm.Abort(l, "a pattern can have at most 1 KiB")
	}
	return m
}

// search finds the next match.
func (m *matcher) search() bool {
	for m.nextStart <= len(m.subject) {
		m.start, m.captures = m.nextStart, m.captures[:0]
		m.end = m.match(m.start, m.pattern)
		m.nextStart = max(m.end, m.start+1)
		if m.anchored {
			m.nextStart = len(m.subject) + 1
		}
		if m.end != noMatch {
			return true
		}
	}
	return false
}

// match matches the pattern p at offset i of the subject. It returns the end of the match, or noMatch.
func (m *matcher) match(i int, p string) int {
	m.interp.charge(m.state, 1)
	switch {
	case p == "", p == "$" && i == len(m.subject):
		return i
	case p == "$":
		return noMatch
	case strings.HasPrefix(p, "()"):
		return m.openCapture(capture{i, capturePosition}, p[2:])
	case p[0] == '(':
		return m.openCapture(capture{i, captureUnclosed}, p[1:])
	case p[0] == ')':
		return m.closeCapture(i, p[1:])
	case strings.HasPrefix(p, "%b"):
		return m.matchBalanced(i, p[2:])
	case strings.HasPrefix(p, "%f"):
		m.require(strings.HasPrefix(p, "%f["), "missing '[' after '%f' in pattern")
		if set, rest := m.splitItem(p[2:]); !m.accepts(set, i-1) && m.accepts(set, i) {
			return m.match(i, rest)
		}
		return noMatch
	case len(p) > 1 && p[0] == '%' && inClass('d', p[1]):
		earlier, ok := m.capture(int(p[1]) - '1').(lua.LString)
		m.interp.charge(m.state, len(earlier))
		if ok && strings.HasPrefix(m.subject[i:], string(earlier)) {
			return m.match(i+len(earlier), p[2:])
		}
		return noMatch
	default:
		return m.matchQuantified(i, p)
	}
}

// matchQuantified matches a pattern that starts with an item and an optional quantifier.
func (m *matcher) matchQuantified(i int, p string) int {
	item, rest := m.splitItem(p)
	least, most := i+1, i+1
	switch rest[:min(len(rest), 1)] {
	case "?":
		least, rest = i, rest[1:]
	case "+":
		most, rest = len(m.subject), rest[1:]
	case "*":
		least = i
		most = len(m.subject)
		rest = rest[1:]
	case "-":
		for ; ; i++ {
			if end := m.match(i, rest[1:]); end != noMatch || i == len(m.subject) || !m.accepts(item, i) {
				return end
			}
		}
	}
	for i < min(most, len(m.subject)) && m.accepts(item, i) {
		i++
	}
	for ; i >= least; i-- {
		if end := m.match(i, rest); end != noMatch {
			return end
		}
	}
	return noMatch
}

func (m *matcher) openCapture(c capture, p string) int {
	m.require(len(m.captures) < capturesMax, "too many captures")
	m.captures = append(m.captures, c)
	end := m.match(c.start, p)
	if end == noMatch {
		m.captures = m.captures[:len(m.captures)-1]
	}
	return end
}

func (m *matcher) closeCapture(i int, p string) int {
	n := len(m.captures) - 1
	for n >= 0 && m.captures[n].end != captureUnclosed {
		n--
	}
	m.require(n >= 0, "invalid pattern capture")
	m.captures[n].end = i
	end := m.match(i, p)
	if end == noMatch {
		m.captures[n].end = captureUnclosed
	}
	return end
}

func (m *matcher) matchBalanced(i int, p string) int {
	m.require(len(p) >= 2, "unbalanced pattern")
	for depth := 0; i < len(m.subject); i++ {
		m.interp.charge(m.state, 1)
		switch {
		case depth > 0 && m.subject[i] == p[1]:
			depth--
			if depth == 0 {
				return m.match(i+1, p[2:])
			}
		case m.subject[i] == p[0]:
			depth++
		case depth == 0:
			return noMatch
		}
	}
	return noMatch
}

// splitItem splits a pattern after its first character, class or set.
func (m *matcher) splitItem(p string) (item, rest string) {
	n := 1
	switch p[0] {
	case '%':
		n++
	case '[':
		if strings.HasPrefix(p, "[^") {
			n++
		}
		for first := n; n < len(p) && (n == first || p[n] != ']'); n++ {
			if p[n] == '%' {
				n++
			}
		}
		n++
	}
	m.require(n <= len(p), "malformed pattern")
	return p[:n], p[n:]
}

// accepts reports whether byte i matches an item. The bytes around the subject are zero.
func (m *matcher) accepts(item string, i int) bool {
	var c byte
	if i >= 0 && i < len(m.subject) {
		c = m.subject[i]
	}
	m.interp.charge(m.state, 1)
	if item[0] == '%' {
		return inClass(item[1], c)
	} else if item[0] != '[' {
		return item == "." || item[0] == c
	}
	set, negated := strings.CutPrefix(item[1:], "^")
	found := false
	for len(set) > 1 && !found { // it ends with "]"
		switch {
		case set[0] == '%':
			found, set = inClass(set[1], c), set[2:]
		case len(set) > 3 && set[1] == '-':
			found, set = set[0] <= c && c <= set[2], set[3:]
		default:
			found, set = set[0] == c, set[1:]
		}
	}
	return found != negated
}

func inClass(class, c byte) bool {
	ranges, negated := characterClasses[class|caseBit], class&caseBit == 0
	if ranges == "" {
		return class == c
	}
	for ; ranges != ""; ranges = ranges[2:] {
		if ranges[0] <= c && c <= ranges[1] {
			return !negated
		}
	}
	return negated
}

func (m *matcher) capture(n int) lua.LValue {
	m.require(n >= 0 && n < len(m.captures) && m.captures[n].end != captureUnclosed, "invalid capture index")
	c := m.captures[n]
	if c.end == capturePosition {
		return lua.LNumber(c.start + 1)
	}
	return lua.LString(m.subject[c.start:c.end])
}

func (m *matcher) wholeMatch() lua.LValue { return lua.LString(m.subject[m.start:m.end]) }

// captureValues returns the captures, or the whole match if there are none.
func (m *matcher) captureValues() (values []lua.LValue) {
	m.interp.charge(m.state, arrayEntryBytes*(len(m.captures)+1))
	if len(m.captures) == 0 {
		return []lua.LValue{m.wholeMatch()}
	}
	for n := range m.captures {
		values = append(values, m.capture(n))
	}
	return values
}

func (m *matcher) require(condition bool, message string) {
	if !condition {
		m.state.RaiseError("%s", message)
	}
}
