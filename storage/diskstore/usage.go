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
	mu       sync.Mutex
	measured time.Time
	disk     uint64
	free     atomic.Uint64 // each Save updates it, too
}

// Usage implements storage.Store. The disk usage and the free space may be up to a second old. If they cannot be
// measured, the last known values are returned.
func (s *Store) Usage() storage.Usage {
	u := &s.usage
	u.mu.Lock()
	defer u.mu.Unlock()
	if now := time.Now(); u.measured.IsZero() || now.Sub(u.measured) >= usageMaxAge {
		u.measured = now
		logs := [...]string{filepath.Join(s.opts.Dir, logDirName), filepath.Join(s.opts.Dir, valuesDirName)}
		if disk, err := allocatedBytes(s.opts.Dir, logs[0], logs[1]); err == nil {
			u.disk = disk
		}
		if free, err := s.freeBytes(); err == nil {
			u.free.Store(free)
		}
	}
	return s.retention.FillUsage(storage.Usage{
		DiskBytes: u.disk, FreeBytes: u.free.Load(), GroupFirst: s.firstGroup.Load(), GroupLast: s.lastGroup.Load(),
	})
}
