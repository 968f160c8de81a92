package diskstore

import (
	"fmt"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
)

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
		_ = s.measureFreeBytes()
	}
	return storage.Usage{
		DiskBytes: u.diskBytes.Load() + uint64(s.JournalUsage().Bytes), FreeBytes: u.freeBytes.Load(),
		FirstGroup: s.firstGroup.Load(), LastGroup: s.lastGroup.Load(),
		HeadroomBytes: u.headroomBytes.Load(), CompactionBytes: u.compactionBytes.Load(),
	}
}

func (u *usageCache) updateDiskBytes() {
	if size, err := u.measureDisk(); err == nil {
		u.diskBytes.Store(size)
	}
}

// allocatedBytes returns the allocated size of the files in some directories. It may be much smaller than their length,
// because the files of Badger are sparse.
func allocatedBytes(dirs ...string) (uint64, error) {
	var total uint64
	for _, dir := range dirs {
		entries, err := os.ReadDir(dir)
		if err != nil {
			return 0, fmt.Errorf("storage: list the data directory: %w", err)
		}
		for _, e := range entries {
			var st unix.Stat_t
			// A compaction may have deleted the file since ReadDir.
			if unix.Lstat(filepath.Join(dir, e.Name()), &st) == nil {
				total += uint64(st.Blocks) * 512
			}
		}
	}
	return total, nil
}
