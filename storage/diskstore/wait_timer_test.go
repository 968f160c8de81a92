package diskstore

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

// pretendDiskRead makes the next slow read of a store count as a wait for the disk.
func pretendDiskRead(s *Store) { s.waitTimer.blocksRead = -1 }

func TestScanStopsAfterWaitsForTheDisk(t *testing.T) {
	s, skipsLeft, visited := storeWithGaps(t, 100, 0), int(10*waitMin/timePerEntry), 0
	rest, err := s.ScanHeadsPart(nil, nil, &skipsLeft, func(_, _ []byte, _ int, _ func() ([]byte, error)) error {
		visited++
		pretendDiskRead(s)
		time.Sleep(waitMin)
		return nil
	})
	require.NoError(t, err)
	require.NotNil(t, rest)
	require.LessOrEqual(t, visited, 10, "violation of boundedness")
}

func TestLookupsCountWaitsForTheDisk(t *testing.T) {
	s, large := testStore(t, 0), storage.Write{Key: []byte("a"), Value: make([]byte, storage.ValueBytesMax)} // its read takes more than waitMin
	mustSave(t, s, storage.Batch{Group: []byte("group"), Writes: []storage.Write{large}})
	pretendDiskRead(s)
	_, _, err := s.Get(large.Key)
	require.NoError(t, err)
	require.Positive(t, s.LookupWaits())
}

func TestWaitForAProcessorDoesNotCount(t *testing.T) {
	timer := diskWaitTimer{blocksRead: blocksRead()}
	before := timer.blocksRead
	timer.start()
	time.Sleep(2 * waitMin)
	if entries := timer.lap(); blocksRead() == before { // other tests may read meanwhile
		require.Zero(t, entries)
	}
}
