package data

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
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

const (
	begin = `{"key":"","value":"(epaxos export ...)"}` + "\n"
	end   = `{"key":"","value":"(... epaxos export)"}` + "\n"

	etcdA, etcdB, etcdC = `{"key":"YQ==","value":"MQ=="}`, `{"key":"Yg==","value":"Mg=="}`, `{"key":"Yw=="}`
	etcdFirstPage       = `{"kvs":[` + etcdA + `],"more":true,"count":3}`
)

var importSamples = []struct{ format, text, records, err string }{
	{"epaxos", "", "", "the input is empty"},
	{"epaxos", "\ufeff\r\n", "", "the input is empty"},
	{"epaxos", "[]", "", ""},
	{"epaxos", begin + end, "", ""},
	{"epaxos", end + begin + `{"key":"a","value":"1"}`, `"a"="1"`, ""},
	{"epaxos", `{"key":"x/","value":"(epaxos export ...)","ttl":"1h"}` + end, "", ""},
	{"epaxos", begin + begin + end, "", "its last line is missing"},
	{"epaxos", `{"key":"a","value":"1"}` + end, `"a"="1"`, "its first line is missing"},
	{"epaxos", `{"key":"","value":"(EPAXOS EXPORT ...)"}`, "", "remove them with jq"},
	{"epaxos", `{"key":"a","value":"1","ttl":""}`, "", "with a unit"},
	{"epaxos", `{"key":"a","value":"1","value_base64":null,"ttl":null,"expires":null}`, `"a"="1"`, ""},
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
	{"etcd", `{"header":{"revision":"2"},"kvs":[{"key":"YQ==","value":"MQ==","version":"1","lease":"0"},
		{"key":"Yg==","lease":"7587869427432935434"}],"count":"2"}`, `"a"="1" "b"=""attached to a lease`, ""},
	{"etcd", "[" + etcdC + "," + etcdA + "]", `"c"="" "a"="1"`, ""},
	{"etcd", etcdC + "\n" + etcdA + `{"key":"Yg==","value":null,"lease":7.5e+18}`, `"c"="" "a"="1" "b"=""attached to a lease`, ""},
	{"etcd", `{"kvs":[` + etcdA + `],"count":9}`, `"a"="1"`, ""}, // filtered with jq
	{"etcd", etcdFirstPage, `"a"="1"`, "--limit"},
	{"etcd", etcdFirstPage + `{"kvs":[` + etcdB + `],"count":1}`, `"a"="1" "b"="2"`, "--limit"},
	{"etcd", etcdFirstPage + `{"header":{}}`, `"a"="1"`, "--limit"},
	{"etcd", etcdFirstPage + `{"kvs":[` + etcdB + `],"more":true,"count":2}{"kvs":[` + etcdC + `],"count":1}`, `"a"="1" "b"="2" "c"=""`, ""},
	{"etcd", etcdFirstPage + `{"kvs":[` + etcdA + "," + etcdB + "," + etcdC + `],"count":3}`, `"a"="1" "a"="1" "b"="2" "c"=""`, ""},
	{"etcd", `{"header":{},"count":3}`, "", "--count-only"},
	{"etcd", `{"kvs":[` + etcdC + `],"count":1}`, "", "--keys-only"},
	{"etcd", `{"kvs":[` + etcdA + `]}{"kvs":[` + etcdC + `]}{"kvs":[` + etcdB + `]}`, `"a"="1"`, "--keys-only"},
	{"etcd", "[" + etcdC + "][" + etcdA + "]", "", "--keys-only"},
	{"etcd", etcdC, "", "--keys-only"},
	{"etcd", `{"kvs":[{"key":"Yw==","value":""}]}`, `"c"=""`, ""},
	{"etcd", `{"kvs":[` + etcdA, `"a"="1"`, "ends too early"},
	{"etcd", `{"kvs":[` + etcdA + ",\n" + `{"key":"Yg==","lease":"x"}]}`, `"a"="1"`, `line 2: the field "lease": must be a number`},
	{"etcd", `{"error":"etcdserver: permission denied","code":7}`, "", `unknown field "error"`},
	{"etcd", `{}`, "", `"key" is missing`},
	{"etcd", `{"key":"a","value":"1"}`, "", "--format"},
	{"etcd", "", "", "the input is empty"},
	{"consul", "[]\n", "", ""},
	{"consul", "[\n\t{\n\t\t\"key\": \"a/\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t},\n\t{\n\t\t\"key\": \"b\",\n\t\t\"value\": \"?\"\n\t}\n]",
		`"a/"=""`, `line 7: the field "value" must be base64`},
	{"consul", `[{"LockIndex":1,"Key":"a/","Flags":0,"Value":null,"Session":"x","CreateIndex":7,"ModifyIndex":7}]`, `"a/"=""`, ""},
	{"consul", `{"key":"a","value":"MQ==","namespace":"default","partition":"default"}`, `"a"="1"`, ""},
	{"consul", `[{"key":"a","value":"MQ==","namespace":"shop"}]`, "", `namespace or partition "shop"`},
	{"consul", `[{"key":"a"}]`, "", `"value" is missing`},
	{"consul", `["a/","a/b"]`, "", "not a JSON object"},
	{"consul", "", "", "the input is empty"},
}

