package cluster

import (
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// Disk is a file system in memory for one replica.
type Disk struct{ dir string }

// ErrCannotMount means that this process is not allowed to mount file systems.
var ErrCannotMount = errors.New("separate file systems for replicas require the permission to mount them")

const (
	diskBytes        = 512 << 20
	diskReserveBytes = 128 << 20 // four memtables, which is the minimum that a replica accepts
	ballastStepBytes = 4 << 20
	ballastName      = "ballast"
)

// mountDisk mounts a new file system on a data directory and copies its content.
func mountDisk(dir string) (*Disk, error) {
	before := dir + ".made"
	if err := os.CopyFS(before, os.DirFS(dir)); err != nil {
		return nil, fmt.Errorf("create a disk: %w", err)
	}
	if err := mountTmpfs(dir); err != nil {
		return nil, err
	}
	disk := &Disk{dir: dir}
	if err := errors.Join(os.Chmod(dir, 0o700), os.CopyFS(dir, os.DirFS(before))); err != nil {
		return nil, errors.Join(fmt.Errorf("create a disk: %w", err), disk.unmount())
	}
	return disk, nil
}

// Fill writes a file until there is less free space than required by a replica.
func (d *Disk) Fill() error { return d.fillUntil(diskReserveBytes / 2) }

// Shrink writes a file until a replica can add about roomBytes before it refuses new data.
func (d *Disk) Shrink(roomBytes uint64) error { return d.fillUntil(2*diskReserveBytes + roomBytes) }

func (d *Disk) fillUntil(freeMax uint64) error {
	file, err := os.OpenFile(d.ballastPath(), os.O_CREATE|os.O_WRONLY|os.O_APPEND, 0o600)
	if err != nil {
		return fmt.Errorf("fill a disk: %w", err)
	}
	defer file.Close() // the content does not matter
	block := make([]byte, ballastStepBytes)
	rand.Read(block) // it never fails
	for {
		free, err := freeBytes(d.dir)
		if err != nil {
			return err
		}
		if free < freeMax {
			return nil
		}
		if _, err := file.Write(block); err != nil {
			return fmt.Errorf("fill a disk: %w", err)
		}
	}
}

// RemoveBallast deletes the file that Fill or Shrink wrote.
func (d *Disk) RemoveBallast() error {
	if err := os.Remove(d.ballastPath()); err != nil {
		return fmt.Errorf("empty a disk: %w", err)
	}
	return nil
}

// ballastPath returns the path of the file that fills the disk.
func (d *Disk) ballastPath() string { return filepath.Join(d.dir, ballastName) }

func (d *Disk) copyTo(to string) error {
	if err := os.Remove(d.ballastPath()); err != nil && !errors.Is(err, os.ErrNotExist) {
		return fmt.Errorf("save a disk: %w", err)
	}
	if err := os.CopyFS(to, os.DirFS(d.dir)); err != nil {
		return fmt.Errorf("save a disk: %w", err)
	}
	return nil
}
