package diskstore

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

func TestCompactionsYieldToOtherWork(t *testing.T) {
	pacer, ok := testStore(t, 0).db.Opts().Logger.(*compactionPacer)
	require.True(t, ok, "the store does not pace Badger")
	require.IsType(t, &compactionGuard{}, pacer.Logger)
	synctest.Test(t, func(t *testing.T) {
		for busy, want := range map[time.Duration]time.Duration{
			0: 0, time.Millisecond: 2 * time.Millisecond, time.Hour: time.Hour + compactionPauseMax,
		} {
			p := newCompactionPacer(&badgerLogger{})
			p.yield = func() { time.Sleep(busy) }
			began := time.Now()
			p.Debugf(tableBuiltFormat, 0, uint64(1))
			p.Debugf(compactionDoneFormat, 0, 0)
			require.Equal(t, want, time.Since(began))
		}
	})
}
