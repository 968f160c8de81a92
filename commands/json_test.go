package commands

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"
)

func TestKeepIgnored(t *testing.T) {
	for name, c := range map[string]struct{ stored, seen, next, want string }{
		"a new member":               {`{"a":1,"new":[2]}`, `{"a":1}`, `{"a":5}`, `{"a":5,"new":[2]}`},
		"a nested one":               {`{"a":{"b":1,"new":2}}`, `{"a":{"b":1}}`, `{"a":{"b":3}}`, `{"a":{"b":3,"new":2}}`},
		"a removed member":           {`{"a":{"new":1},"b":2}`, `{"a":{},"b":2}`, `{"b":2}`, `{"b":2}`},
		"another case":               {`{"count":1,"new":2}`, `{"Count":1}`, `{"Count":2}`, `{"Count":2,"new":2}`},
		"keys of a map":              {`{"a":1,"A":2}`, `{"A":2,"a":1}`, `{"a":1}`, `{"a":1}`},
		"an omitted zero":            {`{"n":0,"new":1}`, `{}`, `{"n":4}`, `{"n":4,"new":1}`},
		"one in another case":        {`{"n":0,"new":1}`, `{}`, `{"N":4}`, `{"N":4,"new":1}`},
		"a large number":             {`{"new":12345678901234567890123}`, `{}`, `{}`, `{"new":12345678901234567890123}`},
		"another kind":               {`{"new":1}`, `{}`, `null`, `null`},
		"moved elements":             {`[{"a":1,"new":7},{"a":2,"new":8}]`, `[{"a":1},{"a":2}]`, `[{"a":2},{"a":3},{"a":1}]`, `[{"a":2,"new":8},{"a":3},{"a":1,"new":7}]`},
		"a removed element":          {`[{"a":1,"new":7},{"a":2,"new":8}]`, `[{"a":1},{"a":2}]`, `[{"a":2}]`, `[{"a":2,"new":8}]`},
		"a changed old one":          {`[{"a":1},{"a":2,"new":8}]`, `[{"a":1},{"a":2}]`, `[{"a":9},{"a":2}]`, `[{"a":9},{"a":2,"new":8}]`},
		"a changed element":          {`[{"a":1,"new":7}]`, `[{"a":1}]`, `[{"a":2}]`, ""},
		"one of two that look alike": {`[{"a":1,"new":7},{"a":1,"new":8}]`, `[{"a":1},{"a":1}]`, `[{"a":1}]`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			got, err := keepIgnoredMembers([]byte(c.stored), []byte(c.seen), []byte(c.next))
			if c.want == "" {
				require.ErrorIs(t, err, errElementChanged)
				return
			}
			require.NoError(t, err)
			require.Equal(t, c.want, string(got))
		})
	}
}

// An older program that writes back what it has read must leave a record as the newer one has stored it.
func TestUnchangedRecordKeepsEverything(t *testing.T) {
	type oldPart struct{ A int8 }
	type newPart struct{ A, B int8 }
	type record[Part any] struct {
		One   Part
		Maybe *Part
		List  [][]Part
		ByKey map[int8]Part
	}
	rapid.Check(t, func(t *rapid.T) {
		stored, err := json.Marshal(rapid.Make[record[newPart]]().Draw(t, "record"))
		require.NoError(t, err)
		var old record[oldPart]
		require.NoError(t, json.Unmarshal(stored, &old))
		seen, err := json.Marshal(old)
		require.NoError(t, err)
		got, err := keepIgnoredMembers(stored, seen, seen)
		require.NoError(t, err)
		require.JSONEq(t, string(stored), string(got))
	})
}
