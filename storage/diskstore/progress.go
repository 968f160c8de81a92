package diskstore

import "sync"

// A save can take minutes, because a merge has no limit on its size. Its caller must not take it for a disk that hangs,
// so the store reports each step. Reads report nothing: an endless loop that reads keys makes no progress.

// noteProgress calls Options.OnProgress. Only the goroutine that saves may call it, and only in work that has an end.
func (s *Store) noteProgress() {
	if s.opts.OnProgress != nil {
		s.opts.OnProgress()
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
