package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestPrintable(t *testing.T) {
	for _, c := range []struct{ value, shown string }{
		{"plain", "plain"}, {"two words", "two words"}, {"日本", "日本"}, {`in"side`, `in"side`},
		{"", `""`}, {"-", `"-"`}, {`"quoted"`, `"\"quoted\""`}, {" edge", `" edge"`}, {"a\tb", `"a\tb"`},
		{"\x1b[31mred", `"\x1b[31mred"`}, {"\xff", `"\xff"`}, {"right\u202eleft", `"right\u202eleft"`},
	} {
		if got := Printable([]byte(c.value)); got != c.shown {
			t.Errorf("%q is shown as %s, want %s", c.value, got, c.shown)
		}
	}
}

func TestJSONEscapesAllControlCharacters(t *testing.T) {
	var out strings.Builder
	require.NoError(t, PrintJSONLine(&out, []string{"\x1b\x7f\u009b31m", "é<"}))
	require.Equal(t, `["\u001b\u007f\u009b31m","é<"]`+"\n", out.String())
}
