package segment

import (
	"fmt"
	"os"
	"sync"
)

// fileRemover deletes files in the background. Each can take tens of milliseconds, and one Drop can release many.
type fileRemover struct {
	removeFile func(path string) error // tests replace it

	mu      sync.Mutex
	removed sync.Cond // signals that paths has become shorter
	paths   []string  // a goroutine is running as long as there are any; it is deleting the first one
	err     error     // the first failure
}

func newFileRemover() *fileRemover {
	r := &fileRemover{removeFile: os.Remove}
	r.removed.L = &r.mu
	return r
}

// add queues a file. It only waits if the queue is full.
func (r *fileRemover) add(path string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.paths) >= queuedRemovalsMax {
		r.removed.Wait()
	}
	r.paths = append(r.paths, path)
	if len(r.paths) == 1 {
		go r.run()
	}
}

func (r *fileRemover) run() {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.paths) > 0 {
		path := r.paths[0]
		r.mu.Unlock()
		err := r.removeFile(path)
		r.mu.Lock()
		r.paths = r.paths[1:]
		if err != nil && r.err == nil {
			r.err = fmt.Errorf("segment: %w", err)
		}
		r.removed.Broadcast()
	}
}

// failure returns the first error so far.
func (r *fileRemover) failure() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.err
}

// wait returns the first error when the queue is empty.
func (r *fileRemover) wait() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	for len(r.paths) > 0 {
		r.removed.Wait()
	}
	return r.err
}
