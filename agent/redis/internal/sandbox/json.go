package sandbox

import (
	"encoding/json"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

const jsonDepthMax = 1000

// openJSON defines the functions of lua-cjson, with its default settings.
func (b *Box) openJSON() {
	null := b.state.NewUserData()
	b.Library("cjson", map[string]Function{
		"encode": func(l *lua.LState) lua.LValue {
			out := b.builder(l)
			out.addJSON(l.CheckAny(1), 0)
			return out.value()
		},
		"decode": func(l *lua.LState) lua.LValue {
			b.pay(l, elementBytes*len(l.CheckString(1)))
			var value any
			if err := json.Unmarshal([]byte(l.CheckString(1)), &value); err != nil {
				l.RaiseError("%v", err)
			}
			return b.fromJSON(l, value, null)
		},
	}).RawSetString("null", null)
}

func (b *Box) fromJSON(l *lua.LState, value any, null lua.LValue) lua.LValue {
	switch value := value.(type) {
	case bool:
		return lua.LBool(value)
	case float64:
		return lua.LNumber(value)
	case string:
		return lua.LString(value)
	case []any:
		b.pay(l, TableBytes)
		table := l.CreateTable(len(value), 0)
		for _, element := range value {
			table.Append(b.fromJSON(l, element, null))
		}
		return table
	case map[string]any:
		b.pay(l, TableBytes)
		table := l.CreateTable(0, len(value))
		for _, key := range slices.Sorted(maps.Keys(value)) {
			table.RawSetString(key, b.fromJSON(l, value[key], null))
		}
		return table
	default:
		return null
	}
}

func (s *builder) addJSON(value lua.LValue, depth int) {
	s.box.pay(s.state, instructionBytes)
	switch value := value.(type) {
	case *lua.LNilType, *lua.LUserData:
		s.add("null")
	case lua.LBool:
		s.add(value.String())
	case lua.LNumber:
		if math.IsNaN(float64(value)) || math.IsInf(float64(value), 0) {
			s.state.RaiseError("Cannot serialise number: must not be NaN or Inf")
		}
		s.add(text(value))
	case lua.LString:
		s.addQuoted(string(value))
	case *lua.LTable:
		if depth == jsonDepthMax {
			s.state.RaiseError("Cannot serialise, excessive nesting")
		}
		s.addTable(value, depth+1)
	default:
		s.state.RaiseError("Cannot serialise %s: type not supported", value.Type())
	}
}

// addQuoted keeps bytes that are not valid UTF-8, unlike package json.
func (s *builder) addQuoted(value string) {
	s.add(`"`)
	for i := range len(value) {
		if short := strings.IndexByte("\"\\/\b\f\n\r\t", value[i]); short >= 0 {
			s.add(`\` + `"\/bfnrt`[short:short+1])
		} else if value[i] < ' ' || value[i] == 0x7f {
			s.add(fmt.Sprintf(`\u%04x`, value[i]))
		} else {
			s.add(value[i : i+1])
		}
	}
	s.add(`"`)
}

func (s *builder) addTable(table *lua.LTable, depth int) {
	length := table.Len()
	array := length > 0
	table.ForEach(func(key, _ lua.LValue) {
		n, _ := key.(lua.LNumber)
		array = array && n >= 1 && n <= lua.LNumber(length) && n == lua.LNumber(int(n))
	})
	separator := ""
	if array {
		s.add("[")
		for i := range length {
			s.add(separator)
			s.addJSON(table.RawGetInt(i+1), depth)
			separator = ","
		}
		s.add("]")
		return
	}
	s.add("{")
	for key, value := table.Next(lua.LNil); key != lua.LNil; key, value = table.Next(key) {
		if !lua.LVCanConvToString(key) {
			s.state.RaiseError("Cannot serialise %s: table key must be a number or string", key.Type())
		}
		s.add(separator)
		s.addQuoted(text(key))
		s.add(":")
		s.addJSON(value, depth)
		separator = ","
	}
	s.add("}")
}
