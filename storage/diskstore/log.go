package diskstore

import (
	"encoding/binary"
	"errors"
	"fmt"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
)

// logDirName is the directory with the log of groups.
const logDirName = "log"

// logTag is stored with each group in the log. It contains the previous group that changed the state, and whether
// this one does.
type logTag struct {
	previousStateChangeGroup uint64
	changesState             bool
}

// tagHasChecksums is set in each tag, because each record ends with checksums.
const tagHasChecksums = 1 << 63

func (t logTag) encode() uint64 {
	if t.changesState {
		return tagHasChecksums | t.previousStateChangeGroup<<1 | 1
	}
	return tagHasChecksums | t.previousStateChangeGroup<<1
}

func parseLogTag(tag uint64) logTag { return logTag{(tag &^ tagHasChecksums) >> 1, tag&1 == 1} }

// checksums follow each group in its record of the log. They describe the store after this group.
type checksums struct {
	state uint64
	held  uint64 // checksum of the held state, if there is one
}

const checksumsBytes = 8 + 8

func (c checksums) append(b []byte) []byte {
	return binary.BigEndian.AppendUint64(binary.BigEndian.AppendUint64(b, c.state), c.held)
}

// parseGroupRecord splits a record of the log.
func parseGroupRecord(tag uint64, body []byte) (group []byte, c checksums, err error) {
	if tag&tagHasChecksums == 0 {
		return nil, c, fmt.Errorf("%w: the log has a record of format 1", storage.ErrFormat)
	}
	end := len(body) - checksumsBytes
	if end < 0 {
		return nil, c, fmt.Errorf("%w: a record of the log is cut short", storage.ErrDamaged)
	}
	return body[:end], checksums{binary.BigEndian.Uint64(body[end:]), binary.BigEndian.Uint64(body[end+8:])}, nil
}

// appendGroup makes a group and its checksums durable.
func (s *Store) appendGroup(tag logTag, group []byte, c checksums) error {
	_, err := s.log.Append(tag.encode(), group, c.append(make([]byte, 0, checksumsBytes)))
	return translateLogError(err)
}

// Groups implements storage.Store. If all groups can be read without an error, this proves that no group is missing,
// changed or from a different log.
func (s *Store) Groups(visit func(number uint64, group []byte) error) error {
	if err := s.checkRunning(); err != nil {
		return err
	}
	return translateLogError(s.log.ReadTagged(s.meta.firstGroup, func(number, tag uint64, body []byte) error {
		group, _, err := parseGroupRecord(tag, body)
		if err != nil {
			return err
		}
		return visit(number, group)
	}))
}

// LastGroup implements storage.Store.
func (s *Store) LastGroup() uint64 { return s.lastGroup.Load() }

// openLog opens the log of a replica that has started before, and compares it with the state and the mark. It removes
// the last group if a crash has kept its changes from being committed.
func (s *Store) openLog() (err error) {
	if s.log != nil { // created just now
		return nil
	}
	if s.mark, err = openMark(s.opts.Dir); err != nil {
		return err
	}
	known := s.mark.group
	if s.log, err = segment.Open(s.logOptions(), s.meta.firstGroup, known); err != nil {
		return translateLogError(err)
	}
	tag, last := parseLogTag(s.log.LastTag()), s.log.Last()
	stateFitsLog := tag.previousStateChangeGroup <= s.meta.lastStateChangeGroup && s.meta.lastStateChangeGroup <= last
	lacksFinishedSave := tag.changesState && last == known && s.meta.lastStateChangeGroup < last
	switch {
	case !stateFitsLog || lacksFinishedSave:
		return fmt.Errorf("%w: the state is as of group %d, but the log ends at group %d, and says that group %d has "+
			"changed the state", storage.ErrDamaged, s.meta.lastStateChangeGroup, last, tag.previousStateChangeGroup)
	case tag.changesState && s.meta.lastStateChangeGroup < last: // the process died within Save
		if err := s.log.RemoveLast(); err != nil {
			return fmt.Errorf("storage: remove group %d, whose changes are missing: %w", last, err)
		}
	}
	last = s.log.Last()
	if newest := s.db.MaxVersion(); newest >= lastVersion(last+1) { // an interrupted large change stays below this version
		return fmt.Errorf("%w: the database was changed after group %d, but the log ends at group %d", storage.ErrDamaged,
			newest>>stepBits-1, last)
	}
	s.lastGroup.Store(last)
	return nil
}

// translateLogError wraps an error of package segment in storage.ErrDamaged or storage.ErrNoSpace, if one applies.
func translateLogError(err error) error {
	switch {
	case errors.Is(err, segment.ErrDamaged):
		return fmt.Errorf("%w: %w", storage.ErrDamaged, err)
	case errors.Is(err, unix.ENOSPC), errors.Is(err, unix.EDQUOT):
		return fmt.Errorf("%w: %w", storage.ErrNoSpace, err)
	}
	return err
}
