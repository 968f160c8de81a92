package diskstore

import (
	"encoding/binary"
	"fmt"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
)

// This file gives a start the checksums and sizes of the newest and the held state. They are saved with each meta
// record, so a start need not read the keys (decision "A start reads no tables"). It still reads them if that takes
// little time, or if there is a reason for doubt. Otherwise, the first scrub does.

// savedSummaries is the record with the summaries.
type savedSummaries struct {
	lastStateChangeGroup uint64 // that of meta at this save; older programs update meta without the summaries
	state, held          summary
}

func (r *savedSummaries) fields() []*uint64 {
	all := []*uint64{&r.lastStateChangeGroup}
	for _, s := range []*summary{&r.state, &r.held} {
		all = append(all, &s.checksum, &s.bytes, &s.valueLogBytes, &s.tableBytes, &s.deletionBytes)
	}
	return all
}

func (r savedSummaries) entry() storage.Write {
	key := []byte{prefixSummaries}
	var value []byte
	for _, field := range r.fields() {
		value = binary.BigEndian.AppendUint64(value, *field)
	}
	return storage.Write{Key: key, Value: binary.BigEndian.AppendUint32(value, stateEntryCRC(key, value))}
}

func parseSummaries(b []byte) (r savedSummaries, err error) {
	fields := r.fields()
	end := 8 * len(fields)
	if len(b) != end+4 || binary.BigEndian.Uint32(b[end:]) != stateEntryCRC([]byte{prefixSummaries}, b[:end]) {
		return r, fmt.Errorf("%w: the record of the summaries does not fit its checksum", storage.ErrDamaged)
	}
	for i, field := range fields {
		*field = binary.BigEndian.Uint64(b[8*i:])
	}
	return r, nil
}

// loadSummaries sets the summaries of the newest and the held state, and compares their checksums with the log.
func (s *Store) loadSummaries() error {
	saved, found, err := s.readSummaries()
	if err != nil {
		return err
	}
	s.verifiedAtOpen = !found || s.shouldVerifyAtOpen()
	if s.verifiedAtOpen {
		if saved, err = s.computeSummaries(); err != nil {
			return err
		}
	}
	s.stateSummary, s.heldSummary = saved.state, saved.held
	s.retention.RestoreChecksums(s.stateSummary.checksum, s.heldSummary.checksum)
	if err := s.compareChecksumsWithLog(); err != nil || !s.verifiedAtOpen {
		return err
	}
	return s.db.NoteKeysVerified()
}

// readSummaries returns the saved summaries, unless an earlier program has changed the state since.
func (s *Store) readSummaries() (saved savedSummaries, found bool, err error) {
	value, found, err := s.db.Get(engine.NewestVersion, []byte{prefixSummaries})
	if err != nil || !found {
		return saved, false, err
	}
	saved, err = parseSummaries(value)
	return saved, saved.lastStateChangeGroup == s.meta.lastStateChangeGroup, err
}

// shouldVerifyAtOpen reports whether Open reads all keys although it has their summaries. The files of a copy may be
// from different times.
func (s *Store) shouldVerifyAtOpen() bool {
	isSmall := s.db.TableFileBytes() <= uint64(verifyAtOpenMemTablesMax*s.opts.MemTableBytes)
	isWorthIt := (isSmall || s.isCopy) && !s.opts.opensUnverified
	return s.db.MayHaveLostKeys() || isWorthIt
}

// computeSummaries verifies all tables, and reads all keys.
func (s *Store) computeSummaries() (computed savedSummaries, err error) {
	if err := s.db.VerifyTables(); err != nil {
		return computed, err
	}
	if computed.state, err = s.computeSummary(s.lastGroup.Load()); err != nil {
		return computed, err
	}
	if s.meta.heldGroup > 0 {
		computed.held, err = s.computeSummary(s.meta.heldGroup)
	}
	return computed, err
}

// compareChecksumsWithLog returns ErrDamaged unless the newest group has the checksums of the summaries.
func (s *Store) compareChecksumsWithLog() error {
	last := s.lastGroup.Load()
	return translateLogError(s.log.ReadTagged(last, func(_, tag uint64, body []byte) error {
		_, saved, err := parseGroupRecord(tag, body)
		switch {
		case err != nil:
			return err
		case s.meta.heldGroup > 0 && s.heldSummary.checksum != saved.held:
			return checksumError(s.meta.heldGroup, s.heldSummary.checksum, saved.held)
		case s.stateSummary.checksum != saved.state:
			return checksumError(last, s.stateSummary.checksum, saved.state)
		}
		return nil
	}))
}

// VerifiedAtOpen reports whether Open has read all keys. Otherwise, the first scrub should not wait.
func (s *Store) VerifiedAtOpen() bool { return s.verifiedAtOpen }
