package diskstore

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/storage/segment"
)

// valuesDirName is the directory with the value log.
const valuesDirName = "values"

// largeValueBytesMin is the size from which a value is stored in the value log.
const largeValueBytesMin = storage.LargeValueBytesMin

func isLargeValue(w *storage.Write) bool { return len(w.Value) >= largeValueBytesMin && !w.Delete }

// valueLog is the value log. It contains the large values of the state, to avoid that they are copied again and again
// by Badger, which just contains pointers to them. A record of the value log consists of several values and their
// keys.
type valueLog struct {
	log *segment.Log
	// recordWorkMax limits the collectWork of a record with several values. collectValueLogGarbage takes whole records,
	// but each record needs a sync, so they must not be small either.
	recordWorkMax       int
	waitingCopyBytesMax int64 // limit for copied values whose originals an old state still needs

	collectFrom       segment.ScrubCursor // where collectValueLogGarbage continues
	excessWork        int                 // work that earlier steps have done beyond their budgets, to finish a record
	copiedBytes       int64               // of all values that collectValueLogGarbage has copied since the start
	collectedPrefixes []collectedPrefix   // prefixes whose segments are not deleted yet, ascending
}

// valuePointer specifies where a value is stored.
type valuePointer struct {
	location segment.Location
	length   uint32
	checksum uint32 // CRC of key and value
}

const pointerBytes = 8 + 8 + 4 + 4

// encode returns the pointer, followed by the head of its value.
func (p valuePointer) encode(value []byte) []byte {
	b := binary.BigEndian.AppendUint64(make([]byte, 0, pointerBytes+storage.HeadBytes), p.location.Segment)
	b = binary.BigEndian.AppendUint64(b, uint64(p.location.Offset))
	b = binary.BigEndian.AppendUint32(binary.BigEndian.AppendUint32(b, p.length), p.checksum)
	return append(b, value[:storage.HeadBytes]...)
}

// parsePointer decodes a pointer that parseStateValue returned.
func parsePointer(b []byte) valuePointer {
	pos := segment.Location{Segment: binary.BigEndian.Uint64(b), Offset: int64(binary.BigEndian.Uint64(b[8:]))}
	return valuePointer{pos, binary.BigEndian.Uint32(b[16:]), binary.BigEndian.Uint32(b[20:])}
}

// openValues opens the value log of a replica that has started before.
func (s *Store) openValues() (err error) {
	v := &s.values
	v.recordWorkMax = int(s.opts.MemTableBytes / 2)
	v.waitingCopyBytesMax = waitingCopySegmentsMax * s.valueOptions().SegmentBytes
	if v.log == nil { // otherwise it was created just now
		if v.log, err = segment.Open(s.valueOptions(), s.meta.values.firstRecord, s.meta.values.lastRecord); err != nil {
			return translateLogError(err)
		}
	}
	return nil
}

// valueLogEntryBytes is how much space a value takes in the value log.
func valueLogEntryBytes(storedKey []byte, length int) int {
	return entryHeaderBytes + len(storedKey) + length
}

// pointerOf returns the pointer that is stored in Badger for a key of the state, if there is one.
func (s *Store) pointerOf(storedKey []byte) (p valuePointer, found bool, err error) {
	stored, found, err := s.db.Get(engine.NewestVersion, storedKey)
	if !found {
		return p, false, err
	}
	value, found, err := parseStateValue(storedKey, stored)
	if found {
		p = parsePointer(value)
	}
	return p, found, err
}

// A record of the value log begins with a header: its size (4 bytes), and for each value the lengths of key (2 bytes)
// and value (4 bytes) and the stored key. The values follow.
const (
	recordHeaderBytes = 4
	entryHeaderBytes  = 2 + 4
)

// moveLargeValuesToLog makes the large values of some writes durable, and replaces them with pointers.
func (s *Store) moveLargeValuesToLog(generation byte, writes []storage.Write) error {
	var large []*storage.Write
	for i := range writes {
		if isLargeValue(&writes[i]) {
			large = append(large, &writes[i])
		}
	}
	for len(large) > 0 {
		if err := s.runStepHook(); err != nil {
			return err
		}
		n, err := s.values.append(generation, large)
		if err != nil {
			return err
		}
		large = large[n:]
		s.noteProgress()
	}
	return nil
}

