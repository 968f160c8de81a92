package data

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/epaxos/epaxos/clients"
)

func TestLongValuesShowWhereTheyDiffer(t *testing.T) {
	value := func(middle string) *clients.HistoryValue {
		return &clients.HistoryValue{Value: []byte(strings.Repeat("é", 50) + middle + strings.Repeat("x", 50))}
	}
	team, free := value("plan=team;"), value("plan=free;")
	require.Equal(t, `..."éééééplan=team;xxxxxxxxxxxxxxxxxxxx"... (160 bytes)`, formatValue(team, free))
	require.Equal(t, `..."éééééplan=free;xxxxxxxxxxxxxxxxxxxx"... (160 bytes)`, formatValue(free, team))
	require.Equal(t, `"`+strings.Repeat("é", 20)+`"... (160 bytes)`, formatValue(team, team))

	rapid.Check(t, func(t *rapid.T) {
		common := string(rapid.SliceOfN(rapid.Byte(), shownValueBytesMax+1, 200).Draw(t, "common"))
		tail := rapid.SliceOfN(rapid.Byte(), 0, 80)
		a := &clients.HistoryValue{Value: append([]byte(common), tail.Draw(t, "a")...)}
		b := &clients.HistoryValue{Value: append([]byte(common), tail.Draw(t, "b")...)}
		require.Equal(t, string(a.Value) == string(b.Value), formatValue(a, b) == formatValue(b, a))
	})
}
