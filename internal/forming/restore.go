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
	info, err := backup.VerifyChecksums(io.TeeReader(in, file))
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

// StateWriter writes the state with which a lineage begins.
type StateWriter interface {
	Add(key, value []byte) error // takes an entry of the backup
	Finish() error
}

// WriteFirstState passes the backup of a member's plan, if it has one, to w, unless this has been done. It then deletes
// all backups. The replica must not start before this has succeeded, so that it can be repeated after a crash. The open
// store takes the place of the lock. report receives lines about the progress.
func (d *Directory) WriteFirstState(w StateWriter, report func(line string)) error {
	if err := d.readRecord(); err != nil { // another process may have had the lock in the meantime
		return err
	}
	switch r := d.Record; {
	case r.Restored:
	case r.Plan.Admin != "":
		if err := d.writeState(w, report); err != nil {
			return err
		}
		r.Restored = true
		if err := d.Save(r); err != nil {
			return err
		}
	case r.Plan.Backup != "": // the other replicas have raised the versions in another way
		return fmt.Errorf("%w: an earlier version has begun a restore, and must finish it", storage.ErrFormat)
	}
	return os.RemoveAll(filepath.Join(d.Path, backupsDirName))
}

func (d *Directory) writeState(w StateWriter, report func(string)) error {
	digest := d.Record.Plan.Backup
	if digest == "" {
		return w.Finish()
	}
	path, err := backupPath(d.Path, digest)
	if err == nil {
		_, err = backup.Read(path, report, func(p *wire.SnapshotPart) error {
			for _, e := range p.Entries {
				if err := w.Add(e.Key, e.Value); err != nil {
					return err
				}
			}
			return nil
		})
	}
	if errors.Is(err, backup.ErrDamaged) || errors.Is(err, fs.ErrNotExist) {
		err = fmt.Errorf("%w: %w", storage.ErrDamaged, err)
	}
	if err != nil {
		return fmt.Errorf("restore the backup: %w", err)
	}
	return w.Finish()
}

// IsUserKey reports whether the entry of a backup with this key contains a user.
func IsUserKey(key []byte) bool {
	return epaxos.Space(key[0]) == epaxos.SpaceControl && strings.HasPrefix(string(key[1:]), wire.UserPrefix)
}
