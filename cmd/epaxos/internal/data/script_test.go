package data

import (
	"encoding/json"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
	"github.com/epaxos/epaxos/internal/kvjson"
	"github.com/epaxos/epaxos/verification/hostile"
)

// TestParseScript parses each transaction as lines of text and as JSON, and expects the same result.
func TestParseScript(t *testing.T) {
	for _, c := range []struct{ name, lines, json string }{
		{"value", "if a = 1", `{"if": [{"key": "a", "value": "1"}]}`},
		{"relation", "if a != 1\nif a < 2\nif a > 0",
			`{"if": [{"key":"a","relation":"!=","value":"1"},{"key":"a","relation":"<","number":2},
			{"key":"a","relation":">","number":0}]}`},
		{"bytes", "if-bytes a >= x1\nif-bytes a <= y", `{"if": [{"key":"a","relation":">=","value":"x1"},{"key":"a","relation":"<=","value":"y"}]}`},
		{"digits", "if-bytes a != 10\nif a < 010", `{"if": [{"key":"a","relation":"!=","value":"10"},{"key":"a","relation":"<","number":10}]}`},
		{"version", "if-version a > 3", `{"if": [{"key": "a", "relation": ">", "version": 3}]}`},
		{"branches", "then put a 1\nelse del a\nthen get b\nthen incr c\nelse incr c -2",
			`{"then": [{"op":"put","key":"a","value":"1"}, {"op":"get","key":"b"}, {"op":"incr","key":"c"}],
			"else": [{"op":"del","key":"a"}, {"op":"incr","key":"c","delta":-2}]}`},
		{"existence", "if-exists a\nif-absent b", `{"if": [{"key":"a","exists":true}, {"key":"b","exists":false}]}`},
		{"leases", "if-lease a = 07000000000000000000000000000000\nif-lease b != -\nthen put a 1 under 02000000000000000000000000000000\nelse swap a under\n",
			`{"if": [{"key":"a","lease":"07000000000000000000000000000000"}, {"key":"b","relation":"!=","lease":"-"}],
			"then": [{"op":"put","key":"a","value":"1","lease":"02000000000000000000000000000000"}], "else": [{"op":"swap","key":"a","value":"under"}]}`},
		{"count", "if-count q/ < 9", `{"if": [{"prefix":"q/","relation":"<","count":9}]}`},
		{"more operations",
			"then put-if-absent a 1\nthen append a 2\nthen swap a 3\nthen take a\nthen add n\nthen add n -2",
			`{"then": [{"op":"put-if-absent","key":"a","value":"1"}, {"op":"append","key":"a","value":"2"},
			{"op":"swap","key":"a","value":"3"}, {"op":"take","key":"a"}, {"op":"add","key":"n"},
			{"op":"add","key":"n","delta":-2}]}`},
		{"reverse ranges", "then range q/ reverse\nthen range q/ 10 reverse\nthen range reverse",
			`{"then": [{"op":"range","prefix":"q/","reverse":true}, {"op":"range","prefix":"q/","limit":10,"reverse":true},
			{"op":"range","prefix":"reverse"}]}`},
		{"ranges", "then range q/\nthen range \"\" 5\nelse del-range q/",
			`{"then": [{"op":"range","prefix":"q/"}, {"op":"range","prefix":"","limit":5}],
			"else": [{"op":"del-range","prefix":"q/"}]}`},
		{"blanks", "\n\t then  put \t a 1 # comment\r\n# comment\n", `{"then": [{"op":"put","key":"a","value":"1"}]}`},
		{"quotes", `then put "a b" "x\ty # \""`, `{"then": [{"op":"put","key":"a b","value":"x\ty # \""}]}`},
		{"empty value", `then put a ""`, `{"then": [{"op":"put","key":"a","value":""}]}`},
		{"bytes", `then put a "\xff\x00"`, `{"then": [{"op":"put","key":"a","value_base64":"/wA="}]}`},
		{"hash inside a word", "then put a b#c", `{"then": [{"op":"put","key":"a","value":"b#c"}]}`},
	} {
		lines, err := parseTxn("x", []byte(c.lines))
		if err != nil {
			t.Errorf("%s: lines: %v", c.name, err)
			continue
		}
		body, err := parseTxn("x", []byte(" \n"+c.json))
		if err != nil {
			t.Errorf("%s: JSON: %v", c.name, err)
			continue
		}
		a, _ := json.Marshal(lines)
		b, _ := json.Marshal(body)
		if string(a) != string(b) {
			t.Errorf("%s: lines mean %s, JSON means %s", c.name, a, b)
		}
	}
}

