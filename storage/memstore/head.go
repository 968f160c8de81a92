package memstore

import (
	"bytes"

	"github.com/epaxos/epaxos/storage"
)

// The memory store returns the shortest heads that are allowed, so that the simulator finds code that expects more.

func cutHead(value []byte, found bool, err error) ([]byte, int, bool, error) {
	return bytes.Clone(value[:min(len(value), storage.HeadBytes)]), len(value), found, err
}

func cutHeads(visit storage.HeadVisitor) func(key, value []byte) error {
	return func(key, value []byte) error {
		return visit(key, value[:min(len(value), storage.HeadBytes)], len(value), func() ([]byte, error) { return value, nil })
	}
}

// Head implements Heads.
func (m *Store) Head(key []byte) ([]byte, int, bool, error) { return cutHead(m.Get(key)) }

// ScanHeads implements Heads.
func (m *Store) ScanHeads(from, to []byte, visit storage.HeadVisitor) error {
	return m.Scan(from, to, cutHeads(visit))
}

// Head implements Heads.
func (p *memoryPast) Head(key []byte) ([]byte, int, bool, error) { return cutHead(p.Get(key)) }

// ScanHeads implements Heads.
func (p *memoryPast) ScanHeads(from, to []byte, visit storage.HeadVisitor) error {
	return p.Scan(from, to, cutHeads(visit))
}
