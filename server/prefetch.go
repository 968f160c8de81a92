package server

import "github.com/epaxos/epaxos/epaxos"

// prefetch looks up the keys that a command writes, because its execution needs their old versions. The goroutine that
// has received the command calls it while the replicas vote, so that the event loop need not wait for Badger.
func (s *Server) prefetch(f epaxos.Footprint) {
	var key []byte
	for i := range f {
		if a := &f[i]; a.Space == epaxos.SpaceState && !a.Range && a.Mode != epaxos.Read && a.Mode != epaxos.Everything {
			key = append(append(key[:0], byte(a.Space)), a.Key...)
			s.store.Prefetch(key)
		}
	}
}