func TestParseScriptRefused(t *testing.T) {
	for _, c := range []struct{ text, says string }{
		{"", "is empty"},
		{"# nothing", "is empty"},
		{"{}", "is empty"},
		{"put a b", `x:1:1: unknown word "put"`},
		{"then put a 1\nor", "x:2:1: unknown word"},
		{"then", "missing operation"},
		{"then paint a", `x:1:6: unknown operation "paint": must be one of add, append, del, del-range, enqueue, expire, get`},
		{"then put a", "x:1:11: wrong number of arguments for put"},
		{"then put a two words", "x:1:16: wrong number of arguments for put: see"},
		{"then get a b", "wrong number of arguments for get"},
		{"# first\n  then incr a b", `x:2:15: "b" is not a whole number`},
		{"then incr a 9223372036854775808", "is not a whole number"},
		{"if a", "if requires a key, a relation and a value"},
		{"if 日本 ~ b", `x:1:7: relation "~"`},
		{"if-version a = x", `version "x"`},
		{"if-version a = -1", `version "-1"`},
		{`then put "a b`, "x:1:10: \"a b is not a valid quoted string"},
		{`then put "a"b c`, "missing space"},
		{`then put "\q" c`, "is not a valid quoted string"},
		{"{\"then\": [{\"op\": \"get\",\n\"key\": \"a\"}]} x", "x:2:15: invalid JSON: invalid character 'x' after"},
		{"{\n \"unless\": []}", `x:2:2: invalid JSON: at "/unless": unknown field`},
		{`{"then": [{"op": "get", "key": "a", "value": "b"}]}`, "get does not support value"},
		{`{"then": [{"op": "put", "key": "a"}]}`, "requires either value or value_base64"},
		{`{"then": [{"op": "put", "key": "a", "value": "b", "value_base64": "Yg=="}]}`, "requires either"},
		{`{"else": [{"op": "del", "key": "a", "delta": 1}]}`, "del does not support delta"},
		{`{"else": [{"op": "swap", "key": "a"}]}`, "operation 1 of else"},
		{`{"if": [{"key": "a"}]}`, "exactly one of value, value_base64, number, version"},
		{`{"if": [{"key": "a", "value": "b", "version": 1}]}`, "exactly one of"},
		{`{"if": [{"key": "a", "relation": "==", "value": "b"}]}`, `relation "=="`},
		{"if-lease a = b", `lease "b"`},
		{"if-lease a < 1.1", "must be = or !="},
		{"then put a b under c", `lease "c"`},
		{"then put a b over 1.1", "wrong number of arguments for put"},
		{"then append a b under 1.1", "wrong number of arguments for append"},
		{`{"then": [{"op": "get", "key": "a", "lease": "1.1"}]}`, "get does not support lease"},
		{"if-exists a b", "if-exists requires a key;"},
		{"if-count q/ = x", `count "x" is not a whole number`},
		{"then del-range a reverse", "wrong number of arguments"},
		{"then range a x", `"x" is not a whole number`},
		{"then range a -1", "range does not support limit -1"},
		{"then take a b", "wrong number of arguments for take"},
		{"then add a 1 2", "wrong number of arguments for add"},
		{`{"if": [{"key": "a", "exists": true, "relation": ">"}]}`, "exists does not support a relation"},
		{`{"if": [{"prefix": "a", "value": "b"}]}`, "does not support prefix"},
		{`{"if": [{"prefix": "a", "from": "b", "count": 1}]}`, "must begin with the prefix"},
		{`{"then": [{"op": "range", "key": "a"}]}`, "range does not support key"},
		{`{"then": [{"op": "range", "prefix": "a", "to": "b"}]}`, "use either"},
		{`{"then": [{"op": "get", "prefix": "a"}]}`, "get does not support prefix"},
		{`{"then": [{"op": "del-range", "prefix": "a", "limit": 1}]}`, "del-range does not support limit"},
		{`{"then": [{"op": "put", "key": "a", "value_base64": "?"}]}`, "invalid JSON"},
	} {
		s, err := parseTxn("x", []byte(c.text))
		if err == nil || !strings.Contains(err.Error(), c.says) {
			t.Errorf("%q: %+v, %v, want an error about %q", c.text, s, err, c.says)
		}
		if _, ok := errors.AsType[*cli.UsageError](err); err != nil && !ok {
			t.Errorf("%q: %v is not about usage", c.text, err)
		}
	}
}

