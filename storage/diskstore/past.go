package diskstore

import (
	"cmp"
	"errors"

	badger "github.com/dgraph-io/badger/v4"

	"github.com/epaxos/epaxos/storage"
)

// past is used to read the versions up to that of a pinned group.
type past struct {
	store      *Store
	group      uint64
	generation byte // of the state keys at this group
	gaps       []gap
	txn        *badger.Txn
}

// At implements Versions.
func (b *Store) At(group uint64) (storage.Snapshot, error) {
	if err := b.gate.enter(); err != nil {
		return nil, err
	}
	defer b.gate.leave()
	if err := b.holds.PinAt(group); err != nil {
		return nil, err
	}
	p := &past{store: b, group: group, gaps: b.gaps.of(group), txn: b.db.NewTransactionAt(lastVersion(group), false)}
	err := b.holds.WhileAvailable(0, group, func(generation byte) error {
		p.generation = generation
		return nil
	})
	if err != nil {
		p.Close()
		return nil, err
	}
	return p, nil
}

// Get implements Past.
func (p *past) Get(key []byte) (value []byte, found bool, err error) {
	value, _, found, err = p.getPrefix(key, storage.ValueBytesMax)
	return value, found, err
}

// Head implements Heads.
func (p *past) Head(key []byte) ([]byte, int, bool, error) {
	return p.getPrefix(key, storage.HeadBytes)
}

func (p *past) getPrefix(key []byte, n int) (value []byte, size int, found bool, err error) {
	b := p.store
	if err := b.gate.enter(); err != nil {
		return nil, 0, false, err
	}
	defer b.gate.leave()
	storedKey := appendStateKey(make([]byte, 0, 2+len(key)), p.generation, key)
	stored, found, err := b.readKey(p.txn, storedKey)
	if err == nil && found {
		reader := valueReader{log: b.values.log}
		defer reader.close()
		value, size, err = reader.prefix(storedKey, stored, n)
	}
	// This has to be checked after the read, because versions and values might be discarded while we are reading.
	if err = cmp.Or(b.holds.CheckAvailable(p.group), err); err != nil || !found {
		return nil, 0, false, err
	}
	return value, size, true, nil
}

// Scan implements Past.
func (p *past) Scan(from, to []byte, visit func(key, value []byte) error) error {
	return p.ScanHeads(from, to, loadValues(visit))
}

// ScanHeads implements Heads.
func (p *past) ScanHeads(from, to []byte, visit storage.HeadVisitor) error {
	b := p.store
	if err := b.gate.enter(); err != nil {
		return err
	}
	defer b.gate.leave()
	it, prefix, err := b.changes(p.txn, 0, p.group, true)
	if err != nil {
		return err
	}
	defer it.Close()
	s := scan{it: it, prefix: prefix, known: p.gaps, values: valueReader{log: b.values.log}}
	defer s.values.close()
	err = s.run(from, to, func(key, head []byte, size int, load func() ([]byte, error)) error {
		if err := b.gate.err(); err != nil {
			return err
		}
		if len(head) == size {
			return visit(key, head, size, load)
		}
		return visit(key, head, size, func() ([]byte, error) {
			value, err := load()
			return value, cmp.Or(b.holds.CheckAvailable(p.group), err) // see getPrefix
		})
	})
	b.gaps.learn(p.group, s.found)
	if errors.Is(err, storage.ErrDamaged) {
		return cmp.Or(b.holds.CheckAvailable(p.group), err)
	}
	return err
}

// Close implements Past.
func (p *past) Close() {
	p.txn.Discard()
	if p.store.gate.enter() == nil { // if the store is closed, there is nothing to discard
		defer p.store.gate.leave()
		p.store.Unpin(p.group)
	}
}
