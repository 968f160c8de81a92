// Package journal keeps the files of a storage.Journal in a directory, within its limits (rule H12):
//
//	N.changes   appended bytes; N is when the file was begun, in Unix milliseconds, or else the next unused number
//	N.values    segment N of the value log, which the state no longer needs
//
// No failure here stops the store. It only loses a part of the journal.
package journal

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
)

const (
	// A new file begins when the current one reaches any of the next three limits. A reader finds its place in a file by
	// reading it from the beginning, and the journal only shrinks by whole files.
	fileBytesMax     = 4 << 20
	fileAppendsMax   = 2048
	fileShareDivisor = 24 // a file covers at most 1/24 of the journal's limits for size and age

	diskShareDivisor = 10 // the journal takes at most 1/10 of its file system
	trimInterval     = time.Second

	changesFormat, valuesFormat = "%d.changes", "%d.values"
)

// Options configures a Dir.
type Options struct {
	Path      string
	BytesMax  int64
	AgeMax    time.Duration
	FreeBytes func() (uint64, error)
	Logger    *slog.Logger
}

// Usage describes what a journal contains.
type Usage struct {
	Bytes       int64
	Oldest      time.Time // when its oldest file was begun; zero if it has none
	IsFull      bool      // whether it last deleted a file for lack of space, and not for its age
	LostAppends uint64    // appends that were lost
}

// Dir is an open journal. Append, TakeValueSegment and Close must not be called concurrently. All other methods can be
// called from any goroutine.
type Dir struct {
	options        Options
	freeBytesMin   atomic.Uint64
	isShortOfSpace atomic.Bool   // whether the disk has less than freeBytesMin, or a file cannot be deleted
	sizeExceeded   chan struct{} // holds a token if the journal has exceeded its size
	stop           chan struct{}
	trimmer        sync.WaitGroup

	// Only Append uses these.
	appendFile  *os.File // nil if the next append begins a file
	current     file
	appendCount int

	deletionMu sync.Mutex // is held while files are deleted

	mu              sync.Mutex
	changes, values []file // in ascending order
	usage           Usage
}

type file struct {
	number    uint64
	bytes     int64
	writtenAt time.Time
}

// Open opens or creates a journal. The caller must call Close.
func Open(o Options) *Dir {
	d := &Dir{options: o, sizeExceeded: make(chan struct{}, 1), stop: make(chan struct{})}
	var disk unix.Statfs_t
	if unix.Statfs(filepath.Dir(o.Path), &disk) == nil && disk.Blocks > 0 {
		d.options.BytesMax = min(o.BytesMax, int64(disk.Blocks*uint64(disk.Bsize))/diskShareDivisor)
	}
	err := os.MkdirAll(o.Path, 0o700)
	entries, readErr := os.ReadDir(o.Path)
	d.logFileError(cmp.Or(err, readErr, segment.SyncDir(filepath.Dir(o.Path))))
	for _, e := range entries {
		info, err := e.Info()
		for format, files := range map[string]*[]file{changesFormat: &d.changes, valuesFormat: &d.values} {
			var number uint64
			_, _ = fmt.Sscanf(e.Name(), format, &number) // after an error, the name differs in the next line
			if err == nil && fmt.Sprintf(format, number) == e.Name() {
				d.put(files, file{number, info.Size(), info.ModTime()})
			}
		}
	}
	if len(d.changes) > 0 {
		d.current = d.changes[len(d.changes)-1]
	}
	d.trimmer.Go(d.trimRegularly)
	return d
}

func (d *Dir) path(format string, number uint64) string {
	return filepath.Join(d.options.Path, fmt.Sprintf(format, number))
}

func (d *Dir) logFileError(err error) {
	if err != nil {
		d.options.Logger.Warn("the journal cannot use its files, so watches and history may have gaps here", "error", err)
	}
}

func search(files []file, number uint64) (int, bool) {
	return slices.BinarySearchFunc(files, number, func(f file, number uint64) int { return cmp.Compare(f.number, number) })
}

// put adds a file to a list, or updates it.
func (d *Dir) put(files *[]file, f file) {
	d.mu.Lock()
	defer d.mu.Unlock()
	i, found := search(*files, f.number)
	if !found {
		*files = slices.Insert(*files, i, file{})
	}
	d.usage.Bytes += f.bytes - (*files)[i].bytes
	(*files)[i] = f
	if d.usage.Bytes > d.options.BytesMax {
		select {
		case d.sizeExceeded <- struct{}{}:
		default:
		}
	}
}

