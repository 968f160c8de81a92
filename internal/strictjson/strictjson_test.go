package strictjson_test

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/strictjson"
	"github.com/epaxos/epaxos/verification/hostile"
)

type Inner struct {
	Text string `json:"text"`
}

type document struct {
	Inner
	Count  *uint8              `json:"count"`
	Delta  int64               `json:"delta"`
	Share  float64             `json:"share"`
	Flag   bool                `json:"flag"`
	Bytes  []byte              `json:"bytes"`
	Pair   [2]int              `json:"pair"`
	Due    time.Time           `json:"due"`
	Parts  []*document         `json:"parts"`
	ByName map[string]document `json:"by_name"`
}

var decoders = []func([]byte, any, int) error{strictjson.Unmarshal, strictjson.UnmarshalV1}

func TestErrorsNameTheFieldAndTheCause(t *testing.T) {
	long := strings.Repeat("\x7f", 1<<20)
	for input, want := range map[string]string{
		``:                               `unexpected EOF`,
		`[]`:                             `must be an object`,
		`{} {}`:                          `after top-level value`,
		`{"txet": ""}`:                   `at "/txet": unknown field`,
		`{"text": "", "text": ""}`:       `at "/text": duplicate`,
		`{"text": "\ud800"}`:             `invalid surrogate`,
		"{\"text\": \"\xff\"}":           `invalid UTF-8`,
		`{"text": 1}`:                    `at "/text": must be a string`,
		`{"count": -1}`:                  `at "/count": must be a whole number that is not negative`,
		`{"count": 256}`:                 `at "/count": the number is out of range`,
		`{"delta": 1.5}`:                 `at "/delta": must be a whole number`,
		`{"share": "1"}`:                 `at "/share": must be a number`,
		`{"flag": 0}`:                    `at "/flag": must be true or false`,
		`{"bytes": 0}`:                   `at "/bytes": must be a string in base64`,
		`{"bytes": "?"}`:                 `at "/bytes": illegal base64`,
		`{"pair": [1, 2, 3]}`:            `at "/pair": too many`,
		`{"due": 1}`:                     `at "/due": must be a string`,
		`{"parts": [{"parts": {}}]}`:     `at "/parts/0/parts": must be a list`,
		`{"` + long + `": 1}`:            `unknown field`,
		`{"due": "` + long + `"}`:        `at "/due": parsing time`,
		strings.Repeat(`{"parts":[`, 17): `nested in 32 levels`,
	} {
		for _, decode := range decoders {
			err := decode([]byte(input), new(document), 100)
			require.ErrorContains(t, err, want, "%.50s", input)
			require.Less(t, len(err.Error()), 1000)
			require.NotRegexp(t, `Go |document|json:`, err.Error())
		}
	}
}

func TestNullAndCase(t *testing.T) {
	for _, input := range []string{`null`, `{"count": null}`, `{"bytes": null}`, `{"parts": [null]}`, `{"TEXT": ""}`} {
		require.Error(t, strictjson.Unmarshal([]byte(input), new(document), 1), input)
		require.NoError(t, strictjson.UnmarshalV1([]byte(input), new(document), 1), input)
	}
	require.NoError(t, strictjson.Unmarshal([]byte(`{"parts": null}`), new(document), 0))
	require.ErrorContains(t, strictjson.UnmarshalV1([]byte(`{"text": "", "Text": ""}`), new(document), 0), "duplicate")
}

func TestDecodingStopsAtTheLimit(t *testing.T) {
	const five = `{"text": "[,]", "parts": [{"pair": [1, 2]}], "by_name": {"a": {"flag": true}, "b": {}}}`
	for _, decode := range decoders {
		require.NoError(t, decode([]byte(five), new(document), 5))
		require.ErrorContains(t, decode([]byte(five), new(document), 4), `can have 4 in all`)
		var d document
		require.Error(t, decode([]byte(`{"parts": [`+strings.Repeat("{},", 100_000)+`{}]}`), &d, 10))
		require.LessOrEqual(t, len(d.Parts), 11)
	}
}

func TestFieldsThatAreSet(t *testing.T) {
	d := document{Text: "a", Count: new(uint8(0)), Bytes: []byte{}}
	set := maps.Collect(strictjson.FieldsOf[document]().NonZero(&d))
	require.Equal(t, []string{"bytes", "count", "text"}, slices.Sorted(maps.Keys(set)))
}

func FuzzUnmarshal(f *testing.F) {
	f.Add([]byte(`{"count": 1, "parts": [{"due": "2026-01-02T03:04:05Z"}], "by_name": {"a": {"bytes": "/w=="}}}`))
	f.Fuzz(func(t *testing.T, input []byte) {
		for _, decode := range decoders {
			var err error
			hostile.CheckAllocations(t, hostile.AllocFactor, len(input), func() { err = decode(input, new(document), 10) })
			if e, ok := errors.AsType[*strictjson.Error](err); err != nil {
				require.True(t, ok && e.Offset <= int64(len(input)) && len(e.Error()) < 2000, err)
			}
		}
	})
}
