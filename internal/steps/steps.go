// Package steps takes the steps of a command's function on a store: its reads and writes.
//
// The leader of a call records the steps, and all replicas repeat them. Both use a Stepper, so they compute the same
// digest if the steps return the same (rule Y5 of docs/internals/protocol).
package steps

import (
	"crypto/sha256"
	"encoding/binary"
	"hash"
	"time"

	"github.com/epaxos/epaxos/execution"
	"github.com/epaxos/epaxos/internal/wire"
)

// Store is what steps need of kv.Store.
type Store interface {
	Get(key string) (value []byte, version uint64, err error)
	Put(key string, value []byte, ttl time.Duration) error
	Delete(key string) (found bool, err error)
	ScanRange(r execution.Range, visit func(key string, value []byte) bool) error
}

// Stepper takes steps on a store.
type Stepper struct {
	store       Store
	resultsHash hash.Hash
	buffer      [sha256.Size]byte
}

// NewStepper returns a Stepper that has taken no step.
func NewStepper(store Store) *Stepper {
	return &Stepper{store: store, resultsHash: sha256.New()}
}

// Take takes a step. It passes the values that it reads to visit, which must not keep or modify them. number is the
// version for wire.StepVersion, and otherwise how many keys the step has found. A step that is refused does not change
// the digest.
func (s *Stepper) Take(step *wire.Step, visit func(key string, value []byte)) (number uint64, err error) {
	switch step.Kind {
	case wire.StepGet:
		var value []byte
		if value, number, err = s.store.Get(step.Key); number != 0 {
			number = 1 // the leader cannot predict the version as well as the value
			s.addToDigest(value)
			visit(step.Key, value)
		}
	case wire.StepVersion:
		_, number, err = s.store.Get(step.Key)
	case wire.StepPut:
		return 0, s.store.Put(step.Key, step.Value, time.Duration(step.TTL))
	case wire.StepDelete:
		var found bool
		if found, err = s.store.Delete(step.Key); found {
			number = 1
		}
	case wire.StepScan:
		number, err = s.scan(step, visit)
	}
	s.resultsHash.Write(binary.AppendUvarint(append(s.buffer[:0], 0), number))
	return number, err
}

func (s *Stepper) scan(step *wire.Step, visit func(key string, value []byte)) (count uint64, err error) {
	keys := execution.Range{From: step.Key, To: step.End, Reverse: step.Reverse}
	err = s.store.ScanRange(keys, func(key string, value []byte) bool {
		s.addToDigest([]byte(key))
		s.addToDigest(value)
		visit(key, value)
		count++
		return count < uint64(step.Limit)
	})
	return count, err
}

// addToDigest adds a key or a value to the digest. Its length never begins with the 0 that ends a step.
func (s *Stepper) addToDigest(b []byte) {
	s.resultsHash.Write(binary.AppendUvarint(s.buffer[:0], uint64(len(b))+1))
	s.resultsHash.Write(b)
}

// Digest returns a hash of all that the steps have returned.
func (s *Stepper) Digest() [16]byte { return [16]byte(s.resultsHash.Sum(s.buffer[:0])) }

// Replay takes the steps of a function again, and reports whether they return what its leader has seen.
func Replay(store Store, e *wire.Effects) (same bool, err error) {
	s := NewStepper(store)
	for i := range e.Steps {
		if _, err := s.Take(&e.Steps[i], func(string, []byte) {}); err != nil {
			return false, err
		}
	}
	return len(e.Steps) == 0 || s.Digest() == e.Digest, nil
}
