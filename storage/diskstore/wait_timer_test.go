package diskstore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// fakeWaitTimer returns a timer for which each read takes this time and this many blocks from the disk.
func fakeWaitTimer(readTime time.Duration, blocks int64) diskWaitTimer {
	now, total := time.Duration(0), int64(0)
	return diskWaitTimer{
		now:        func() time.Duration { now += readTime; return now },
		blocksRead: func() int64 { total += blocks; return total },
	}
}

func TestScanStopsAfterWaitsForTheDisk(t *testing.T) {
	s, skipsLeft, visited := storeWithRuns(t, 100, 0), int(10*waitMin/timePerEntry), 0
	s.waitTimer = fakeWaitTimer(waitMin, 1)
	rest, err := s.ScanHeadsPart(nil, nil, &skipsLeft, func(_, _ []byte, _ int, _ func() ([]byte, error)) error {
		visited++
		return nil
	})
	require.NoError(t, err)
	require.NotNil(t, rest)
	require.LessOrEqual(t, visited, 11, "violation of boundedness")
}

func TestLookupsCountWaitsForTheDisk(t *testing.T) {
	s, write := testStore(t, 0), storage.Write{Key: []byte("a"), Value: []byte("value")}
	mustSave(t, s, storage.Batch{Group: []byte("group"), Writes: []storage.Write{write}})
	waitsWith := func(timer diskWaitTimer) uint64 {
		before := s.LookupWaits()
		s.waitTimer = timer
		_, _, err := s.Get(write.Key)
		require.NoError(t, err)
		return s.LookupWaits() - before
	}
	require.EqualValues(t, waitMin/timePerEntry, waitsWith(fakeWaitTimer(waitMin, 1)))
	require.Zero(t, waitsWith(fakeWaitTimer(time.Second, 0)), "the lookup has waited for a processor")
	require.Zero(t, waitsWith(fakeWaitTimer(waitMin-1, 1)), "another goroutine has read from the disk")
}
