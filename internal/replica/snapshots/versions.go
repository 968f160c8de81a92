package snapshots

import "github.com/epaxos/epaxos/storage"

// While an earlier state stays readable, the store keeps every later version of each key. Badger holds all versions of
// one key in memory during a compaction, so a single busy counter could exhaust it. This file estimates how large the
// versions of the busiest key have become, without a counter for each key.

const (
	// versionCounters is the number of counters for the versions of keys. Keys with the same hash share one.
	versionCounters = 1024
	// periodsPerLimit is the resolution of a VersionMeter: its reading can be too low by a quarter of its limit.
	periodsPerLimit = 4
	// restrictedVersionBytesMax lowers the limit for the snapshots of restricted users to about two ordinary tables,
	// because a compaction cannot pause within a table.
	restrictedVersionBytesMax = 4 << 20
)

// VersionMeter measures how much the key that is overwritten most often adds to an earlier state. Badger keeps all
// versions of a key in one table, and builds five tables at a time.
//
// The meter counts the bytes for each hash of a key, and begins a new period when one counter is large. Its reading is
// the sum of the largest counters of all periods. So no key has grown by more than the difference of two readings and
// one period.
type VersionMeter struct {
	bytesMax         int
	hashKey          func(key []byte) uint64
	counters         [versionCounters]int // of this period
	metadataBytes    int                  // the counter for the store's own key, which each save of the state writes
	largestCounter   int                  // the largest of them
	earlierPeakBytes uint64               // the sum of largestCounter for the earlier periods
}

// noteSaved counts the versions that were saved.
func (m *VersionMeter) noteSaved(batch *storage.Batch) {
	if batch.ChangesState() {
		m.metadataBytes += storage.WriteBytesOverhead
		m.largestCounter = max(m.largestCounter, m.metadataBytes)
	}
	for _, w := range batch.Writes {
		if len(w.Value) >= storage.LargeValueBytesMin { // the rest is not in the table
			w.Value = w.Value[:storage.HeadBytes]
		}
		counter := &m.counters[m.hashKey(w.Key)%versionCounters]
		*counter += w.Bytes()
		m.largestCounter = max(m.largestCounter, *counter)
	}
	if m.largestCounter >= m.bytesMax/periodsPerLimit {
		m.earlierPeakBytes = m.Reading()
		m.largestCounter = 0
		m.metadataBytes = 0
		clear(m.counters[:])
	}
}

// Reading returns a number of bytes that never decreases.
func (m *VersionMeter) Reading() uint64 { return m.earlierPeakBytes + uint64(m.largestCounter) }

// LimitFractionSince returns the part of the limit that one key may have used since a reading. Above 1, it is exceeded.
func (m *VersionMeter) LimitFractionSince(reading uint64) float64 {
	return float64(m.Reading()-reading) / float64(m.bytesMax)
}
