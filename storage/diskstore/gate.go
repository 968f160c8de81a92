package diskstore

import (
	"sync"

	"github.com/epaxos/epaxos/storage"
)

// readerGate counts the goroutines that are reading, so that Close can wait for them. If a goroutine tried to read
// after Badger has unmapped its files, the process would crash.
type readerGate struct {
	mu          sync.Mutex
	closeErr    error // the reason if the gate is closed
	readerCount int
	drained     chan struct{} // closed when the last goroutine leaves; nil if nothing waits for this
}

func (g *readerGate) enter() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closeErr == nil {
		g.readerCount++
	}
	return storage.StoppedError(g.closeErr)
}

func (g *readerGate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.readerCount--
	if g.readerCount == 0 && g.drained != nil {
		close(g.drained)
		g.drained = nil
	}
}

// err returns an error if the gate has been closed. Goroutines must then stop reading.
func (g *readerGate) err() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return storage.StoppedError(g.closeErr)
}

func (g *readerGate) close(cause error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closeErr = cause
}

// wait returns when all goroutines have stopped reading.
func (g *readerGate) wait() {
	g.mu.Lock()
	if g.readerCount == 0 {
		g.mu.Unlock()
		return
	}
	if g.drained == nil {
		g.drained = make(chan struct{})
	}
	empty := g.drained
	g.mu.Unlock()
	<-empty
}
