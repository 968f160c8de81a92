package segment

import (
	"errors"
	"fmt"
	"math"
	"os"
)

// ScrubCursor is where a Scrub continues. The zero value is the beginning.
type ScrubCursor struct {
	number              uint64 // number of the next record
	sequence            uint64 // sequence number of that record's segment
	offset              int64
	previousChecksum    uint64 // the sum of the record before, or 0 if it was not read
	rejectsLegacyHeader bool   // whether that record was written with the secret, so that no legacy header may follow
}

// Read calls visit for each record in order, starting with the given number, or with the oldest record if it is 0.
// ErrDamaged is returned if a record is missing or has been changed. The body is only valid during the call. If visit
// returns an error, Read stops and returns it.
//
// Records can be appended and dropped during the call. If a record is dropped before it has been read, it is skipped.
func (l *Log) Read(from uint64, visit func(number uint64, body []byte) error) error {
	return l.ReadTagged(from, func(number, _ uint64, body []byte) error { return visit(number, body) })
}

// ReadTagged is like Read, but also passes the tag of each record.
func (l *Log) ReadTagged(from uint64, visit func(number, tag uint64, body []byte) error) (err error) {
	if first := l.First(); from != 0 && from < first {
		return fmt.Errorf("segment: record %d was dropped, and the log begins with %d", from, first)
	}
	at := ScrubCursor{number: from}
	for done := false; !done && err == nil; {
		at, done, err = l.read(at, math.MaxInt64, func(r *reader) error {
			if r.number < from {
				return nil
			}
			return visit(r.number, r.tag, r.body)
		})
	}
	return err
}

// Scrub is like Read, but only reads about this many bytes. It returns where to continue and whether the end has been
// reached. The data may come from the cache of the operating system instead of the disk. visit receives the location of
// each body instead of its number.
func (l *Log) Scrub(
	from ScrubCursor, bytes int64, visit func(at Location, body []byte) error,
) (ScrubCursor, bool, error) {
	return l.read(from, bytes, func(r *reader) error { return visit(Location{r.sequence, r.start + headerBytes}, r.body) })
}

// NextRecord returns the number of the next record.
func (p ScrubCursor) NextRecord() uint64 { return p.number }

// SameSegment reports whether two positions are in one segment.
func (p ScrubCursor) SameSegment(other ScrubCursor) bool { return p.sequence == other.sequence }

// read reads the records of one segment, but stops when it has read enough bytes.
func (l *Log) read(at ScrubCursor, bytes int64, visit func(*reader) error) (ScrubCursor, bool, error) {
	s, end, last := l.locate(at.number)
	if s.sequence != at.sequence {
		if s.firstRecord != at.number {
			at.previousChecksum = 0
		}
		at.number = s.firstRecord
		at.sequence = s.sequence
		at.offset = 0
	}
	next, intact, err := l.readSegment(at, end, bytes, visit)
	if intact || err != nil {
		return next, next.number > last, err
	}
	if first := l.First(); first > next.number { // the segment was dropped, and may have been used again
		return ScrubCursor{number: first}, false, nil
	}
	return next, false, fmt.Errorf("%w: record %d does not fit", ErrDamaged, next.number)
}

// locate returns the segment of a record, or the oldest one. It also returns the number after the last record of this
// segment, and the number of the last record of the log.
func (l *Log) locate(number uint64) (s segment, end, last uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := len(l.segments) - 1
	end = l.end.number
	for ; i > 0 && l.segments[i].firstRecord > number; i-- {
		end = l.segments[i].firstRecord
	}
	return l.segments[i], end, l.end.number - 1
}

// readSegment visits the records of one segment from at on, and stops before record number end or after about this many
// bytes. If intact is false, the next record is missing or has been changed.
func (l *Log) readSegment(
	at ScrubCursor, end uint64, bytes int64, visit func(*reader) error,
) (next ScrubCursor, intact bool, err error) {
	r, err := l.openReader(at.sequence, at.offset)
	if errors.Is(err, os.ErrNotExist) {
		return at, false, nil
	}
	if err != nil {
		return at, false, err
	}
	defer r.close()
	for begin := at.offset; at.number < end && at.offset-begin < bytes; {
		if intact, err := r.next(at); !intact || err != nil {
			return at, false, err
		}
		if err := visit(r); err != nil {
			return at, true, err
		}
		at.number = r.number + 1
		at.offset = r.offset
		at.previousChecksum = r.checksum
		at.rejectsLegacyHeader = !r.isLegacy
	}
	return at, true, nil
}