func TestConditionsTestWhatTheySay(t *testing.T) {
	refused := map[string]string{
		"if a = 1\nthen put a 2\nif b = 1\nthen put b 2": "x:3:1: a condition applies to the whole transaction",
		"if name != 'ann'": "x:1:12: ' would be a part of the word",
		"if name != “ann”": "“ would be a part of the word",
		"then expire a":    "needs a transaction in JSON",
	}
	for _, limit := range []string{"10.00", "10,00", "1e3", "0x10", "$10", "$LIMIT", "ten", `""`, `"10 "`, "9223372036854775808"} {
		for _, relation := range []string{"<", "<=", ">", ">="} {
			refused["if balance "+relation+" "+limit] = "compares whole numbers"
		}
	}
	for text, says := range refused {
		if s, err := parseTxn("x", []byte(text)); err == nil || !strings.Contains(err.Error(), says) {
			t.Errorf("%q: %+v, %v, want an error about %q", text, s, err, says)
		}
	}
}

// FuzzParseScript checks that the parser neither panics nor uses too much memory, and that it only accepts complete
// transactions.
func FuzzParseScript(f *testing.F) {
	for _, seed := range []string{
		"if a = 1\nthen put \"b\\x00\" 2\nelse incr c -3", `{"if":[{"key":"a","version":0}],"then":[{"op":"get","key":"a"}]}`,
		"if a < 1\nthen get a", "# nothing\n\n", "if-version a > 18446744073709551615\nthen del a", "then put \"a\"b c", "then", "if a ~ b\nelse get x",
		`{"else":[{"op":"incr","key":"a","delta":-9223372036854775808},{"op":"put","key":"b","value_base64":"/w=="}]} `,
		"\u2028then\u00a0get\u3000a", `{"if":null,"then":[null]}`,
		"if-count \"\" > 3\nif-absent b\nthen range a 4\nthen del-range a\nelse swap a b\nelse add n",
		`{"if":[{"count":1,"from":"a"},{"key":"k","exists":false}],"then":[{"op":"range","from":"a","to":"b","limit":1}]}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		hostile.CheckAllocations(t, hostile.AllocFactor, len(content), func() { _, _ = parseTxn("x", content) })
		s, err := parseTxn("x", content)
		if err != nil {
			if _, ok := errors.AsType[*cli.UsageError](err); !ok {
				t.Errorf("%v is not about usage", err)
			}
			return
		}
		for _, c := range s.If {
			others := []bool{c.Number != nil, c.Version != nil, c.Exists != nil, c.Count != nil, c.Lease != nil}
			if kvjson.Relations[c.Relation] == 0 || c.CountSetFields()+len(slices.DeleteFunc(others, func(set bool) bool { return !set })) != 1 {
				t.Errorf("violation of integrity: accepted %+v", c)
			}
		}
		s.Build(new(clients.Client).Txn(t.Context()))
	})
}

// TestParseLease parses lease IDs.
func TestParseLease(t *testing.T) {
	for text, want := range map[string]clients.LeaseID{"-": {}, strings.Repeat("0a", 16): {10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10, 10}} {
		if got, err := kvjson.ParseLease(text); err != nil || got != want {
			t.Errorf("%q is lease %v, %v", text, got, err)
		}
	}
	if _, err := kvjson.ParseLease("none"); !errors.Is(err, kvjson.ErrInvalidLease) {
		t.Errorf("no lease: %v", err)
	}
}
