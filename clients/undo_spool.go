package clients

import (
	"bytes"
	"encoding/gob"
	"fmt"
	"io"
	"iter"
	"os"
	"slices"
)

// spool keeps the parts of an undo so that they can be read backwards. All but the newest ones are in chunks in a
// temporary file, which has no name, so nothing remains of it if the process is killed.
type spool struct {
	file      *os.File // nil until the first chunk
	chunks    []*io.SectionReader
	fileBytes int64

	newestParts []undoPart
	newestBytes int
}

func (s *spool) add(part undoPart) error {
	s.newestParts = append(s.newestParts, part)
	for i := range part.Changes {
		c := &part.Changes[i]
		s.newestBytes += undoChangeOverheadBytes + c.undoWriteBytes()
		if c.New != nil {
			s.newestBytes += len(c.New.Value)
		}
	}
	if s.newestBytes < spoolChunkBytes {
		return nil
	}
	if err := s.writeChunk(); err != nil {
		return fmt.Errorf("keep the plan of the undo in a temporary file: %w", err)
	}
	return nil
}

func (s *spool) writeChunk() (err error) {
	if s.file == nil {
		if s.file, err = os.CreateTemp("", "epaxos-undo-"); err != nil {
			return err
		}
		if err := os.Remove(s.file.Name()); err != nil {
			return err
		}
	}
	var chunk bytes.Buffer
	if err := gob.NewEncoder(&chunk).Encode(s.newestParts); err != nil {
		return err
	}
	size, err := chunk.WriteTo(s.file)
	s.chunks = append(s.chunks, io.NewSectionReader(s.file, s.fileBytes, size))
	s.fileBytes += size
	s.newestParts, s.newestBytes = nil, 0
	return err
}

// backward iterates over the parts, the newest first. They must not be modified.
func (s *spool) backward() iter.Seq2[*undoPart, error] {
	return func(yield func(*undoPart, error) bool) {
		parts := s.newestParts
		for chunks := s.chunks; ; chunks = chunks[:len(chunks)-1] {
			for i := range slices.Backward(parts) {
				if !yield(&parts[i], nil) {
					return
				}
			}
			if len(chunks) == 0 {
				return
			}
			parts = nil // transactions in flight still use the last ones
			if err := gob.NewDecoder(io.NewSectionReader(chunks[len(chunks)-1].Outer())).Decode(&parts); err != nil {
				yield(nil, fmt.Errorf("read the plan of the undo from its temporary file: %w", err))
				return
			}
		}
	}
}

func (s *spool) close() {
	if s.file != nil {
		_ = s.file.Close() // nothing is lost
	}
}
