package diskstore

import (
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// flattener decides when all levels of Badger are merged: after most of their data was deleted, in a quiet period.
type flattener struct {
	memTableBytes   int64
	quietPeriod     time.Duration
	collectsEagerly bool // Batch.CollectEagerly of the last change

	peakBytes          int64  // the peak size of the state in Badger since a flattenRun last became due or ended
	roundsLeft         int    // each round writes a span (see writeSpanningDeletionsIfDue), and then runs Flatten
	dueGroup           uint64 // flattening waits until no state before this group is readable
	bytesSinceDue      int64  // written to Badger or deleted there after dueGroup
	needsSpanningTable bool
	hasSpanningTable   bool

	periodStart            time.Time
	bytesInPeriod          int64 // bytes saved or staged since periodStart
	bytesSinceGarbageCheck int64 // bytes written to Badger since noteGarbageAfterWrites has last looked

	run *flattenRun // nil if none is under way
}

// flattenRun is a call of engine.DB.Flatten.
type flattenRun struct {
	bytesMax  uint64 // the space that it may need; later deletes do not reduce its output
	dueGroup  uint64
	finished  bool // whether Flatten has completed; valid after done is closed
	done      chan struct{}
	cancelled atomic.Bool
}

// toleratedTableBytes returns the size that tables with this much live data may have before they must be flattened.
func (f *flattener) toleratedTableBytes(liveBytes int64) int64 {
	if f.collectsEagerly { // new data is refused, so no later writes free the garbage
		return liveBytes + liveBytes/8
	}
	return 2 * liveBytes
}

// noteStateSizeChange records a change of the state that has written badgerBytes to Badger. before and after are the
// sizes of the keys and values there.
func (f *flattener) noteStateSizeChange(group uint64, badgerBytes int, before, after int64) {
	f.peakBytes = max(f.peakBytes, before, after)
	if badgerBytes > 0 { // otherwise, the caller only reports garbage, which before includes
		f.bytesSinceDue += int64(badgerBytes) + max(before-after, 0)
	}
	if after < before && f.peakBytes > f.toleratedTableBytes(after)+f.memTableBytes {
		f.roundsLeft = flattenRounds
		f.dueGroup = group
		f.bytesSinceDue = 0
		f.hasSpanningTable = false
		f.peakBytes = after // otherwise, each further delete would postpone the run
	}
}

// noteBatchLoad counts a saved batch as write load, which postpones flattening. badgerBytes of it went to Badger. While
// new data is refused, only these count: writes to the log and of large values free no garbage in Badger, so if they
// postponed flattening, the disk would stay full.
func (f *flattener) noteBatchLoad(batchBytes, badgerBytes int) {
	if f.collectsEagerly {
		f.noteWriteLoad(badgerBytes)
	} else {
		f.noteWriteLoad(batchBytes)
	}
}

// noteWriteLoad counts written bytes. If there are many, it cancels a running Flatten, which would keep rewriting the
// last level.
func (f *flattener) noteWriteLoad(bytes int) {
	f.bytesInPeriod += int64(bytes)
	if f.bytesInPeriod > f.memTableBytes && f.run != nil {
		f.run.cancelled.Store(true)
	}
}

// isRunning reports whether a run has begun and not ended. A cancelled one first finishes its compaction.
func (f *flattener) isRunning() bool {
	if f.run == nil {
		return false
	}
	select {
	case <-f.run.done:
		return false
	default:
		return true
	}
}

// endPeriodAndCheckQuiet reports whether a period with few writes has just ended, and no run is under way.
func (f *flattener) endPeriodAndCheckQuiet(now time.Time) bool {
	if now.Sub(f.periodStart) < f.quietPeriod {
		return false
	}
	// While new data is refused, a few writes, such as the keep-alives of leases, must not prevent flattening. If there
	// are more than a memory table of them, they make commitFillersIfDue free the garbage instead.
	quiet := f.bytesInPeriod < f.memTableBytes/8 || f.collectsEagerly && f.bytesInPeriod < f.memTableBytes
	f.periodStart, f.bytesInPeriod = now, 0
	if f.isRunning() {
		if !quiet { // Flatten begins again with each new table, so it might never end
			f.run.cancelled.Store(true)
		}
		return false
	}
	if f.run != nil {
		if f.run.finished && f.run.dueGroup == f.dueGroup {
			f.peakBytes = 0
			f.roundsLeft--
			f.hasSpanningTable = false
		}
		f.run = nil
	}
	return quiet
}

func (f *flattener) start(db *engine.DB, bytesMax uint64) {
	run := &flattenRun{dueGroup: f.dueGroup, bytesMax: bytesMax, done: make(chan struct{})}
	f.run = run
	go func() {
		defer close(run.done)
		run.finished = db.Flatten(run.cancelled.Load)
	}()
}

// stop cancels the current run, and waits until it has ended.
func (f *flattener) stop() {
	if f.run != nil {
		f.run.cancelled.Store(true)
		<-f.run.done
	}
}
