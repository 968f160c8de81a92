package journal

import (
	"errors"
	"io/fs"
	"os"
	"slices"
	"time"

	"github.com/epaxos/epaxos/storage/segment"
)

// Deleting a file can take tens of milliseconds, so no save does it.

func (d *Dir) trimRegularly() {
	ticker := time.NewTicker(trimInterval)
	defer ticker.Stop()
	for {
		select {
		case <-d.stop:
			return
		case <-d.sizeExceeded:
		case <-ticker.C:
		}
		d.logFileError(d.trim(time.Now()))
	}
}

// trim deletes the oldest files until the journal is within its limits.
func (d *Dir) trim(now time.Time) error {
	d.deletionMu.Lock()
	defer d.deletionMu.Unlock()
	for {
		free, err := d.options.FreeBytes()
		isShort := err == nil && free < d.freeBytesMin.Load()
		files := d.nextToDelete(now, isShort)
		if files == nil {
			d.isShortOfSpace.Store(isShort)
			return nil
		}
		if err := d.deleteOldest(files); err != nil {
			d.isShortOfSpace.Store(true) // stop appending, or the journal would grow without a limit
			return err
		}
	}
}

// nextToDelete returns the list whose oldest file must go, or nil. Values go first while they take more than half of
// the space, so that large ones do not displace all changes.
func (d *Dir) nextToDelete(now time.Time, isShort bool) *[]file {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, files := range []*[]file{&d.changes, &d.values} {
		if len(*files) > 0 && now.Sub((*files)[0].writtenAt) > d.options.AgeMax {
			d.usage.IsFull = false
			return files
		}
	}
	if len(d.changes)+len(d.values) == 0 || !isShort && d.usage.Bytes <= d.options.BytesMax {
		return nil
	}
	var valueBytes int64
	for _, f := range d.values {
		valueBytes += f.bytes
	}
	if len(d.changes) == 0 || 2*valueBytes > d.usage.Bytes {
		return &d.values
	}
	d.usage.IsFull = true
	return &d.changes
}

// deleteOldest deletes the first file of a list. The caller must hold deletionMu.
func (d *Dir) deleteOldest(files *[]file) error {
	d.mu.Lock()
	number, format := (*files)[0].number, changesFormat
	d.mu.Unlock()
	if files == &d.values {
		format = valuesFormat
	}
	if err := os.Remove(d.path(format, number)); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	i, _ := search(*files, number)
	d.usage.Bytes -= (*files)[i].bytes
	*files = slices.Delete(*files, i, i+1)
	return nil
}

// Clear implements storage.Journal.
func (d *Dir) Clear() error {
	d.deletionMu.Lock()
	defer d.deletionMu.Unlock()
	for _, files := range []*[]file{&d.changes, &d.values} {
		d.mu.Lock()
		count := len(*files)
		d.usage.IsFull = false
		d.mu.Unlock()
		for range count {
			if err := d.deleteOldest(files); err != nil {
				return err
			}
		}
	}
	return segment.SyncDir(d.options.Path)
}
