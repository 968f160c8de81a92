package diskstore

import (
	"bytes"

	"github.com/epaxos/epaxos/storage"
)

// mergeStaged copies the staged writes into the current state, as a large change of a group (see large.go). The caller
// must complete it with the meta record.
func (s *Store) mergeStaged(number uint64) error {
	version, err := s.beginMultiTxnChange(number)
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
		s.stagedState.mergeMeter.addCopied(len(w.Key) + len(w.Value))
		s.noteProgress()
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
