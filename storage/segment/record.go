package segment

import (
	"bufio"
	"bytes"
	"crypto/hmac"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"slices"
)

const (
	headerBytes = 40
	alignment   = 8
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// checksum64 adds parts to the checksum from, whose upper half is a CRC-32C and whose lower half is a CRC-32 (IEEE).
func checksum64(from uint64, parts ...[]byte) uint64 {
	high, low := uint32(from>>32), uint32(from)
	for _, part := range parts {
		high, low = crc32.Update(high, castagnoli, part), crc32.Update(low, crc32.IEEETable, part)
	}
	return uint64(high)<<32 | uint64(low)
}

// headerKey tells the headers of one log from other bytes. Without it, these pass for a header with a plausible number
// with a probability of 2^-64: the checksum must fit, and so must the upper half of the number.
type headerKey struct {
	checksumSeed uint32
	numberMask   uint64
}

func newHeaderKey(o *Options) headerKey {
	mac := hmac.New(sha256.New, o.Secret[:])
	mac.Write(o.Identity)
	b := mac.Sum(nil)
	return headerKey{binary.LittleEndian.Uint32(b), binary.LittleEndian.Uint64(b[4:])}
}

// legacyHeaderKey returns the key of the headers that were written before logs had a secret. Anybody can compute it.
func legacyHeaderKey(identitySum uint64) headerKey {
	return headerKey{checksumSeed: uint32(identitySum)}
}

// decodeNumber returns the number of the header with which b begins, without checking it.
func (k headerKey) decodeNumber(b []byte) uint64 {
	return binary.LittleEndian.Uint64(b[8:]) ^ k.numberMask
}

type header struct {
	bodyLength       int64
	number           uint64 // never 0
	tag              uint64
	previousChecksum uint64
	checksum         uint64
}

// size returns the number of bytes that the record uses, including the gap before the next one.
func (h header) size() int64 {
	return (headerBytes + h.bodyLength + alignment - 1) / alignment * alignment
}

// encode sets the sum and returns the header, which it writes to buffer. identity is the sum of the log's identity.
func (h *header) encode(buffer []byte, identity uint64, key headerKey, body [][]byte) []byte {
	b := buffer[:headerBytes]
	binary.LittleEndian.PutUint32(b[4:], uint32(h.bodyLength))
	binary.LittleEndian.PutUint64(b[8:], h.number^key.numberMask)
	binary.LittleEndian.PutUint64(b[16:], h.tag)
	binary.LittleEndian.PutUint64(b[24:], h.previousChecksum)
	h.checksum = checksum64(checksum64(identity, b[4:32]), body...)
	binary.LittleEndian.PutUint64(b[32:], h.checksum)
	binary.LittleEndian.PutUint32(b, crc32.Update(key.checksumSeed, castagnoli, b[4:]))
	return b
}

// decodeHeader decodes a header. If b doesn't begin with a valid one, an empty header is returned.
func decodeHeader(key headerKey, b []byte) header {
	if binary.LittleEndian.Uint32(b) != crc32.Update(key.checksumSeed, castagnoli, b[4:headerBytes]) {
		return header{}
	}
	return header{
		bodyLength:       int64(binary.LittleEndian.Uint32(b[4:])),
		number:           key.decodeNumber(b),
		tag:              binary.LittleEndian.Uint64(b[16:]),
		previousChecksum: binary.LittleEndian.Uint64(b[24:]),
		checksum:         binary.LittleEndian.Uint64(b[32:]),
	}
}

// reader reads the records of one segment, one after the other.
type reader struct {
	identitySum uint64
	key         headerKey
	sequence    uint64 // sequence number of the segment
	file        *os.File
	buffer      *bufio.Reader
	fileSize    int64

	header             // header of the current record
	isLegacy      bool // whether it has the legacyHeaderKey
	rawHeader     [headerBytes]byte
	body          []byte
	start, offset int64 // file offsets of the current record and the next one
}

func (l *Log) openReader(sequence uint64, offset int64) (*reader, error) {
	file, err := os.Open(l.path(sequence))
	if err != nil {
		return nil, fmt.Errorf("segment: %w", err)
	}
	size, err := file.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = file.Seek(offset, io.SeekStart)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("segment: %w", err), file.Close())
	}
	return &reader{
		identitySum: l.identitySum, sequence: sequence, file: file, buffer: bufio.NewReaderSize(file, bufferBytes),
		key: l.key, fileSize: size, offset: offset,
	}, nil
}

func (r *reader) readHeader() error {
	err := r.read(r.rawHeader[:])
	r.header = decodeHeader(r.key, r.rawHeader[:])
	r.isLegacy = r.number == 0
	if r.isLegacy {
		r.header = decodeHeader(legacyHeaderKey(r.identitySum), r.rawHeader[:])
	}
	r.start, r.offset = r.offset, r.offset+r.header.size()
	return err
}

// isNextRecord reports whether the header has the number, the previous sum and the key that are expected at p.
func (r *reader) isNextRecord(p ScrubCursor) bool {
	continuesChain := r.previousChecksum == p.previousChecksum || p.previousChecksum == 0
	lacksSecret := r.isLegacy && p.rejectsLegacyHeader
	return r.number == p.number && continuesChain && !lacksSecret
}

// next reads the next record. If intact is true, the record is complete and continues the log, and its body is valid
// until the next call.
func (r *reader) next(p ScrubCursor) (intact bool, err error) {
	if err := r.readHeader(); err != nil {
		return false, err
	}
	if !r.isNextRecord(p) || r.bodyLength > r.fileSize-r.start-headerBytes {
		return false, nil // we do not allocate more than the file has
	}
	size := int(r.offset - r.start - headerBytes) // includes the padding after the body
	r.body = slices.Grow(r.body[:0], size)[:size]
	err = r.read(r.body)
	r.body = r.body[:r.bodyLength]
	return checksum64(checksum64(r.identitySum, r.rawHeader[4:32]), r.body) == r.checksum, err
}

// read fills b. Zeros are used after the end of the file.
func (r *reader) read(b []byte) error {
	n, err := io.ReadFull(r.buffer, b)
	clear(b[n:])
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("segment: %w", err)
	}
	return nil
}

// findLaterRecord searches the file for a header with a number above the given one, starting at an offset. It returns
// this number, or 0 if there is none. Each position that may be the beginning of a record is tried. Most of
// them are in old bodies, so legacy headers must not count.
func (r *reader) findLaterRecord(from int64, above uint64) (uint64, error) {
	b := make([]byte, bufferBytes)
	for ; from < r.fileSize; from += bufferBytes - headerBytes {
		n, err := r.file.ReadAt(b, from)
		if err != nil && !errors.Is(err, io.EOF) {
			return 0, fmt.Errorf("segment: %w", err)
		}
		if bytes.Count(b[:n], []byte{0}) == n {
			continue // most of a new segment has never been written
		}
		for at := 0; at+headerBytes <= n; at += alignment {
			if r.key.decodeNumber(b[at:])-above-1 >= 1<<32 {
				continue // the number is not above, or implausibly far above; this skips most checksums
			}
			if h := decodeHeader(r.key, b[at:]); h.number != 0 {
				return h.number, nil
			}
		}
	}
	return 0, nil
}

func (r *reader) close() { _ = r.file.Close() } // we have only read
