package storage

import "bytes"

// HeadBytes is the length of the beginning of a large value that a store keeps next to its key.
const HeadBytes = 64

// Heads reads the beginnings of values, at a cost that does not depend on their size. A head is the whole value, or
// at least its first HeadBytes bytes. size is the length of the whole value.
type Heads interface {
	// Head is like Get.
	Head(key []byte) (head []byte, size int, found bool, err error)
	// ScanHeads is like Scan.
	ScanHeads(from, to []byte, visit HeadVisitor) error
}

// HeadVisitor is called for each key of a scan. It may call load to read the whole value. Its arguments and that value
// are only valid during the call.
type HeadVisitor = func(key, head []byte, size int, load func() ([]byte, error)) error

// loadValues returns a HeadVisitor that passes whole values to visit.
func loadValues(visit func(key, value []byte) error) HeadVisitor {
	return func(key, value []byte, size int, load func() ([]byte, error)) (err error) {
		if len(value) < size {
			if value, err = load(); err != nil {
				return err
			}
		}
		return visit(key, value)
	}
}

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
