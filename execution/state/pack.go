package state

import (
	"encoding/binary"
	"errors"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// The records of a session are small and usually have consecutive numbers. To reduce the number of writes, and of
// deletions at a checkpoint, the records of packNumbers consecutive numbers are stored in a single key, called a
// pack. They are sorted by number, which ensures that a pack is the same on all replicas, even if the requests were
// executed in different orders. A record consists of the offset of its number and whether it was executed, the length
// of the result, the checksum of the payload, and the result.

const (
	// packNumbers is the number of records in a pack. If it were larger, each request of a slow session would have to
	// rewrite too many records.
	packNumbers = 16
	// packedResultMax is the longest result that can be stored in a pack, in bytes. Records with longer results have
	// their own key.
	packedResultMax = 64
	packExecuted    = 0x10
	packHead        = 2 + 4 // size of a record without its result
	// packMark separates the session ID from the first number of the pack, see attachedMark.
	packMark = "\xfd"
)

var errPack = errors.New("malformed pack of records")

// SetHistory sets the history of the cluster. Clients can no longer use sessions of other histories.
func (s *State) SetHistory(history epaxos.History) { s.history = history }

// packKey returns the key of the pack that contains a number.
func packKey(session epaxos.SessionID, number uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(session.Key()+packMark), number/packNumbers))
}

// findPacked returns the position of a record in a pack. If there is no such record, the position where it should be
// inserted is returned.
func findPacked(pack []byte, offset byte) (at, end int, found bool, err error) {
	for at < len(pack) {
		if len(pack)-at < packHead || len(pack)-at-packHead < int(pack[at+1]) || pack[at] >= packExecuted<<1 {
			return 0, 0, false, errPack
		}
		end = at + packHead + int(pack[at+1])
		switch here := pack[at] & (packNumbers - 1); {
		case here == offset:
			return at, end, true, nil
		case here > offset:
			return at, at, false, nil
		}
		at = end
	}
	return at, at, false, nil
}

// packed returns a record that is stored in a pack.
func (s *State) packed(id epaxos.SessionID, number uint64) (record wire.SessionRecord, found bool, err error) {
	pack, found, err := s.Get(epaxos.SpaceSession, packKey(id, number))
	if err != nil || !found {
		return record, false, err
	}
	at, end, found, err := findPacked(pack, byte(number%packNumbers))
	if err != nil || !found {
		return record, false, err
	}
	return wire.SessionRecord{
		Executed: pack[at]&packExecuted != 0, Sum: binary.BigEndian.Uint32(pack[at+2:]),
		Result: pack[at+packHead : end : end],
	}, true, nil
}

// pack adds a record to its pack.
func (s *State) pack(id epaxos.SessionID, number uint64, record wire.SessionRecord) error {
	key := packKey(id, number)
	pack, _, err := s.Get(epaxos.SpaceSession, key)
	if err != nil {
		return err
	}
	offset := byte(number % packNumbers)
	at, end, _, err := findPacked(pack, offset)
	if err != nil {
		return err
	}
	head := [packHead]byte{offset, byte(len(record.Result))}
	if record.Executed {
		head[0] |= packExecuted
	}
	binary.BigEndian.PutUint32(head[2:], record.Sum)
	s.recorded += packHead + len(record.Result) - (end - at)
	// The pack has to be copied, because the slice might belong to the store or to a reader of an earlier state.
	s.Put(epaxos.SpaceSession, key, slices.Concat(pack[:at], head[:], record.Result, pack[end:]))
	return nil
}

// dropPacks deletes the packs that are entirely below the new floor.
func (s *State) dropPacks(id epaxos.SessionID, w *window, before, floor uint64) error {
	for first := before / packNumbers * packNumbers; first+packNumbers <= floor; first += packNumbers {
		kept := first < before // an earlier checkpoint may have deleted some of the records
		for number := first; number < first+packNumbers && !kept; number++ {
			kept = w.packed.has(number)
		}
		if kept {
			if err := s.dropRecords(packKey(id, first)); err != nil {
				return err
			}
		}
	}
	return nil
}
