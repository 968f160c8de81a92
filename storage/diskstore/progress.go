package diskstore

import (
	"os"
	"sync"
	"time"
)

// A save can take minutes, because a merge has no limit on its size. Its caller must not take it for a disk that hangs,
// so the store reports each step. Reads report nothing: an endless loop that reads keys makes no progress.

// noteProgress calls Options.OnProgress. It must only be called for work of a write, which has an end.
func (s *Store) noteProgress() {
	if s.opts.OnProgress != nil {
		s.opts.OnProgress()
	}
}

// watchCompactions reports progress whenever a file of the directory was created or deleted, until stop is called.
// Badger lets a commit wait while its compactions are behind, which can take many seconds in a large merge. They create
// and delete tables meanwhile, and run out of work if no commit ends, so they cannot hide a hang for long.
func (s *Store) watchCompactions(interval time.Duration) (stop func()) {
	stopped := make(chan struct{})
	timer := time.AfterFunc(interval, func() { // most commits end earlier, and need no goroutine
		var lastChange time.Time
		for ticks := time.Tick(interval); ; {
			if dir, err := os.Stat(s.opts.Dir); err == nil {
				if !lastChange.IsZero() && !dir.ModTime().Equal(lastChange) {
					s.noteProgress()
				}
				lastChange = dir.ModTime()
			}
			select {
			case <-stopped:
				return
			case <-ticks:
			}
		}
	})
	return func() {
		timer.Stop()
		close(stopped)
	}
}

// MergeProgress says how far the save of a batch with Merge has come. The sizes are those of keys and values.
type MergeProgress struct {
	CopiedBytes uint64 // stays 0 while the store computes the checksum of the result
	TotalBytes  uint64 // 0 if no merge is running
}

// MergeProgress can be called from any goroutine.
func (s *Store) MergeProgress() MergeProgress { return s.stagedState.mergeMeter.get() }

// mergeMeter publishes the progress of a merge.
type mergeMeter struct {
	mu       sync.Mutex
	progress MergeProgress
}

func (m *mergeMeter) get() MergeProgress {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.progress
}

// reset begins a merge of totalBytes, or ends it if that is 0.
func (m *mergeMeter) reset(totalBytes uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.progress = MergeProgress{TotalBytes: totalBytes}
}

func (m *mergeMeter) addCopied(bytes int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.progress.CopiedBytes += uint64(bytes)
}
