package diskstore

import (
	"bytes"

	"github.com/epaxos/epaxos/storage"
)

// summary returns the summary of the current state.
func (s *Store) summary() summary {
	return summary{
		checksum: s.checksums.state, bytes: s.stateBytes, valueLogBytes: s.meta.values.liveBytes,
		tableBytes: s.stateTableBytes, deletionBytes: s.deletionBytes,
	}
}

// summaryAfter returns the summary of the state after a batch, without changing anything. It does not count the space
// that batch.Writes need in the value log.
func (s *Store) summaryAfter(batch *storage.Batch) (total summary, err error) {
	total, generation := s.summary(), s.meta.generation
	if batch.Adopt {
		return s.stagedState.total, nil
	}
	var storedKey []byte
	replace := func(key []byte, next summary) error {
		storedKey = appendStateKey(storedKey[:0], generation, key)
		stored, found, err := s.readNewest(storedKey)
		var old summary
		if found {
			old, err = summarizeStored(storedKey, stored)
		}
		total = total.minus(old).plus(next)
		return err
	}
	if batch.Merge {
		err = s.visitStaged(func(stagedKey, stored []byte) error {
			next, err := summarizeStored(stagedKey, stored)
			if err != nil {
				return err
			}
			if kindOf(stored) == kindDeletion {
				next = summary{}
			}
			return replace(stagedKey[2:], next)
		})
		return total, err
	}
	for _, w := range lastWritePerKey(batch.Writes) {
		var next summary
		if !w.Delete {
			next = summarize(appendStateKey(nil, generation, w.Key), w.Value, false)
		}
		if err := replace(w.Key, next); err != nil {
			return total, err
		}
	}
	return total, nil
}

// visitStaged visits the staged keys as they are stored.
func (s *Store) visitStaged(visit func(storedKey, stored []byte) error) error {
	prefix := appendStateKey(nil, s.stagedState.record.generation, nil)
	return s.iterate(prefix, prefix, visit)
}

// mergeStaged copies the staged writes into the current state, as a large change of a group (see large.go). The caller
// must complete it with the meta record.
func (s *Store) mergeStaged(number uint64) error {
	version, err := s.beginLarge(number)
	if err != nil {
		return err
	}
	var writes []storage.Write
	size := 0
	reader := valueReader{log: s.values.log}
	err = s.visitStaged(func(stagedKey, stored []byte) error {
		value, err := reader.value(stagedKey, stored)
		if err != nil {
			return err
		}
		w := storage.Write{Key: bytes.Clone(stagedKey[2:]), Value: bytes.Clone(value), Delete: kindOf(stored) == kindDeletion}
		writes, size = append(writes, w), size+w.Bytes()
		if size >= int(s.opts.MemTableBytes/2) {
			err = s.commitWrites(version, s.meta.generation, writes)
			writes, size = nil, 0
		}
		return err
	})
	if err != nil {
		return err
	}
	return s.commitWrites(version, s.meta.generation, writes)
}
