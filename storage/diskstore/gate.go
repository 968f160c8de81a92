package diskstore

import (
	"sync"

	"github.com/epaxos/epaxos/storage"
)

// gate counts the goroutines that are reading, so that Close can wait for them. If a goroutine tried to read after
// Badger has unmapped its files, the process would crash.
type gate struct {
	mu     sync.Mutex
	shut   error // the reason if the gate is closed
	inside int
	empty  chan struct{} // closed when the last goroutine leaves; nil if nothing waits for this
}

func (g *gate) enter() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.shut == nil {
		g.inside++
	}
	return storage.StoppedError(g.shut)
}

func (g *gate) leave() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inside--; g.inside == 0 && g.empty != nil {
		close(g.empty)
		g.empty = nil
	}
}

// err returns an error if the gate has been closed. Goroutines should then stop reading.
func (g *gate) err() error {
	g.mu.Lock()
	defer g.mu.Unlock()
	return storage.StoppedError(g.shut)
}

func (g *gate) close(why error) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.shut = why
}

// wait returns when all goroutines have stopped reading.
func (g *gate) wait() {
	g.mu.Lock()
	if g.inside == 0 {
		g.mu.Unlock()
		return
	}
	if g.empty == nil {
		g.empty = make(chan struct{})
	}
	empty := g.empty
	g.mu.Unlock()
	<-empty
}
