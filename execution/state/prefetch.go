package state

import (
	"fmt"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Prefetch reads the entries that executing and saving an access may look up, so that the store has them in its cache.
// It does not change the state, and ignores ranges, the keys of the service and those that were used recently.
func (s *State) Prefetch(a *epaxos.Access) error {
	if a.Space != epaxos.SpaceState || a.Range || a.Mode == epaxos.Everything {
		return nil
	}
	if s.entries[string(s.storageKey(a.Space, a.Key))] != nil {
		return nil
	}
	found, err := s.prefetchKey(epaxos.SpaceState, a.Key)
	if err == nil && !found && !s.noTombstones {
		_, err = s.prefetchKey(epaxos.SpaceTombstones, a.Key)
	}
	if err == nil && a.Mode != epaxos.Read {
		_, err = s.prefetchKey(epaxos.SpaceTimers, a.Key)
	}
	return err
}

// PrefetchRecords reads which requests of a session have a record, if executing r needs this and it is not in memory.
// It reports whether it has looked for them, which can take milliseconds. It does not change the state.
func (s *State) PrefetchRecords(r *epaxos.Request) (searched bool, err error) {
	if !s.MayLoadRecords(r) {
		return false, nil
	}
	searched = s.windows[r.Session] == nil
	w, err := s.window(r.Session)
	if w != nil {
		w.isPrefetched = true
	}
	return searched, err
}

// MayLoadRecords reports whether a replica probably has to search the store for the records of a session before it can
// execute r. Records that this replica has only loaded to check a request are not in the memory of the others.
func (s *State) MayLoadRecords(r *epaxos.Request) bool {
	if r.Session.IsZero() {
		return false
	}
	if w := s.windows[r.Session]; w != nil && w.isPrefetched {
		return false
	}
	if r.Number != 0 {
		return true
	}
	op, err := wire.DecodeSessionOp(r.Payload)
	return err == nil && usesRecords(op.Kind)
}

func usesRecords(kind wire.SessionOpKind) bool {
	return kind == wire.SessionCheckpoint || kind == wire.SessionSettle || kind == wire.SessionClose ||
		kind == wire.SessionExpire
}

func (s *State) prefetchKey(space epaxos.Space, key string) (found bool, err error) {
	s.work += loadWork
	if _, _, found, err = s.reader.Head(s.storageKey(space, key)); err != nil {
		return false, fmt.Errorf("read key %q: %w", key, err)
	}
	return found, nil
}
