package forming

import (
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/segment"
)

// backupsDirName is the directory with the backups of prepared plans, named after their digests. A replica keeps all of
// them while it waits, because it may still adopt a plan that it has prepared earlier (rule J5).
const backupsDirName = "restore"

// restoreBatchBytes is the amount of data that Restore saves at once.
const restoreBatchBytes = 512 << 10

// ReceiveBackup verifies a backup with a digest, and saves it durably in a data directory. If the directory contains it
// already, nothing is read. It is safe for concurrent use.
func ReceiveBackup(dir, digest string, in io.Reader) error {
	path, err := backupPath(dir, digest)
	if err != nil {
		return err
	}
	if _, err := os.Stat(path); err == nil {
		return segment.SyncDir(filepath.Dir(path)) // the call that has created it may not have got that far
	}
	if err := errors.Join(os.MkdirAll(filepath.Dir(path), 0o700), segment.SyncDir(dir)); err != nil {
		return err
	}
	file, err := backup.Create(path)
	if err != nil {
		return err
	}
	info, err := backup.Verify(io.TeeReader(in, file))
	if err == nil && info.Digest != digest {
		err = errors.New("the file has changed since the command has verified it")
	}
	if err != nil {
		return errors.Join(fmt.Errorf("receive the backup: %w", err), file.Abort())
	}
	return file.Commit()
}

func backupPath(dir, digest string) (string, error) {
	if sum, err := hex.DecodeString(digest); err != nil || len(sum) != sha256.Size {
		return "", fmt.Errorf("%.80q is not the digest of a backup", digest)
	}
	return filepath.Join(dir, backupsDirName, digest), nil
}

// RemovePartialBackups deletes what is left of the calls of ReceiveBackup that a crash has interrupted.
func (d *Directory) RemovePartialBackups() error {
	return backup.RemovePartial(filepath.Join(d.Path, backupsDirName))
}

// VersionRaiser is a state machine with versions. AdvanceVersion increases the version in a saved value above all
// versions of the previous history. For nil, it returns the version floor, above which new keys start (rule X8).
type VersionRaiser interface {
	AdvanceVersion(saved []byte) (after []byte, err error)
}

// Restore writes the backup of a member's plan to its store, unless this has been done or there is none. It then
// deletes all backups. The replica must not start before Restore has succeeded, so that it can be repeated after a
// crash. The open store takes the place of the lock. versions may be nil.
func (d *Directory) Restore(store storage.Store, versions VersionRaiser) error {
	if err := d.readRecord(); err != nil { // another process may have had the lock in the meantime
		return err
	}
	if r := d.Record; r.Plan.Backup != "" && !r.Restored {
		path, err := backupPath(d.Path, r.Plan.Backup)
		if err == nil {
			err = (&stateWriter{store: store, versions: versions}).writeBackup(path)
		}
		if errors.Is(err, backup.ErrDamaged) || errors.Is(err, fs.ErrNotExist) {
			err = fmt.Errorf("%w: %w", storage.ErrDamaged, err)
		}
		if err != nil {
			return fmt.Errorf("restore the backup: %w", err)
		}
		r.Restored = true
		if err := d.Save(r); err != nil {
			return err
		}
	}
	return os.RemoveAll(filepath.Join(d.Path, backupsDirName))
}

// stateWriter writes the state of a backup to a store. Users are restored, but members are not. Sessions and leases
// expire soon after the start (rule O8).
type stateWriter struct {
	store    storage.Store
	versions VersionRaiser

	writes   []storage.Write
	bytes    int
	hasFloor bool // whether the backup contains the version floor
}

func (w *stateWriter) writeBackup(path string) error {
	_, err := backup.Read(path, func(p *wire.SnapshotPart) error {
		for _, e := range p.Entries {
			if err := w.add(e.Key, e.Value); err != nil {
				return err
			}
		}
		return nil
	})
	if err == nil && w.versions != nil && !w.hasFloor {
		err = w.add([]byte{byte(epaxos.SpaceTombstones)}, nil)
	}
	if err != nil {
		return err
	}
	return w.save()
}

func (w *stateWriter) add(key, value []byte) (err error) {
	space := epaxos.Space(key[0])
	if space == epaxos.SpaceControl && !IsUserKey(key) {
		return nil
	}
	if w.versions != nil && (space == epaxos.SpaceState || space == epaxos.SpaceTombstones) {
		if value, err = w.versions.AdvanceVersion(value); err != nil {
			return fmt.Errorf("key %q: %w", key[1:], err)
		}
		w.hasFloor = w.hasFloor || space == epaxos.SpaceTombstones && len(key) == 1
	}
	if w.bytes+len(key)+len(value) > restoreBatchBytes {
		if err := w.save(); err != nil {
			return err
		}
	}
	w.writes, w.bytes = append(w.writes, storage.Write{Key: key, Value: value}), w.bytes+len(key)+len(value)
	return nil
}

func (w *stateWriter) save() error {
	if len(w.writes) == 0 {
		return nil
	}
	batch := storage.Batch{Group: wire.AppendGroup(nil, &wire.Group{}), Writes: w.writes}
	w.writes, w.bytes = nil, 0
	return w.store.Save(batch)
}

// IsUserKey reports whether the entry of a backup with this key contains a user.
func IsUserKey(key []byte) bool {
	return epaxos.Space(key[0]) == epaxos.SpaceControl && strings.HasPrefix(string(key[1:]), wire.UserPrefix)
}
