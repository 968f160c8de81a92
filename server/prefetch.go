package server

import "github.com/epaxos/epaxos/epaxos"

// Executing a write needs the old version of its key, and the event loop would have to wait while the store reads that.
// But a command is known a round trip before it executes. So the goroutine that receives it has the store load its keys
// meanwhile.
//
// In "make drill" with 42 million keys, these lookups take 1.7 times as much processor time as all work of the loop.
// Moving them only pays if a core is free: with 100,000 keys and two busy cores, it costs a tenth of the rate of puts.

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
