// Package backup reads and writes the files that `epaxos snapshot save` creates. Each of them contains what a
// restore needs of the state of a cluster at one moment.
package backup

import (
	"bufio"
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"hash"
	"hash/crc32"
	"io"
	"os"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/progress"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// A snapshot file consists of a line with the format and the time, the parts, and the end. Each part has a length and
// a checksum (CRC-32C). The end is a length of zero, the number of keys and bytes, and the SHA-256 of the preceding
// bytes.
const (
	magic        = "epaxos-snapshot 1"
	partBytesMax = wire.ClientFrameBytesMax
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// ErrDamaged means that the file is not a complete and valid snapshot.
var ErrDamaged = errors.New("not a sound snapshot")

// Info describes the content of a snapshot.
type Info struct {
	CreatedAt time.Time // time by the clock of the client; zero if the file does not have it
	Cluster   [16]byte
	Members   wire.Members // membership at the time of the snapshot
	PartCount int
	KeyCount  uint64 // number of keys of the state machine
	Bytes     uint64 // size of these keys and their values
	Digest    string // the SHA-256 at the end of the file, in hexadecimal

	IsStale   bool      // whether no quorum has confirmed the state, so that it may lack acknowledged writes
	StateTime time.Time // the time that a stale state is from; zero if that is unknown

	// CheckRestorable sets these.
	HasNonKVValues  bool // whether it has values that the key-value machine has not written
	needsConversion bool // whether replicas can only read it after convert
}

// StaleWarning returns the sentence that a user must see before relying on a stale backup, or "" for any other.
func (i *Info) StaleWarning() string {
	if !i.IsStale {
		return ""
	}
	from := "an unknown time"
	if !i.StateTime.IsZero() {
		from = i.StateTime.Format(time.DateTime) + " UTC"
	}
	return "the backup may be stale: it was saved without a quorum, so it may lack acknowledged writes. Its state is " +
		"from " + from
}

// addPart counts a part and its keys, which must ascend after last, the greatest key so far. It returns the new
// greatest key.
func (i *Info) addPart(p *wire.SnapshotPart, last []byte) (newest []byte, err error) {
	if (i.PartCount == 0) != (p.Header != nil) {
		return nil, fmt.Errorf("%w: part %d is in the wrong place", ErrDamaged, i.PartCount+1)
	}
	if p.Header != nil {
		i.Cluster, i.Members = p.Header.Cluster, p.Header.Members
		i.IsStale = p.Header.IsStale
		if millis := p.Header.StateUnixMillis; millis > 0 {
			i.StateTime = time.UnixMilli(int64(millis)).UTC()
		}
	}
	i.PartCount++
	for _, e := range p.Entries {
		if len(e.Key) == 0 || bytes.Compare(last, e.Key) >= 0 {
			return nil, fmt.Errorf("%w: the keys are not sorted", ErrDamaged)
		}
		if e.Key[0] == byte(epaxos.SpaceState) {
			i.KeyCount++
			i.Bytes += uint64(len(e.Key) - 1 + len(e.Value))
		}
		last = e.Key
	}
	return last, nil
}

// EntriesChecksum returns what entries add to the checksum of a state (rule S10).
func EntriesChecksum(entries []wire.SnapshotEntry) (checksum uint64) {
	for _, e := range entries {
		checksum += storage.EntryHash(e.Key, e.Value)
	}
	return checksum
}

// Writer writes a backup.
type Writer struct {
	out         *bufio.Writer
	checksum    hash.Hash
	info        Info
	lastKey     []byte
	hasLastPart bool
}

// NewWriter returns a Writer for a new backup.
func NewWriter(to io.Writer) *Writer { return newWriter(to, time.Now()) }

func newWriter(to io.Writer, created time.Time) *Writer {
	w := &Writer{checksum: sha256.New(), info: Info{CreatedAt: created}}
	w.out = bufio.NewWriterSize(io.MultiWriter(to, w.checksum), 1<<16)
	_, _ = w.out.WriteString(magic + " " + created.UTC().Format(time.RFC3339) + "\n") // Flush returns any error
	return w
}

// Add checks that an encoded part follows the previous ones, writes it, and returns it decoded.
func (w *Writer) Add(body []byte) (part wire.SnapshotPart, err error) {
	part, err = wire.DecodeSnapshotPart(body)
	if err == nil && w.hasLastPart {
		err = fmt.Errorf("%w: a part after the last", ErrDamaged)
	}
	if err == nil {
		w.lastKey, err = w.info.addPart(&part, w.lastKey)
	}
	if err != nil {
		return part, err
	}
	w.hasLastPart = part.Last
	if len(part.OmittedThrough) > 0 {
		body = wire.AppendSnapshotPart(nil, &wire.SnapshotPart{Header: part.Header, Entries: part.Entries, Last: part.Last})
	}
	frame := binary.BigEndian.AppendUint32(nil, uint32(len(body)))
	frame = append(frame, body...)
	frame = binary.BigEndian.AppendUint32(frame, crc32.Checksum(body, castagnoli))
	_, err = w.out.Write(frame)
	return part, err
}

// Finish writes the counts and the SHA-256 that end a valid backup, and flushes it.
func (w *Writer) Finish() error {
	if !w.hasLastPart {
		return fmt.Errorf("%w: the last part is missing", ErrDamaged)
	}
	end := binary.BigEndian.AppendUint32(nil, 0)
	end = binary.BigEndian.AppendUint64(end, w.info.KeyCount)
	end = binary.BigEndian.AppendUint64(end, w.info.Bytes)
	if _, err := w.out.Write(end); err != nil {
		return err
	}
	if err := w.out.Flush(); err != nil {
		return err
	}
	digest := w.checksum.Sum(nil)
	w.info.Digest = hex.EncodeToString(digest)
	if _, err := w.out.Write(digest); err != nil {
		return err
	}
	return w.out.Flush()
}

// Read verifies the checksums of a file. If visit is not nil, it is called for each valid part. However, the parts are
// only a valid snapshot if Read returns no error. If the file is damaged, the error wraps ErrDamaged. report
// receives lines about the progress.
func Read(path string, report func(line string), visit func(*wire.SnapshotPart) error) (Info, error) {
	file, err := os.Open(path)
	if err != nil {
		return Info{}, fmt.Errorf("read the snapshot: %w", err)
	}
	defer file.Close() // read only
	info, err := read(progress.Reader(file, "reading the backup", report), visit)
	if err != nil {
		return Info{}, fmt.Errorf("read the snapshot %s: %w", path, err)
	}
	return info, nil
}

// VerifyChecksums is like Read for a stream, which it reads to its end.
func VerifyChecksums(in io.Reader) (Info, error) { return read(in, nil) }

func read(file io.Reader, visit func(*wire.SnapshotPart) error) (Info, error) {
	sum := sha256.New()
	in := bufio.NewReaderSize(file, 1<<16)
	all := io.TeeReader(in, sum)
	var info Info
	var err error
	if info.CreatedAt, err = readFirstLine(in, sum); err != nil {
		return info, err
	}
	var last []byte
	done := false
	for {
		body, err := readPart(all)
		if err != nil {
			return info, err
		}
		if body == nil {
			break
		}
		part, err := wire.DecodeSnapshotPart(body)
		if err == nil && done {
			err = errors.New("a part after the last")
		}
		if err != nil {
			return info, fmt.Errorf("%w: part %d: %w", ErrDamaged, info.PartCount+1, err)
		}
		if last, err = info.addPart(&part, last); err != nil {
			return info, err
		}
		done = part.Last
		if visit != nil {
			if err := visit(&part); err != nil {
				return info, err
			}
		}
	}
	if !done {
		return info, fmt.Errorf("%w: the last part is missing", ErrDamaged)
	}
	return info, readEnd(in, all, sum, &info)
}

// readFirstLine returns the time in the first line, if it has one.
func readFirstLine(in *bufio.Reader, sum hash.Hash) (created time.Time, err error) {
	first, err := in.ReadSlice('\n')
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, bufio.ErrBufferFull) {
		return created, err
	}
	if bytes.HasPrefix(first, []byte("\x1f\x8b")) {
		return created, fmt.Errorf("%w: it is compressed: unpack it with gunzip", ErrDamaged)
	}
	rest, ours := bytes.CutPrefix(first, []byte(magic))
	if err != nil || !ours {
		return created, fmt.Errorf("%w: it does not begin with the line %q and the time", ErrDamaged, magic)
	}
	sum.Write(first)
	if text := strings.TrimSpace(string(rest)); text != "" {
		if created, err = time.Parse(time.RFC3339, text); err != nil {
			return created, fmt.Errorf("%w: its time: %w", ErrDamaged, err)
		}
	}
	return created, nil
}

// readEnd verifies the counts and the checksum, and that nothing follows.
func readEnd(in, all io.Reader, sum hash.Hash, info *Info) error {
	var counts [16]byte
	if err := readFull(all, counts[:]); err != nil {
		return err
	}
	want := sum.Sum(nil)
	got := make([]byte, len(want))
	if err := readFull(in, got); err != nil {
		return err
	}
	keys, size := binary.BigEndian.Uint64(counts[:8]), binary.BigEndian.Uint64(counts[8:])
	switch {
	case keys != info.KeyCount || size != info.Bytes:
		return fmt.Errorf("%w: it contains %d keys and %d bytes, but must contain %d and %d", ErrDamaged,
			info.KeyCount, info.Bytes, keys, size)
	case !bytes.Equal(got, want):
		return fmt.Errorf("%w: the checksum is wrong", ErrDamaged)
	}
	if _, err := io.ReadFull(in, make([]byte, 1)); !errors.Is(err, io.EOF) {
		return cmp.Or(err, fmt.Errorf("%w: there is data after the end", ErrDamaged))
	}
	info.Digest = hex.EncodeToString(want)
	return nil
}

// readPart returns the body of the next part, or nil at the end.
func readPart(all io.Reader) ([]byte, error) {
	var length, sum [4]byte
	if err := readFull(all, length[:]); err != nil {
		return nil, err
	}
	n := binary.BigEndian.Uint32(length[:])
	if n == 0 {
		return nil, nil
	}
	if n > partBytesMax {
		return nil, fmt.Errorf("%w: it has a part of %d bytes, but the limit is %d", ErrDamaged, n, partBytesMax)
	}
	body := make([]byte, n)
	if err := errors.Join(readFull(all, body), readFull(all, sum[:])); err != nil {
		return nil, err
	}
	if crc32.Checksum(body, castagnoli) != binary.BigEndian.Uint32(sum[:]) {
		return nil, fmt.Errorf("%w: the checksum of a part is wrong", ErrDamaged)
	}
	return body, nil
}

// readFull is io.ReadFull, but reports an early end as ErrDamaged.
func readFull(in io.Reader, into []byte) error {
	_, err := io.ReadFull(in, into)
	if errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) {
		return fmt.Errorf("%w: it is truncated", ErrDamaged)
	}
	return err
}
