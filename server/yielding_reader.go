package server

import (
	"runtime"
	"time"

	"github.com/epaxos/epaxos/storage"
)

// A long read runs beside the event loop, and competes with it for processors. Go only preempts a goroutine after about
// 10 ms, which would delay each write by as much. So the read gives up its processor by itself, and on these occasions
// also finds out whether its client has left.

// yieldingReader reads a state for a long read. It regularly lets other goroutines run, and checks whether it must end.
type yieldingReader struct {
	storage.Snapshot
	checkCancelled func() error  // fails if the read must end
	gosched        func()        // runtime.Gosched, except in tests
	keysLeft       int           // until the next call of yield
	resumedAt      time.Time     // the end of the last yield
	timeSlice      time.Duration // how long it continues after that
	earlierRunTime time.Duration // how long it has run until then

	measuresPauses bool
	pauses         pauseMeter // its times count from resumedAt
}

func newYieldingReader(snapshot storage.Snapshot, check func() error) *yieldingReader {
	return &yieldingReader{Snapshot: snapshot, checkCancelled: check, gosched: runtime.Gosched, resumedAt: time.Now()}
}

// measurePauses makes the time of the read exclude its pauses. The same goroutine must read, and call finish.
func (r *yieldingReader) measurePauses() {
	r.measuresPauses = true
	r.resume()
}

// finish returns how long the read has taken, without its yields.
func (r *yieldingReader) finish() time.Duration {
	r.suspend()
	return r.earlierRunTime
}

func (r *yieldingReader) resume() {
	r.resumedAt = time.Now()
	if r.measuresPauses {
		r.pauses.begin(0)
	}
}

func (r *yieldingReader) suspend() {
	ran := time.Since(r.resumedAt)
	r.pauses.sample(ran)
	r.earlierRunTime += r.pauses.subtractPause(ran)
	r.pauses.end()
}

// yield lets other goroutines run if the time slice has ended. It fails if the read must end.
func (r *yieldingReader) yield() error {
	if err := r.checkCancelled(); err != nil || time.Since(r.resumedAt) < r.timeSlice {
		return err
	}
	r.suspend()
	began := time.Now()
	r.gosched()
	r.resume()
	r.timeSlice = min(r.resumedAt.Sub(began)/timeSliceDivisor, timeSliceMax)
	return nil
}

const (
	// keysPerYield is the number of keys between two calls of yield, about 30 µs.
	keysPerYield      = 64
	bytesCountedAsKey = 1 << 10 // this many bytes of keys and values count as one more key
	// After a yield, a read runs for 1/timeSliceDivisor of the time that the yield took, up to timeSliceMax. Otherwise, a
	// long read would wait hundreds of times behind goroutines that only stop when Go preempts them.
	timeSliceDivisor = 4
	timeSliceMax     = 4 * time.Millisecond
)

// beginKey must be called before each key. It calls yield regularly.
func (r *yieldingReader) beginKey() error {
	r.keysLeft--
	if r.keysLeft > 0 {
		return nil
	}
	r.keysLeft = keysPerYield
	return r.yield()
}

// Head implements storage.Reader. Every read of a key begins with it.
func (r *yieldingReader) Head(key []byte) (head []byte, size int, found bool, err error) {
	if err := r.beginKey(); err != nil {
		return nil, 0, false, err
	}
	head, size, found, err = r.Snapshot.Head(key)
	r.keysLeft -= (len(key) + size) / bytesCountedAsKey
	return head, size, found, err
}

// Scan implements storage.Reader. It also yields while the store skips deleted keys.
func (r *yieldingReader) Scan(scan storage.Scan, visit storage.Visitor) (storage.ScanResult, error) {
	if err := r.beginKey(); err != nil {
		return storage.ScanResult{}, err
	}
	scan.Yield = r.yield
	return r.Snapshot.Scan(scan, func(e storage.Entry) error {
		if err := r.beginKey(); err != nil {
			return err
		}
		r.keysLeft -= (len(e.Key) + e.Size) / bytesCountedAsKey
		return visit(e)
	})
}
