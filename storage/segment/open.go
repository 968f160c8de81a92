package segment

import (
	"bufio"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
)

func newLog(o Options) *Log {
	if o.SegmentBytes <= 0 {
		o.SegmentBytes = 16 << 20
	}
	return &Log{
		options: o, identitySum: checksum64(0, o.Identity), key: newHeaderKey(&o), remover: newFileRemover(),
		bodyWriter: bufio.NewWriterSize(nil, bodyBufferBytes),
	}
}

// Create creates an empty log, and the directory if it does not exist. Both are durable when it returns. It can be
// repeated if it was interrupted. If there is already a log with records, the error wraps os.ErrExist.
func Create(o Options) (*Log, error) {
	l := newLog(o)
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return nil, fmt.Errorf("segment: %w", err)
	}
	files, err := os.ReadDir(o.Dir)
	if err != nil {
		return nil, fmt.Errorf("segment: %w", err)
	}
	exists := fmt.Errorf("segment: create a log in %s: %w", o.Dir, os.ErrExist)
	if len(files) > 1 || len(files) == 1 && files[0].Name() != filepath.Base(l.path(1)) {
		return nil, exists
	}
	s := l.makeSpare(1, nil)
	if s.err == nil {
		s.err = errors.Join(s.file.Close(), SyncDir(filepath.Dir(filepath.Clean(o.Dir))))
	}
	if s.err != nil {
		return nil, fmt.Errorf("segment: %w", s.err)
	}
	l, err = Open(o, 0, 0)
	if err == nil && l.Last() > 0 {
		return nil, errors.Join(exists, l.Close())
	}
	return l, err
}

// Open opens a log after checking the last segment. Read checks the other ones.
//
// first must be the argument of the last Drop, or 0 if there was none. durable must be the newest record that is known
// to be durable, or 0. If one of the records from first to durable is missing, ErrDamaged is returned.
func Open(o Options, first, durable uint64) (*Log, error) {
	l := newLog(o)
	if err := l.load(first, durable); err != nil {
		return nil, err
	}
	return l, nil
}

// load finds the segments and the end of the log, erases a torn last record, discards unused segments, and opens the
// last one for appending. For first and durable, see Open.
func (l *Log) load(first, durable uint64) error {
	segments, tail, err := l.listSegments()
	if err != nil {
		return err
	}
	begin := tail
	for ; begin > 0 && segments[begin].firstRecord > max(first, 1); begin-- {
		this, before := segments[begin], segments[begin-1]
		if before.sequence+1 != this.sequence || before.firstRecord == 0 || before.firstRecord >= this.firstRecord {
			return fmt.Errorf("%w: the segment before %s is missing or does not fit", ErrDamaged, l.path(this.sequence))
		}
	}
	if oldest := segments[begin].firstRecord; first != 0 && oldest > first {
		return fmt.Errorf("%w: it begins with record %d, but record %d was durable", ErrDamaged, oldest, first)
	} else if oldest > 1 {
		durable = max(durable, oldest) // earlier segments were dropped, and Drop always keeps the last record
	}
	torn, err := l.findEnd(segments[tail:])
	if err != nil {
		return err
	}
	durable = max(durable, first-min(first, 1))
	if l.Last() < durable {
		return fmt.Errorf("%w: it ends with record %d, but record %d was durable", ErrDamaged, l.Last(), durable)
	}
	if torn { // erase the incomplete record, because no header may follow the end of the log
		if err := l.eraseHeader(l.end.offset); err != nil {
			return err
		}
		return l.load(first, durable)
	}
	l.segments, l.reusableSegments = slices.Clone(segments[begin:tail+1]), nil
	l.discardSegments(segments[:begin])
	if err := l.remover.wait(); err != nil {
		return err
	}
	for _, s := range segments[tail+1:] { // delete the unused segments after the end, because new ones get their names
		if err := os.Remove(l.path(s.sequence)); err != nil {
			return fmt.Errorf("segment: %w", err)
		}
	}
	if l.file, err = os.OpenFile(l.path(l.end.sequence), os.O_RDWR, 0); err != nil {
		return fmt.Errorf("segment: %w", err)
	}
	// If the process was killed during Append, the last record may only be in memory.
	if err := SyncData(l.file); err != nil {
		return errors.Join(fmt.Errorf("segment: sync the last segment: %w", err), l.file.Close())
	}
	return nil
}

// listSegments returns the segments of the directory in order, and the index of the one with the newest records. The
// segments after it are not in use. Any records in them are old ones, left from before the file was renamed for reuse.
func (l *Log) listSegments() (segments []segment, tail int, err error) {
	files, err := os.ReadDir(l.options.Dir) // sorted by name
	if err != nil {
		return nil, 0, fmt.Errorf("segment: %w", err)
	}
	blank := true
	for _, file := range files {
		sequence, err := strconv.ParseUint(strings.TrimSuffix(file.Name(), ".log"), 16, 64)
		if err != nil {
			continue // not ours
		}
		r, err := l.openReader(sequence, 0)
		if err != nil {
			return nil, 0, err
		}
		err = r.readHeader()
		r.close()
		if err != nil {
			return nil, 0, err
		}
		blank = blank && r.rawHeader == [headerBytes]byte{}
		segments = append(segments, segment{sequence, r.number, r.fileSize})
		if r.number > segments[tail].firstRecord {
			tail = len(segments) - 1
		}
	}
	if len(segments) == 0 || segments[tail].firstRecord == 0 && !blank {
		return nil, 0, fmt.Errorf("%w: %s contains no records of this log", ErrDamaged, l.options.Dir)
	}
	segments[tail].firstRecord = max(segments[tail].firstRecord, 1) // the log may be empty
	return segments, tail, nil
}

// findEnd finds the end of the log in the first of these segments. torn means that there is a valid header, but its
// record was still being written. If there is a record after it, even in another segment, the log is damaged.
func (l *Log) findEnd(segments []segment) (torn bool, err error) {
	l.lastTag = 0
	begin := ScrubCursor{number: segments[0].firstRecord, sequence: segments[0].sequence}
	l.end, _, err = l.readSegment(begin, math.MaxUint64, math.MaxInt64, func(r *reader) error {
		l.lastOffset, l.lastTag = r.start, r.tag
		return nil
	})
	if err != nil {
		return false, err
	}
	from := l.end.offset
	for i, s := range segments {
		r, err := l.openReader(s.sequence, from)
		if err != nil {
			return false, err
		}
		if i == 0 {
			err = r.readHeader()
			torn = r.isNextRecord(l.end)
			from += alignment
			if torn {
				from = r.offset // we do not search its body, which may contain anything
			}
		}
		later := uint64(0)
		if err == nil {
			later, err = r.findLaterRecord(from, l.end.number)
		}
		r.close()
		if err != nil {
			return false, err
		}
		if later != 0 {
			return false, fmt.Errorf("%w: record %d does not fit, but record %d exists", ErrDamaged, l.end.number, later)
		}
		from = 0
	}
	return torn, nil
}

// eraseHeader removes a record of the last segment durably, by overwriting its header.
func (l *Log) eraseHeader(offset int64) error {
	file, err := os.OpenFile(l.path(l.end.sequence), os.O_RDWR, 0)
	if err == nil {
		_, err = file.WriteAt(make([]byte, headerBytes), offset)
		err = errors.Join(err, SyncData(file), file.Close())
	}
	if err != nil {
		return fmt.Errorf("segment: remove the last record: %w", err)
	}
	return nil
}