// Append makes bytes durable, with one sync. A failure loses them, and ends the file.
func (d *Dir) Append(b []byte) {
	if !d.isShortOfSpace.Load() {
		err := d.write(b, time.Now())
		if err == nil {
			return
		}
		d.logFileError(err)
	}
	d.endFile()
	d.mu.Lock()
	defer d.mu.Unlock()
	d.usage.LostAppends++
}

func (d *Dir) write(b []byte, now time.Time) (err error) {
	if d.mustEndFile(now) {
		d.endFile()
	}
	var nameErr error
	var naming sync.WaitGroup
	if d.appendFile == nil {
		d.current, d.appendCount = file{number: max(d.current.number+1, uint64(now.UnixMilli()))}, 0
		_ = os.Mkdir(d.options.Path, 0o700) // somebody may have deleted it
		d.appendFile, err = os.OpenFile(d.path(changesFormat, d.current.number), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
		if err != nil {
			return err
		}
		naming.Go(func() { nameErr = segment.SyncDir(d.options.Path) })
	}
	n, err := d.appendFile.Write(b)
	d.current.bytes += int64(n)
	d.current.writtenAt = now
	d.appendCount++
	d.put(&d.changes, d.current)
	if err == nil {
		err = segment.SyncData(d.appendFile)
	}
	naming.Wait()
	return cmp.Or(err, nameErr)
}

func (d *Dir) mustEndFile(now time.Time) bool {
	if d.appendFile == nil {
		return true
	}
	isFull := d.current.bytes >= min(fileBytesMax, d.options.BytesMax/fileShareDivisor) || d.appendCount >= fileAppendsMax
	isOld := now.Sub(time.UnixMilli(int64(d.current.number))).Abs() >= d.options.AgeMax/fileShareDivisor
	if isFull || isOld {
		return true
	}
	var st unix.Stat_t
	return unix.Fstat(int(d.appendFile.Fd()), &st) != nil || st.Nlink == 0 // it has been deleted
}

func (d *Dir) endFile() {
	if d.appendFile != nil {
		_ = d.appendFile.Close() // it is synced, or has failed before
		d.appendFile = nil
	}
}

// TakeValueSegment implements segment.Options.TakeDroppedSegment.
func (d *Dir) TakeValueSegment(sequence uint64, path string) bool {
	now := time.Now() // its age counts from now, because its values may just have been replaced
	info, err := os.Stat(path)
	if d.isShortOfSpace.Load() || err != nil {
		return false
	}
	if os.Chtimes(path, now, now) != nil || os.Rename(path, d.path(valuesFormat, sequence)) != nil {
		return false
	}
	d.put(&d.values, file{sequence, info.Size(), now})
	return true
}

// ReadAt is segment.Log.ReadAt for the segments that TakeValueSegment has taken.
func (d *Dir) ReadAt(b []byte, from segment.Location) error {
	f, err := os.Open(d.path(valuesFormat, from.Segment))
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.ReadAt(b, from.Offset)
	return err
}

// Files implements storage.Journal.
func (d *Dir) Files() []uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	numbers := make([]uint64, len(d.changes))
	for i := range numbers {
		numbers[i] = d.changes[i].number
	}
	return numbers
}

// Open implements storage.Journal.
func (d *Dir) Open(number uint64) (*io.SectionReader, func(), error) {
	f, err := os.Open(d.path(changesFormat, number))
	if errors.Is(err, fs.ErrNotExist) && !d.keepsChangesFile(number) {
		return nil, nil, storage.ErrGone
	}
	if err != nil {
		return nil, nil, err
	}
	size, err := f.Seek(0, io.SeekEnd)
	if err != nil {
		return nil, nil, errors.Join(err, f.Close())
	}
	return io.NewSectionReader(f, 0, size), func() { _ = f.Close() }, nil
}

// keepsChangesFile reports whether a file of changes should exist. It waits for a deletion that is under way.
func (d *Dir) keepsChangesFile(number uint64) bool {
	d.deletionMu.Lock()
	defer d.deletionMu.Unlock()
	d.mu.Lock()
	defer d.mu.Unlock()
	_, found := search(d.changes, number)
	return found
}

// KeepFree implements storage.Journal.
func (d *Dir) KeepFree(bytes uint64) { d.freeBytesMin.Store(bytes) }

// Usage returns what the journal contains.
func (d *Dir) Usage() Usage {
	d.mu.Lock()
	defer d.mu.Unlock()
	u := d.usage
	u.IsFull = u.IsFull || d.isShortOfSpace.Load()
	if len(d.changes) > 0 {
		u.Oldest = time.UnixMilli(int64(d.changes[0].number))
	}
	return u
}

// Close releases the journal.
func (d *Dir) Close() {
	close(d.stop)
	d.trimmer.Wait()
	d.endFile()
}
