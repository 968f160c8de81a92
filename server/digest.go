package server

import (
	"crypto/sha256"
	"encoding/binary"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/storage"
)

// A hash of the whole state, with which a test can check that replicas are equal. Unlike the checksum that voters
// compare by themselves, it is computed from the data each time, so it does not rely on the code that it checks.

// Digest identifies the state of a replica. If two replicas are Idle and have the same Executed prefixes, their states
// must be equal.
type Digest struct {
	Executed []epaxos.Slot
	Idle     bool // whether all known instances are executed and saved
	State    [sha256.Size]byte
}

// Digest saves the changes that are still in memory and reads the whole state. In the meantime, the replica is blocked.
// It is for tests, and for a suspicion that replicas have diverged.
func (s *Server) Digest() (Digest, error) {
	var d Digest
	err := ErrStopped
	s.inbox.runOnLoop(func(l *loop) {
		if err = l.node.Flush(); err != nil {
			return
		}
		status := l.node.Status()
		d.Executed = status.Executed
		isSaved := status.ProbationOver // before that, Flush saves nothing
		d.Idle = isSaved && status.PendingInstances == 0 && status.Executed.Equal(status.HighestSlots)
		hash := sha256.New()
		var length [8]byte
		add := func(b []byte) {
			binary.BigEndian.PutUint64(length[:], uint64(len(b)))
			hash.Write(length[:])
			hash.Write(b)
		}
		err = storage.ScanValues(l.store, nil, nil, func(key, value []byte) error {
			add(key)
			add(value)
			return nil
		})
		hash.Sum(d.State[:0])
	})
	return d, err
}
