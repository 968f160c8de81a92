package journal

import (
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"iter"
	"slices"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// Writes and reads the frame of a block, whose layout is in doc.go. The head and the body have separate checksums, so
// that a search can trust a head without reading the much larger body.

const (
	blockVersion = 2
	headerBytes  = 1 + 4*4
)

var (
	castagnoli = crc32.MakeTable(crc32.Castagnoli)
	errDamaged = errors.New("a block is damaged")
)

// appendBlock appends a block with a head and an encoded body.
func appendBlock(dst []byte, h *wire.JournalHead, body []byte) []byte {
	start := len(dst)
	dst = wire.AppendJournalHead(append(dst, make([]byte, headerBytes)...), h)
	header, head := append(dst[start:start], blockVersion), dst[start+headerBytes:]
	for _, n := range [...]uint32{
		uint32(len(head)), uint32(len(body)), crc32.Checksum(head, castagnoli), crc32.Checksum(body, castagnoli),
	} {
		header = binary.LittleEndian.AppendUint32(header, n)
	}
	return append(dst, body...)
}

// block is a block whose head has been read.
type block struct {
	wire.JournalHead
	version     byte
	file        *io.SectionReader
	head        blockPart
	body        blockPart
	encodedHead []byte // the encoded head
}

// blockPart is the head or the body of a block.
type blockPart struct {
	offset, length int64
	checksum       uint32
}

func (p blockPart) end() int64 { return p.offset + p.length }

func (p blockPart) read(file *io.SectionReader, buffer []byte) ([]byte, error) {
	if p.end() > file.Size() {
		return nil, io.ErrUnexpectedEOF
	}
	buffer = slices.Grow(buffer[:0], int(p.length))[:p.length]
	if _, err := file.ReadAt(buffer, p.offset); err != nil {
		return nil, err
	}
	if crc32.Checksum(buffer, castagnoli) != p.checksum {
		return nil, errDamaged
	}
	return buffer, nil
}

// blocksOf yields the blocks of a file, up to the first error. Each is valid until the next one. It never searches for
// a block behind damage, because users choose the bytes of values (rule S11).
func blocksOf(files storage.Journal, number uint64) iter.Seq2[*block, error] {
	return func(yield func(*block, error) bool) {
		file, done, err := files.Open(number)
		if err != nil {
			yield(nil, err)
			return
		}
		defer done()
		for b := (&block{file: file}); b.body.end() < file.Size(); {
			if err := b.readNext(); !yield(b, err) || err != nil {
				return
			}
		}
	}
}

func (b *block) readNext() (err error) {
	var header [headerBytes]byte
	if _, err := b.file.ReadAt(header[:], b.body.end()); err != nil {
		return err
	}
	b.version = header[0]
	if b.version < 1 || b.version > blockVersion {
		return fmt.Errorf("a block has the unknown version %d", b.version)
	}
	field := func(i int) uint32 { return binary.LittleEndian.Uint32(header[1+4*i:]) }
	b.head = blockPart{b.body.end() + headerBytes, int64(field(0)), field(2)}
	b.body = blockPart{b.head.end(), int64(field(1)), field(3)}
	if b.encodedHead, err = b.head.read(b.file, b.encodedHead); err != nil {
		return err
	}
	b.JournalHead, err = wire.DecodeJournalHead(b.encodedHead)
	return err
}