// append saves as many values from the start of large as fit into one record, and replaces them with pointers. It
// returns their number, which is at least 1 unless it fails.
func (v *valueLog) append(generation byte, large []*storage.Write) (n int, err error) {
	header := make([]byte, recordHeaderBytes)
	parts := [][]byte{nil} // the header, and the values
	pointers := make([]valuePointer, 0, len(large))
	for work := 0; n < len(large); n++ {
		w := large[n]
		work += collectWork(w.Key, w.Value)
		if work > v.recordWorkMax && n > 0 {
			break
		}
		header = binary.BigEndian.AppendUint16(header, uint16(2+len(w.Key)))
		header = binary.BigEndian.AppendUint32(header, uint32(len(w.Value)))
		start := len(header)
		header = appendStateKey(header, generation, w.Key)
		parts = append(parts, w.Value)
		pointers = append(pointers, valuePointer{
			length: uint32(len(w.Value)), checksum: stateEntryCRC(header[start:], w.Value),
		})
	}
	binary.BigEndian.PutUint32(header, uint32(len(header)))
	parts[0] = header
	if _, err := v.log.Append(0, parts...); err != nil {
		return 0, translateLogError(err)
	}
	pos := v.log.LastLocation()
	pos.Offset += int64(len(header))
	for i, w := range large[:n] {
		pointers[i].location = pos
		pos.Offset += int64(len(w.Value))
		w.Value = pointers[i].encode(w.Value)
	}
	return n, nil
}

// eachValue visits the values of a record. The location is the beginning of its body.
func eachValue(
	at segment.Location, body []byte, visit func(storedKey []byte, p segment.Location, value []byte) error,
) error {
	malformed := fmt.Errorf("%w: a record of the value log is malformed", storage.ErrDamaged)
	if len(body) < recordHeaderBytes {
		return malformed
	}
	size := binary.BigEndian.Uint32(body)
	if size < recordHeaderBytes || uint64(size) > uint64(len(body)) {
		return malformed
	}
	header, rest := body[recordHeaderBytes:size], body[size:]
	at.Offset += int64(size)
	for len(header) > 0 {
		if len(header) < entryHeaderBytes {
			return malformed
		}
		keyEnd := entryHeaderBytes + int(binary.BigEndian.Uint16(header))
		length := binary.BigEndian.Uint32(header[2:])
		if keyEnd < entryHeaderBytes+2 || keyEnd > len(header) || uint64(length) > uint64(len(rest)) {
			return malformed
		}
		if err := visit(header[entryHeaderBytes:keyEnd], at, rest[:length]); err != nil {
			return err
		}
		header, rest = header[keyEnd:], rest[length:]
		at.Offset += int64(length)
	}
	return nil
}

// valueReader reads values of the state. The buffer is reused for each value from the value log.
type valueReader struct {
	log interface {
		ReadAt(b []byte, from segment.Location) error
	}
	buffer []byte
}

// value returns the value of a key, given what is stored for it in Badger.
func (r *valueReader) value(storedKey, stored []byte) ([]byte, error) {
	value, _, err := r.valuePrefix(storedKey, stored, storage.ValueBytesMax)
	return value, err
}

// valuePrefix returns at least the first n bytes of a value, or all of it, and its size.
func (r *valueReader) valuePrefix(storedKey, stored []byte, n int) (value []byte, size int, err error) {
	value, isPointer, err := parseStateValue(storedKey, stored)
	if err != nil || !isPointer {
		return value, len(value), err
	}
	p := parsePointer(value)
	value = value[pointerBytes:]
	if len(value) < n {
		value, err = r.dereference(storedKey, p)
	}
	return value, int(p.length), err
}

// dereference reads and verifies the value that a pointer refers to.
func (r *valueReader) dereference(storedKey []byte, p valuePointer) ([]byte, error) {
	if p.length > storage.ValueBytesMax {
		return nil, fmt.Errorf("%w: the value of key %q has %d bytes", storage.ErrDamaged, storedKey[2:], p.length)
	}
	r.buffer = slices.Grow(r.buffer[:0], int(p.length))[:p.length]
	err := r.log.ReadAt(r.buffer, p.location)
	switch {
	case errors.Is(err, os.ErrNotExist), errors.Is(err, io.EOF):
		return nil, fmt.Errorf("%w: the value of key %q is missing: %w", storage.ErrDamaged, storedKey[2:], err)
	case err != nil:
		return nil, fmt.Errorf("storage: read the value of key %q: %w", storedKey[2:], err)
	case stateEntryCRC(storedKey, r.buffer) != p.checksum:
		return nil, fmt.Errorf("%w: the value of key %q does not fit its checksum", storage.ErrDamaged, storedKey[2:])
	}
	return r.buffer, nil
}
