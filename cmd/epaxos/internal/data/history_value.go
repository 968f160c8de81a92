package data

import (
	"fmt"
	"unicode/utf8"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/cmd/epaxos/internal/cli"
)

// How the tables of history and undo show two values of a key side by side.

const (
	// shownValueBytesMax keeps a change on about one line. Of a longer value, we show excerptBytes, which begin
	// excerptContextBytes before the first difference. That usually includes the name of a field.
	shownValueBytesMax  = 60
	excerptBytes        = 40
	excerptContextBytes = 15
)

// formatValue formats a value that stands beside another one. Both may be nil. The note "(not kept)" follows a quoted
// text, so that no stored value can be mistaken for it.
func formatValue(v, other *clients.HistoryValue) string {
	switch {
	case v == nil:
		return "-"
	case v.NotKept:
		return `""... (not kept)`
	case len(v.Value) <= shownValueBytesMax:
		return cli.Printable(v.Value)
	}
	begin := 0
	if other != nil {
		begin = runeStart(v.Value, max(firstDifference(v.Value, other.Value)-excerptContextBytes, 0))
	}
	end := runeStart(v.Value, min(begin+excerptBytes, len(v.Value)))
	return fmt.Sprintf("%s%q%s (%d bytes)",
		cli.Choose(begin > 0, "...", ""), v.Value[begin:end], cli.Choose(end < len(v.Value), "...", ""), len(v.Value))
}

// firstDifference returns the length of the common prefix of two values, or 0 if they are equal.
func firstDifference(a, b []byte) int {
	i := 0
	for i < min(len(a), len(b)) && a[i] == b[i] {
		i++
	}
	if i == len(a) && i == len(b) {
		return 0
	}
	return i
}

// runeStart moves an offset back to the beginning of its character, if the value is UTF-8.
func runeStart(value []byte, offset int) int {
	for back := range min(utf8.UTFMax, offset+1) {
		if i := offset - back; i == len(value) || utf8.RuneStart(value[i]) {
			return i
		}
	}
	return offset
}
