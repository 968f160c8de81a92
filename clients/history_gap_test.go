package clients

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Rule H13. One voter lacks the slots up to 5, and has restarted late. The other has no journal, so it lacks all up to
// 9, and does not know when they begin. Its last save was earlier.
func TestGapOnlyHasWhatAllVotersLack(t *testing.T) {
	page := func(slot epaxos.Slot, from, to uint64) *wire.HistoryResult {
		token := wire.WatchToken{Delivered: wire.InstanceSet{Epoch: 1}}
		token.Delivered.AddRange(1, 1, slot)
		return &wire.HistoryResult{Gap: &wire.HistoryGap{FromMillis: from, ToMillis: to}, Token: wire.AppendWatchToken(nil, &token)}
	}
	want := wire.HistoryGap{FromMillis: 2000, ToMillis: 7000}

	short, long := page(5, 2000, 8000), page(9, 0, 7000)
	require.False(t, narrowGaps(short, long), "violation of watch: it skips changes that a voter has")
	require.Equal(t, want, *short.Gap)

	short, long = page(5, 0, 8000), page(9, 2000, 7000)
	require.True(t, narrowGaps(long, short), "violation of watch: it skips changes that a voter has")
	require.Equal(t, want, *short.Gap, "violation of watch: the gap includes changes that another voter has shown")
}
