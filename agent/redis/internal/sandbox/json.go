package sandbox

import (
	"encoding/json"
	"fmt"
	"regexp"
	"strings"

	lua "github.com/yuin/gopher-lua"
)

// openJSONLibrary defines the functions of lua-cjson, with its default settings.
func (vm *Interpreter) openJSONLibrary() {
	null := vm.state.NewUserData()
	library := vm.DefineLibrary("cjson", map[string]Function{
		"encode": func(l *lua.LState) lua.LValue {
			out := vm.newBuilder(l)
			out.addJSON(l.CheckAny(1), 0)
			return out.value()
		},
		"decode": func(l *lua.LState) lua.LValue {
			vm.charge(l, arrayEntryBytes*len(l.CheckString(1)))
			d := jsonDecoder{interp: vm, state: l, null: null, rest: l.CheckString(1)}
			value := d.decodeValue(0)
			d.require(d.skipToken("") && truncateAtNUL(d.rest) == "")
			return value
		},
	})
	library.RawSetString("null", null)
	vm.DefineUnsupported(library, `new encode_sparse_array encode_max_depth decode_max_depth encode_number_precision
encode_keep_buffer encode_invalid_numbers decode_invalid_numbers`)
}

// jsonDecoder decodes JSON into Lua values. It accepts what lua-cjson accepts, unlike package json: any bytes in
// strings, and the numbers of C.
type jsonDecoder struct {
	interp *Interpreter
	state  *lua.LState
	null   lua.LValue
	rest   string
}

// jsonEscape matches an escape other than half of a surrogate pair.
var jsonEscape = regexp.MustCompile(`(?i)^\\(ud[89ab]..\\ud[c-f]..|ud[0-7]..|u[^d]...|[^u])`)

func (d *jsonDecoder) require(valid bool) {
	if !valid {
		d.state.RaiseError("invalid JSON before %.20q", d.rest)
	}
}

func (d *jsonDecoder) skipToken(token string) (found bool) {
	d.rest, found = strings.CutPrefix(strings.TrimLeft(d.rest, " \t\r\n"), token)
	return found
}

func (d *jsonDecoder) decodeValue(depth int) lua.LValue {
	switch {
	case d.skipToken("null"):
		return d.null
	case d.skipToken("true"):
		return lua.LTrue
	case d.skipToken("false"):
		return lua.LFalse
	case d.skipToken(`"`):
		return d.decodeString()
	case d.skipToken("["):
		return d.decodeTable("]", depth+1)
	case d.skipToken("{"):
		return d.decodeTable("}", depth+1)
	}
	end := strings.IndexAny(d.rest, ",]}")
	if end < 0 {
		end = len(d.rest)
	}
	n, ok := coerceNumber(lua.LString(d.rest[:end]))
	d.require(ok && d.rest[0] != '.')
	d.rest = d.rest[end:]
	return n
}

func (d *jsonDecoder) decodeTable(end string, depth int) lua.LValue {
	d.require(depth <= jsonDepthMax)
	d.interp.charge(d.state, EmptyTableBytes)
	table := d.state.CreateTable(0, 1)
	for i := 1; !d.skipToken(end); i++ {
		d.require(i == 1 || d.skipToken(","))
		var key lua.LValue = lua.LNumber(i)
		if end == "}" {
			d.require(d.skipToken(`"`))
			key = d.decodeString()
			d.require(d.skipToken(":"))
		}
		table.RawSet(key, d.decodeValue(depth))
	}
	return table
}

func (d *jsonDecoder) decodeString() lua.LValue {
	for out := d.interp.newBuilder(d.state); ; {
		i := strings.IndexAny(d.rest, "\"\\\x00")
		d.require(i >= 0)
		out.add(d.rest[:i])
		d.rest = d.rest[i:]
		if d.skipToken(`"`) {
			return out.value()
		}
		escape, character := jsonEscape.FindString(d.rest[:min(len(d.rest), 12)]), ""
		d.require(escape != "" && json.Unmarshal([]byte(`"`+escape+`"`), &character) == nil)
		out.add(character)
		d.rest = d.rest[len(escape):]
	}
}

func (b *meteredBuilder) addJSON(value lua.LValue, depth int) {
	b.interp.charge(b.state, instructionCostBytes)
	switch value := value.(type) {
	case *lua.LNilType, *lua.LUserData:
		b.add("null")
	case lua.LBool:
		b.add(value.String())
	case lua.LNumber:
		if !isFinite(value) {
			b.state.RaiseError("Cannot serialise number: must not be NaN or Inf")
		}
		b.add(Text(value))
	case lua.LString:
		b.addQuoted(string(value))
	case *lua.LTable:
		if depth == jsonDepthMax {
			b.state.RaiseError("Cannot serialise, excessive nesting")
		}
		b.addTable(value, depth+1)
	default:
		b.state.RaiseError("Cannot serialise %s: type not supported", value.Type())
	}
}

// addQuoted appends value as a JSON string. It keeps bytes that are not valid UTF-8, unlike package json.
func (b *meteredBuilder) addQuoted(value string) {
	b.add(`"`)
	for i := range len(value) {
		if short := strings.IndexByte("\"\\/\b\f\n\r\t", value[i]); short >= 0 {
			b.add(`\` + `"\/bfnrt`[short:short+1])
		} else if value[i] < ' ' || value[i] == 0x7f {
			b.add(fmt.Sprintf(`\u%04x`, value[i]))
		} else {
			b.add(value[i : i+1])
		}
	}
	b.add(`"`)
}

func (b *meteredBuilder) addTable(table *lua.LTable, depth int) {
	length := 0
	count := 0
	array := true
	table.ForEach(func(key, _ lua.LValue) {
		n, _ := key.(lua.LNumber)
		length = max(length, int(n))
		count++
		array = array && n >= 1 && n == lua.LNumber(int(n))
	})
	separator := ""
	if array && count > 0 {
		if length > max(10, 2*count) {
			b.state.RaiseError("Cannot serialise table: excessively sparse array")
		}
		b.add("[")
		for i := range length {
			b.add(separator)
			b.addJSON(table.RawGetInt(i+1), depth)
			separator = ","
		}
		b.add("]")
		return
	}
	b.add("{")
	for key, value := table.Next(lua.LNil); key != lua.LNil; key, value = table.Next(key) {
		if !lua.LVCanConvToString(key) {
			b.state.RaiseError("Cannot serialise %s: table key must be a number or string", key.Type())
		}
		b.add(separator)
		b.addQuoted(Text(key))
		b.add(":")
		b.addJSON(value, depth)
		separator = ","
	}
	b.add("}")
}
