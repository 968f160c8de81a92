package segment

import (
	"fmt"
	"os"
)

// idleFile is an open segment that nobody is reading. The zero value has no file.
type idleFile struct {
	sequence uint64
	file     *os.File
}

func (f idleFile) close() {
	if f.file != nil {
		_ = f.file.Close() // we have only read
	}
}

// ReadAt fills b from a location, like io.ReaderAt. It verifies nothing. If the segment is dropped before it returns,
// the error may wrap os.ErrNotExist, or the file may have been reused and contain other records.
func (l *Log) ReadAt(b []byte, from Location) (err error) {
	f := l.takeIdleFile(from.Segment)
	if f.file == nil {
		if f.file, err = os.Open(l.path(from.Segment)); err != nil {
			return fmt.Errorf("segment: %w", err)
		}
	}
	if _, err := f.file.ReadAt(b, from.Offset); err != nil {
		f.close()
		return fmt.Errorf("segment: %w", err)
	}
	l.putIdleFile(f).close()
	return nil
}

// takeIdleFile removes the file of a segment from idleFiles. The result has no file if there was none.
func (l *Log) takeIdleFile(sequence uint64) idleFile {
	l.mu.Lock()
	defer l.mu.Unlock()
	f := idleFile{sequence: sequence}
	if slot := &l.idleFiles[sequence%idleFilesMax]; slot.sequence == sequence {
		f, *slot = *slot, idleFile{}
	}
	return f
}

// putIdleFile adds a file to idleFiles, and returns the one that the caller must close. That is f itself if its segment
// has been dropped, because an open file keeps its disk space.
func (l *Log) putIdleFile(f idleFile) (surplus idleFile) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if f.sequence >= l.segments[0].sequence {
		slot := &l.idleFiles[f.sequence%idleFilesMax]
		f, *slot = *slot, f
	}
	return f
}