func TestImportFormats(t *testing.T) {
	for _, c := range importSamples {
		for _, in := range []io.Reader{strings.NewReader(c.text), iotest.OneByteReader(strings.NewReader(c.text))} {
			all, err := readAll(c.format, in)
			var got []string
			for _, r := range all {
				got = append(got, fmt.Sprintf("%q=%q%s", r.key, r.value, r.leftOutReason))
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

func TestImportHoldsBackFewKeys(t *testing.T) {
	in := strings.NewReader(strings.Repeat(etcdC, 2*etcdPendingKeysMax))
	all, err := readAll("etcd", in)
	require.ErrorIs(t, err, errEtcdKeysOnly)
	require.Empty(t, all)
	require.NotZero(t, in.Len())
}

// export returns the output of an export whose source ends with err.
func export(records []record, err error) string {
	var out strings.Builder
	e := exporter{Env: &cli.Env{Stdout: &out, Stderr: io.Discard}}
	_ = e.writeExport(context.Background(), func(_ context.Context, emit func(record) error) error {
		for _, r := range records {
			_ = emit(r)
		}
		return err
	})
	return out.String()
}

func TestIncompleteExportNeverImports(t *testing.T) {
	records := []record{{key: "a", value: []byte("1")}, {key: "b", value: []byte(exportEndMark)}, {key: "c", value: []byte(exportBeginMark)}}
	whole := export(records, nil)
	var broken []string
	for n := range len(whole) - 1 { // without its last newline, it still has everything
		broken = append(broken, whole[:n], whole[n+1:])
	}
	for n := range len(records) + 1 {
		failed := export(records[:n], io.ErrClosedPipe)
		broken = append(broken, failed, whole+failed, failed+whole, failed+failed)
	}
	for _, text := range broken {
		_, err := readAll("epaxos", strings.NewReader(text))
		require.Error(t, err, text)
	}

	require.ElementsMatch(t, []byte(exportBeginMark), []byte(exportEndMark), "a search for a letter would only find one mark")
	lines := strings.SplitAfter(whole, "\n")
	for text, want := range map[string][]record{
		whole: records, whole + whole: slices.Concat(records, records),
		lines[1]:                       records[:1],  // grep
		lines[0] + lines[2] + lines[4]: records[1:2], // grep -v
		strings.Join(lines[1:4], ""):   records,      // an export without marks
	} {
		got, err := readAll("epaxos", strings.NewReader(text))
		require.NoError(t, err, text)
		require.Equal(t, want, got)
	}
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
		out := export(want, nil)
		got, err := readAll("epaxos", strings.NewReader(out))
		require.NoError(t, err)
		require.Equal(t, want, got, "seed %d", seed)

		lines, bad := strings.Split(out, "\n"), 1+random.IntN(len(want))
		lines[bad] = lines[bad][:1+random.IntN(len(lines[bad])-1)]
		got, err = readAll("epaxos", strings.NewReader(strings.Join(lines, "\n")))
		require.ErrorContains(t, err, fmt.Sprintf("f, line %d:", bad+1), "seed %d", seed)
		require.Len(t, got, bad-1)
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
