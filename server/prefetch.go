package server

import "github.com/epaxos/epaxos/epaxos"

// Executing a write needs the old version of its key, and the event loop would have to wait while the store reads that.
// But a command is known a round trip before it executes. So the goroutine that receives it has the store load its keys
// meanwhile.

// prefetch looks up the keys that a command writes. It may wait for the disk.
func (s *Server) prefetch(f epaxos.Footprint) {
	var key []byte
	for i := range f {
		if a := &f[i]; changesOneKey(a) {
			key = append(append(key[:0], byte(a.Space)), a.Key...)
			s.store.Prefetch(key)
		}
	}
}
