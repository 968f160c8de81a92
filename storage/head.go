package storage

import "bytes"

// The memory store returns the shortest heads that are allowed, so that the simulator finds code that expects more.

func cutHead(value []byte, found bool, err error) ([]byte, int, bool, error) {
	return bytes.Clone(value[:min(len(value), HeadBytes)]), len(value), found, err
}

func cutHeads(visit HeadVisitor) func(key, value []byte) error {
	return func(key, value []byte) error {
		return visit(key, value[:min(len(value), HeadBytes)], len(value), func() ([]byte, error) { return value, nil })
	}
}

// Head implements Heads.
func (m *Memory) Head(key []byte) ([]byte, int, bool, error) { return cutHead(m.Get(key)) }

// ScanHeads implements Heads.
func (m *Memory) ScanHeads(from, to []byte, visit HeadVisitor) error {
	return m.Scan(from, to, cutHeads(visit))
}

// Head implements Heads.
func (p *memoryPast) Head(key []byte) ([]byte, int, bool, error) { return cutHead(p.Get(key)) }

// ScanHeads implements Heads.
func (p *memoryPast) ScanHeads(from, to []byte, visit HeadVisitor) error {
	return p.Scan(from, to, cutHeads(visit))
}
