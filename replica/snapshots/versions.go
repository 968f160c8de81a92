package snapshots

import "github.com/epaxos/epaxos/storage"

const (
	// versionCounters is the number of counters for the versions of keys. Keys with the same hash share one.
	versionCounters = 1024
	// periodsPerLimit is the resolution of a VersionMeter: it can miss this part of Config.VersionBytesMax.
	periodsPerLimit = 4
	// essentialFactor raises the limit for states that we only give up before the replica would run out of memory.
	essentialFactor = 4
)

// VersionMeter measures how much the key that is overwritten most often adds to an earlier state. Badger keeps all
// versions of a key in one table, which it builds in memory, so each kept state must limit them.
//
// The meter counts the bytes for each hash of a key, and begins a new period when one counter is large. Its reading is
// the sum of the largest counters of all periods. So no key has grown by more than the difference of two readings and
// one period.
type VersionMeter struct {
	bytesMax     int
	hashKey      func(key []byte) uint64
	counters     [versionCounters]int // of this period
	largest      int                  // the largest of them
	earlierPeaks uint64               // the sum of largest for the earlier periods
}

// noteSaved counts the versions that were saved.
func (m *VersionMeter) noteSaved(writes []storage.Write) {
	for _, w := range writes {
		if len(w.Value) >= storage.LargeValueBytesMin { // the rest is not in the table
			w.Value = w.Value[:storage.HeadBytes]
		}
		counter := &m.counters[m.hashKey(w.Key)%versionCounters]
		*counter += w.Bytes()
		m.largest = max(m.largest, *counter)
	}
	if m.largest >= m.bytesMax/periodsPerLimit {
		m.earlierPeaks, m.largest = m.Reading(), 0
		clear(m.counters[:])
	}
}

// Reading returns a number of bytes that never decreases.
func (m *VersionMeter) Reading() uint64 { return m.earlierPeaks + uint64(m.largest) }

// ExceededSince reports whether one key may have got more than Config.VersionBytesMax of versions since a reading. If
// the state is essential, because a backup or a transfer needs it, the limit is higher.
func (m *VersionMeter) ExceededSince(reading uint64, essential bool) bool {
	limit := uint64(m.bytesMax)
	if essential {
		limit *= essentialFactor
	}
	return m.Reading()-reading > limit
}
