package segment

import (
	"fmt"
	"os"
	"sync"
)

// queuedRemovalsMax limits the files that wait for their removal, so that a slow disk cannot fall behind for good.
const queuedRemovalsMax = 256

// remover deletes files in the background. That can take tens of milliseconds for each, and one Drop can release many.
// Its methods must not be called concurrently.
type remover struct {
	running sync.WaitGroup

	mu    sync.Mutex
	paths []string // a goroutine is running as long as there are any; it is deleting the first one
	err   error    // the first failure
}

// removeFile is os.Remove. Tests replace it.
var removeFile = os.Remove

// add queues a file. It only waits if the queue is full.
func (r *remover) add(path string) {
	r.mu.Lock()
	r.paths = append(r.paths, path)
	queued := len(r.paths)
	r.mu.Unlock()
	if queued == 1 {
		r.running.Go(r.run)
	} else if queued > queuedRemovalsMax {
		r.running.Wait()
	}
}

func (r *remover) run() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.paths) > 0 {
		path := r.paths[0]
		r.mu.Unlock()
		err := removeFile(path)
		r.mu.Lock()
		if r.paths = r.paths[1:]; err != nil && r.err == nil {
			r.err = fmt.Errorf("segment: %w", err)
		}
	}
}

// failure returns the first error so far.
func (r *remover) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// wait returns the first error when the queue is empty.
func (r *remover) wait() error {
	r.running.Wait()
	return r.failure()
}
