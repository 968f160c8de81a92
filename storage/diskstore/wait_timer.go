package diskstore

import (
	"syscall"
	"time"
)

const (
	// waitMin is about the least time for a read from a disk.
	waitMin = 50 * time.Microsecond
	// timePerEntry is about how long a scan takes to skip an entry.
	timePerEntry = 400 * time.Nanosecond
)

// diskWaitTimer measures how long reads wait for the disk. A mapped file does not tell us this. A slow read may also
// have waited for a processor, so it only counts if the process has read from a disk since the previous one. It is not
// safe for concurrent use.
type diskWaitTimer struct {
	now        func() time.Duration
	blocksRead func() int64
	began      time.Duration
	lastBlocks int64 // the result of blocksRead after the last slow read
}

func newDiskWaitTimer() diskWaitTimer {
	created := time.Now() // time.Since only reads the monotonic clock, which takes half as long as time.Now
	return diskWaitTimer{now: func() time.Duration { return time.Since(created) }, blocksRead: blocksRead}
}

// start begins a read.
func (t *diskWaitTimer) start() { t.began = t.now() }

// lap ends a read and begins the next one. It returns the entries that a scan skips in the time of its wait.
func (t *diskWaitTimer) lap() (entries int) {
	began, blocksBefore := t.began, t.lastBlocks
	if t.start(); t.began-began < waitMin {
		return 0
	}
	if t.lastBlocks = t.blocksRead(); t.lastBlocks == blocksBefore {
		return 0
	}
	return int((t.began - began) / timePerEntry)
}

// blocksRead returns how many blocks the process has read from disks, or 0 if the system does not know.
func blocksRead() int64 {
	var usage syscall.Rusage
	_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // it only fails for invalid arguments
	return int64(usage.Inblock)                        //nolint:unconvert // it is shorter on some systems
}
