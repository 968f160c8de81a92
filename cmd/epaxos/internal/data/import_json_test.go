package data

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"testing"
	"testing/iotest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

func readAll(format string, in io.Reader) (all []record, err error) {
	err = jsonSource("f", in, importFormats[format])(context.Background(), func(r record) error {
		all = append(all, r)
		return nil
	})
	return all, err
}

var importSamples = []struct{ format, text, records, err string }{
	{"epaxos", "", "", ""},
	{"epaxos", "\ufeff{\"key\":\"a\",\"value\":\"\"}\r\n\r\n{\n\"key\": {\"base64\":\"/w==\"},\n\"value_base64\": \"AA==\"}", `"a"="" "\xff"="\x00"`, ""},
	{"epaxos", `[{"key":"a","value":"1","version":3}]`, `"a"="1"`, ""},
	{"epaxos", "{\"key\":\"a\",\"value\":\"1\"}\n\n{\"key\":\"b\",\"val", `"a"="1"`, "line 3: the input ends too early"},
	{"epaxos", "{\"key\":\"a\",\"value\":\"1\"}\nput b 2\n\n", `"a"="1"`, "line 2: invalid JSON"},
	{"epaxos", "\n{\"key\":\"a\",\n\"value\":1}\n", "", `line 2: the field "value" has the wrong type`},
	{"epaxos", `{"key":"a","value":"1","tll":"1h"}`, "", `unknown field "tll"`},
	{"epaxos", `{"key":"a","value":"1","ttl":"30"}`, "", "with a unit"},
	{"epaxos", `{"key":"a","value":"1","ttl":"1h","expires":"2100-01-01T00:00:00Z"}`, "", "both"},
	{"epaxos", `{"key":"a","value":"1","expires":"2100-01-01"}`, "", `the field "expires"`},
	{"epaxos", `{"key":"a","value":"1","value":"2"}`, "", "duplicate"},
	{"epaxos", "{\"key\":\"a\",\"value\":\"\xe9\"}", "", "invalid UTF-8"},
	{"epaxos", `{"key":"a"}`, "", `either "value" or "value_base64"`},
	{"epaxos", `{"value":"a"}`, "", `"key" is missing`},
	{"epaxos", `[{"key":"a","flags":0,"value":"MQ=="}]`, "", "--format"},
	{"etcd", `{"header":{"revision":1}}`, "", ""},
	{"etcd", `{"header":{},"kvs":[{"key":"YQ==","version":1},{"key":"Yg==","value":"Mg==","lease":7}],"count":2}`,
		`"a"="" "b"="2"attached to a lease`, ""},
	{"etcd", `{"kvs":[{"key":"YQ=="}],"more":true}`, `"a"=""`, "--limit"},
	{"etcd", `{"kvs":[{"key":"YQ=="}],"more":true} {"kvs":[{"key":"Yg=="}]}`, `"a"="" "b"=""`, ""},
	{"etcd", `{"kvs":[{"key":"YQ=="}`, `"a"=""`, "ends too early"},
	{"etcd", `{"key":"a","value":"1"}`, "", "--format"},
	{"etcd", "", "", "ends too early"},
	{"consul", "[]\n", "", ""},
	{"consul", "[\n\t{\n\t\t\"key\": \"a/\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t},\n\t{\n\t\t\"key\": \"b\",\n\t\t\"value\": \"?\"\n\t}\n]",
		`"a/"=""`, `line 7: the field "value": illegal base64`},
	{"consul", `{"key":"a","value":"MQ=="}`, "", "--format"},
	{"consul", "", "", "ends too early"},
}

func TestImportFormats(t *testing.T) {
	for _, c := range importSamples {
		for _, in := range []io.Reader{strings.NewReader(c.text), iotest.OneByteReader(strings.NewReader(c.text))} {
			all, err := readAll(c.format, in)
			var got []string
			for _, r := range all {
				got = append(got, fmt.Sprintf("%q=%q%s", r.key, r.value, r.leftOut))
			}
			if strings.Join(got, " ") != c.records || (err == nil) != (c.err == "") || !strings.Contains(fmt.Sprint(err), c.err) {
				t.Errorf("%s %q: %s and %v, want %s and %q", c.format, c.text, got, err, c.records, c.err)
			}
		}
	}
}

func TestImportRefusesAnEndlessEntry(t *testing.T) {
	in := strings.NewReader(`{"key":"a","value":"` + strings.Repeat("x", 2*recordBytesMax))
	_, err := readAll("epaxos", in)
	require.ErrorContains(t, err, "line 1: an entry is longer than")
	require.Greater(t, in.Len(), recordBytesMax/2)
}

// TestImportReadsWhatExportPrints also damages one line, whose number the error must have.
func TestImportReadsWhatExportPrints(t *testing.T) {
	pieces := []string{"a", "\n", `"`, `\`, "\x00", "\xff", "é", "\u2028", "\ufeff", "\u0085", "<", "😀", "\xed\xa0\x80"}
	for seed := range uint64(20) {
		random := rand.New(rand.NewPCG(seed, 0))
		text := func(n int) (s string) {
			for range n {
				s += pieces[random.IntN(len(pieces))]
			}
			return s
		}
		want := make([]record, 1+random.IntN(300))
		for i := range want {
			want[i] = record{key: text(1 + random.IntN(4)), value: []byte(text(random.IntN(6)))}
			if random.IntN(2) == 0 {
				want[i].expires = time.UnixMilli(random.Int64N(1 << 42)).UTC()
			}
		}
		var out bytes.Buffer
		e := exporter{Env: &cli.Env{Stdout: &out, Stderr: io.Discard}}
		require.NoError(t, e.print(t.Context(), func(_ context.Context, emit func(record) error) error {
			for _, r := range want {
				require.NoError(t, emit(r))
			}
			return nil
		}))
		got, err := readAll("epaxos", strings.NewReader(out.String()))
		require.NoError(t, err)
		require.Equal(t, want, got, "seed %d", seed)

		lines, bad := strings.Split(out.String(), "\n"), random.IntN(len(want))
		lines[bad] = lines[bad][:1+random.IntN(len(lines[bad])-1)]
		got, err = readAll("epaxos", strings.NewReader(strings.Join(lines, "\n")))
		require.ErrorContains(t, err, fmt.Sprintf("f, line %d:", bad+1), "seed %d", seed)
		require.Len(t, got, bad)
	}
}

// FuzzImport checks that records have a key, and that errors name a line of the input.
func FuzzImport(f *testing.F) {
	for _, c := range importSamples {
		f.Add([]byte(c.text))
	}
	f.Fuzz(func(t *testing.T, content []byte) {
		for format := range importFormats {
			all, err := readAll(format, bytes.NewReader(content))
			for _, r := range all {
				require.NotEmpty(t, r.key)
			}
			if err != nil {
				var line int
				_, _ = fmt.Sscanf(err.Error(), "f, line %d:", &line)
				require.True(t, line >= 1 && line <= 1+bytes.Count(content, []byte("\n")), err)
			}
		}
	})
}
