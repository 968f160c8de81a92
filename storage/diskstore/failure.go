package diskstore

import (
	"errors"

	"github.com/epaxos/epaxos/storage"
)

// Damage that any reader finds makes the whole store fail, even if the reader runs in the background and ignores the
// error. All later reads and saves fail, too. The owner of the store learns that from Failed, without having to use the
// store first. The journal is an exception, because nothing depends on it: its damage is a gap in the history.

// Failed returns a channel that is closed when a read has found damage, or the database has failed in the background.
// It must not be called during a load.
func (s *Store) Failed() <-chan struct{} { return s.db.Failed() }

// Err returns why the channel of Failed was closed, or nil. Any goroutine may call it.
func (s *Store) Err() error { return s.db.Err() }

// failIfDamaged returns the error of a read. If the error shows damage, the store fails first.
func (s *Store) failIfDamaged(err error) error {
	if errors.Is(err, storage.ErrDamaged) {
		s.db.Fail(err)
	}
	return err
}
