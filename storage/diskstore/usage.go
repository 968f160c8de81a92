package diskstore

import (
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// usageMaxAge is how long a measured disk usage is reused. Measuring takes a stat of every file.
const usageMaxAge = time.Second

type usageCache struct {
	mu         sync.Mutex
	measuredAt time.Time
	diskBytes  uint64
	freeBytes  atomic.Uint64 // each Save updates it, too
}

// Usage implements storage.Store. The disk usage and the free space may be up to a second old. If they cannot be
// measured, the last known values are returned.
func (s *Store) Usage() storage.Usage {
	u := &s.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if now := time.Now(); u.measuredAt.IsZero() || now.Sub(u.measuredAt) >= usageMaxAge {
		u.measuredAt = now
		logs := [...]string{filepath.Join(s.opts.Dir, logDirName), filepath.Join(s.opts.Dir, valuesDirName)}
		if disk, err := allocatedBytes(s.opts.Dir, logs[0], logs[1]); err == nil {
			u.diskBytes = disk
		}
		if free, err := s.freeBytes(); err == nil {
			u.freeBytes.Store(free)
		}
	}
	return storage.Usage{
		DiskBytes: u.diskBytes, FreeBytes: u.freeBytes.Load(), FirstGroup: s.firstGroup.Load(), LastGroup: s.lastGroup.Load(),
	}
}
