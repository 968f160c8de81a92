package forming

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
	"github.com/epaxos/epaxos/storage/segment"
)

// Directory is a locked data directory whose store is not open. It is not safe for concurrent use.
type Directory struct {
	Path     string
	Identity diskstore.Identity // its Replica is that of Record
	Record   Record
	lock     io.Closer
}

// OpenDirectory locks a data directory of a cluster, and reads its record. It returns the errors of diskstore.Open,
// such as storage.ErrEmpty.
func OpenDirectory(path string, cluster [16]byte) (*Directory, error) {
	lock, id, err := diskstore.Lock(path)
	if err != nil {
		return nil, err
	}
	d := &Directory{Path: path, Identity: id, lock: lock}
	if id.Cluster != cluster {
		err = fmt.Errorf("%w: it belongs to another cluster than the certificate", storage.ErrForeign)
	} else if err = d.readRecord(); err == nil {
		// A crash may have interrupted Save, and we must not report a record that a power failure could take back.
		if err = segment.SyncDir(path); err == nil {
			err = d.assignReplica()
		}
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("open %s: %w", path, err), lock.Close())
	}
	return d, nil
}

func (d *Directory) readRecord() error {
	note, err := diskstore.ReadNote(d.Path)
	if err != nil {
		return err
	}
	var r Record
	if note != nil {
		if err := json.Unmarshal(note, &r); err != nil { // the checksum was correct, so this is not damage
			return fmt.Errorf("%w: its record: %w", storage.ErrFormat, err)
		}
	}
	if d.Identity.Replica != 0 && r.Replica == 0 || r.Replica != 0 && r.Plan == nil {
		return fmt.Errorf("%w: its first members are missing", storage.ErrDamaged)
	}
	d.Record = r
	return nil
}

// Save replaces the record. It is durable when Save returns. After an error, the directory may contain either record,
// so it must not be used any more.
func (d *Directory) Save(r Record) error {
	note, _ := json.Marshal(r) // all fields can be encoded
	if err := diskstore.WriteNote(d.Path, note); err != nil {
		return err
	}
	d.Record = r
	return d.assignReplica()
}

func (d *Directory) assignReplica() error {
	if err := diskstore.AssignReplica(d.Path, uint32(d.Record.Replica)); err != nil {
		return err
	}
	d.Identity.Replica = uint32(d.Record.Replica)
	return nil
}

// Unlock releases the directory, so that its store can be opened.
func (d *Directory) Unlock() error { return d.lock.Close() }
