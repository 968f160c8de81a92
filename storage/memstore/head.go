package memstore

import (
	"bytes"

	"github.com/epaxos/epaxos/storage"
)

// The memory store returns the shortest heads that are allowed, so that the simulator finds code that expects more.

func truncateToHead(value []byte, found bool, err error) ([]byte, int, bool, error) {
	return bytes.Clone(value[:min(len(value), storage.HeadBytes)]), len(value), found, err
}

func visitHeads(visit storage.HeadVisitor) func(key, value []byte) error {
	return func(key, value []byte) error {
		head := value[:min(len(value), storage.HeadBytes)]
		return visit(key, head, len(value), func() ([]byte, error) { return value, nil })
	}
}

// Head implements storage.HeadReader.
func (s *Store) Head(key []byte) ([]byte, int, bool, error) { return truncateToHead(s.Get(key)) }

// ScanHeads implements storage.HeadReader.
func (s *Store) ScanHeads(from, to []byte, visit storage.HeadVisitor) error {
	return s.Scan(from, to, visitHeads(visit))
}

// Head implements storage.HeadReader.
func (snap *snapshot) Head(key []byte) ([]byte, int, bool, error) {
	return truncateToHead(snap.Get(key))
}

// ScanHeads implements storage.HeadReader.
func (snap *snapshot) ScanHeads(from, to []byte, visit storage.HeadVisitor) error {
	return snap.Scan(from, to, visitHeads(visit))
}
