package diskstore

// VerifyState compares the newest and the held state with their checksums, like the last step of a scrub. It returns
// storage.ErrDamaged if they differ. It can be called from any goroutine.
func (s *Store) VerifyState() error {
	if err := s.readers.enter(); err != nil {
		return err
	}
	defer s.readers.leave()
	for {
		pinned, checksum := s.retention.PinWithChecksum()
		scrub := scrubber{store: s, pinnedGroup: pinned, checksum: checksum}
		err := scrub.checkState()
		s.Unpin(pinned)
		if err != nil || scrub.cursor.stage == scrubDone { // otherwise, a state was released or replaced meanwhile
			return err
		}
	}
}
