package sessions

import (
	"encoding/binary"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/share"
	"github.com/epaxos/epaxos/internal/wire"
)

type emptyReader struct{}

func (emptyReader) Get([]byte) ([]byte, bool, error)                  { return nil, false, nil }
func (emptyReader) Scan(_, _ []byte, _ func(_, _ []byte) error) error { return nil }

// A user can let 100,000 sessions end at once, and only a few hundred are proposed at a time.
func TestScanOnlyVisitsTheSessionsThatItEnds(t *testing.T) {
	const count, perScan = 20_000, expiryLoadMax / expiryLoadMin
	tracker := &Tracker{state: state.New(emptyReader{}), open: map[epaxos.SessionID]*sessionTimer{}, scannedAt: 1}
	var want []epaxos.SessionID
	for i := range count {
		timer := &sessionTimer{user: "user", ttl: time.Duration(i), expiryLoad: expiryLoadMin}
		binary.BigEndian.PutUint32(timer.id[:], uint32(count-i))
		tracker.renew(0, timer)
		tracker.open[timer.id] = nil // so that a visit panics
		if i < 2*perScan {
			tracker.open[timer.id], want = timer, append(want, timer.id)
		}
	}
	scanAt := func(now time.Duration) (proposed []epaxos.SessionID) {
		require.NotPanics(t, func() {
			require.NoError(t, tracker.ProposeExpiry(now, 0, share.Budget{}, func(_ string, id epaxos.SessionID, _ wire.SessionOp) bool {
				proposed = append(proposed, id)
				return true
			}))
		}, "violation of boundedness")
		return proposed
	}
	require.Equal(t, want[:perScan], scanAt(2*time.Second))
	require.Empty(t, scanAt(3*time.Second), "violation of boundedness: the first ones are still in flight")
	for _, id := range want[:perScan] {
		tracker.open[id].unschedule()
	}
	require.Equal(t, want[perScan:], scanAt(4*time.Second))
}
