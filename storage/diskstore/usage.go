package diskstore

import (
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// usageMaxAge is how long a measured disk usage is reused.
const usageMaxAge = time.Second

type usageCache struct {
	mu         sync.Mutex
	measuredAt time.Time
	measuring  atomic.Bool // whether a goroutine is measuring diskBytes
	diskBytes  atomic.Uint64
	freeBytes  atomic.Uint64 // each Save updates it, too
}

// Usage implements storage.Store. The free space may be up to a second old. Measuring the disk usage takes a stat of
// every file, so only the first call waits for that. Later calls return the last result, and start a new measurement at
// most once per second. If a measurement fails, the last known value stays.
func (s *Store) Usage() storage.Usage {
	u := &s.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.measuredAt.IsZero() {
		s.measureDiskBytes()
	}
	usage := storage.Usage{DiskBytes: u.diskBytes.Load(), FirstGroup: s.firstGroup.Load(), LastGroup: s.lastGroup.Load()}
	if now := time.Now(); now.Sub(u.measuredAt) >= usageMaxAge {
		if !u.measuredAt.IsZero() && u.measuring.CompareAndSwap(false, true) {
			go func() {
				defer u.measuring.Store(false)
				s.measureDiskBytes()
			}()
		}
		u.measuredAt = now
		if free, err := s.freeBytes(); err == nil {
			u.freeBytes.Store(free)
		}
	}
	usage.FreeBytes = u.freeBytes.Load()
	return usage
}

func (s *Store) measureDiskBytes() {
	dir := s.opts.Dir
	if size, err := allocatedBytes(dir, filepath.Join(dir, logDirName), filepath.Join(dir, valuesDirName)); err == nil {
		s.usage.diskBytes.Store(size)
	}
}
