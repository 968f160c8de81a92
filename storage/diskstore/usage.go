package diskstore

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// usageMaxAge is how long a measured disk usage is reused.
const usageMaxAge = time.Second

type usageCache struct {
	measureDisk func() (uint64, error) // tests replace it to simulate a slow disk
	measuring   atomic.Bool            // whether a goroutine is running measureDisk
	diskBytes   atomic.Uint64
	freeBytes   atomic.Uint64 // each Save updates it, too

	headroomBytes, compactionBytes atomic.Uint64 // as of the last change of the state

	mu         sync.Mutex
	measuredAt time.Time
}

// Usage implements storage.Store. The free space may be up to a second old. Measuring the disk usage takes a stat of
// every file, so only the first call waits for that. Later calls return the last result, and start a new measurement at
// most once per second. If a measurement fails, the last known value stays.
func (s *Store) Usage() storage.Usage {
	u := &s.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if now := time.Now(); now.Sub(u.measuredAt) >= usageMaxAge {
		if u.measuredAt.IsZero() {
			u.updateDiskBytes()
		} else if !u.measuring.Load() && s.readers.enter() == nil {
			u.measuring.Store(true)
			go func() {
				defer s.readers.leave()
				defer u.measuring.Store(false)
				u.updateDiskBytes()
			}()
		}
		u.measuredAt = now
		if free, err := s.freeBytes(); err == nil {
			u.freeBytes.Store(free)
		}
	}
	return storage.Usage{
		DiskBytes: u.diskBytes.Load(), FreeBytes: u.freeBytes.Load(),
		FirstGroup: s.firstGroup.Load(), LastGroup: s.lastGroup.Load(),
		HeadroomBytes: u.headroomBytes.Load(), CompactionBytes: u.compactionBytes.Load(),
	}
}

// updateHeadroom computes storage.Usage.HeadroomBytes (docs/decisions/0071).
func (s *Store) updateHeadroom() {
	// One table can overlap all others, and a compaction keeps its inputs until it has written all outputs.
	var compaction uint64
	for _, level := range s.db.Levels() {
		compaction += uint64(level.Size)
	}
	fullCopy := s.stateTableBytes + s.meta.values.liveBytes
	s.usage.compactionBytes.Store(compaction)
	s.usage.headroomBytes.Store(compaction + fullCopy + 2*s.deletionBytes) // the caller adds a tombstone for each key
}

func (u *usageCache) updateDiskBytes() {
	if size, err := u.measureDisk(); err == nil {
		u.diskBytes.Store(size)
	}
}

// bytesAboveReserve returns the space that was left for saves at the last one. It may be negative.
func (s *Store) bytesAboveReserve() int64 {
	return int64(s.usage.freeBytes.Load() - s.opts.FreeReserveBytes)
}
