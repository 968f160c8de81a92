package diskstore

import (
	"runtime"
	"strings"
	"sync"
	"time"

	badger "github.com/dgraph-io/badger/v4"
)

// compactionPauseMax limits the pause before a table is written. Without a limit, a pause of the whole process would
// delay the compaction by as much again.
const compactionPauseMax = 250 * time.Millisecond

// compactionPacer is a logger for Badger that slows down compactions while the processors are busy. Badger builds and
// writes more than ten tables at a time, and has no option for this. Go divides the processors evenly between
// goroutines, so a large compaction would leave almost no time for the goroutine that saves.
type compactionPacer struct {
	badger.Logger
	yield func() // runtime.Gosched, except in tests
	mu    sync.Mutex
}

func newCompactionPacer(next badger.Logger) *compactionPacer {
	return &compactionPacer{Logger: next, yield: runtime.Gosched}
}

// Debugf implements badger.Logger. Before a table is written, it waits until the other goroutines have run, and then as
// long again. With an idle processor, this takes no time.
func (p *compactionPacer) Debugf(format string, args ...any) {
	if strings.HasPrefix(format, tableBuiltFormat) {
		p.mu.Lock()
		yieldedAt := time.Now()
		p.yield()
		time.Sleep(min(time.Since(yieldedAt), compactionPauseMax))
		p.mu.Unlock()
	}
	p.Logger.Debugf(format, args...)
}
