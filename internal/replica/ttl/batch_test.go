package ttl

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestRequestDoesNotWaitForTheBatchesOfTheBacklog(t *testing.T) {
	var keys []string
	for i := range 3 * batchesMax * wire.TimersPerExpireMax {
		keys = append(keys, fmt.Sprint("a/", i))
	}
	ts := NewTimers(Config{}, stateWithTimers(keys), NewAgreedClock(nil))
	for !ts.isLoaded {
		require.NoError(t, ts.load(0))
	}
	ts.batchBacklog(time.Hour, 0)
	require.Len(t, ts.batches, batchesMax, "violation of boundedness")
	for i, a := range []epaxos.Access{{Range: true}, {}} {
		if !a.Range {
			a.Key = ts.root.findEarliest(unbatchedTimers).Key
		}
		waits, err := ts.BatchOverdueKeys(time.Hour, time.Hour, epaxos.Footprint{a})
		require.NoError(t, err)
		require.True(t, waits)
		require.Len(t, ts.batches, 2*batchesMax+i, "violation of progress")
	}
}
