package diskstore

import (
	"bytes"
	"errors"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
)

// passed records that the part of the value log before first is no longer needed for the states from a group on.
type passed struct {
	first uint64
	group uint64
}

// collectBytesMin is the minimum amount of the value log that is read with each change of the state if there is too
// much garbage.
const collectBytesMin = 256 << 10

// collect deletes the oldest part of the value log if more than half of it is garbage. Values that are still needed
// are copied to the end. To keep the steps small, each one only reads a small multiple of the size of the group that
// was just saved. It has to be called before other goroutines learn of this group, because the state is changed in
// its version. If eager is set, a ninth of garbage is enough, and the steps are larger.
func (b *Store) collect(number uint64, written int, eager bool) error {
	v := &b.values
	for len(v.passed) > 0 && v.passed[0].first <= b.meta.values.first { // no earlier state needs the old values
		if err := v.log.Drop(v.passed[0].first); err != nil {
			return err
		}
		v.passed = v.passed[1:]
	}
	live := b.meta.values.live + b.staged.total.largeBytes
	tolerated := live
	if eager {
		tolerated, written = live/8, max(written, int(b.opts.MemTableBytes/2))
	}
	if uint64(v.log.BytesFrom(v.next)) <= live+tolerated+uint64(8*b.opts.MemTableBytes) {
		return nil
	}
	moves := map[byte][]storage.Write{} // by generation
	next, _, err := v.log.Scrub(v.next, int64(2*written+collectBytesMin), func(at segment.Place, body []byte) error {
		return eachValue(at, body, func(storedKey []byte, at segment.Place, value []byte) error {
			generation := storedKey[1]
			if generation != b.meta.generation && (!b.staged.record.active || generation != b.staged.record.generation) {
				return nil
			}
			p, found, err := b.pointerOf(storedKey)
			if found && p.place == at {
				moved := storage.Write{Key: bytes.Clone(storedKey[2:]), Value: bytes.Clone(value)}
				moves[generation] = append(moves[generation], moved)
			}
			return err
		})
	})
	if err != nil {
		return logError(err)
	}
	for _, generation := range []byte{b.meta.generation, b.staged.record.generation} { // may be the same
		err := b.move(number, generation, moves[generation])
		if errors.Is(err, storage.ErrNoSpace) {
			return nil // the next call tries again
		}
		if err != nil {
			return err
		}
		delete(moves, generation)
	}
	if !next.SameSegment(v.next) { // otherwise there is nothing more to delete
		v.passed = append(v.passed, passed{next.Number(), number})
	}
	v.next = next
	return nil
}

// move saves values again, at the end of the value log.
func (b *Store) move(number uint64, generation byte, writes []storage.Write) error {
	rest, err := b.saveValues(generation, writes)
	for len(rest) > 0 && err == nil {
		part := rest[:fitting(rest, b.BatchBytesMax()/2)]
		rest = rest[len(part):]
		err = b.transactAt(lastVersion(number), part, func(w *writer) error { return w.states(generation, part) })
	}
	return err
}
