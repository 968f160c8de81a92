package diskstore

import (
	"bytes"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"path/filepath"
	"slices"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore/internal/engine"
	"github.com/epaxos/epaxos/storage/diskstore/internal/files"
)

const (
	identityFileName = "identity"
	identityBytesMax = 4 << 10
	identityMagic    = "epaxos-storage"
)

// hasStarted reports whether the replica has ever been started with this directory. If it hasn't, there is no database
// yet. Otherwise, a missing database means that data was lost.
type hasStarted bool

// Create initializes the data directory of a new replica. The directory must be empty or missing. Since Open only
// accepts directories that were created in this way, an unmounted disk is not mistaken for the replica. If the replica
// ID is 0, AssignReplica must set it before the first Open.
func Create(o Options) error {
	if o.Dir == "" {
		return errors.New("storage: no data directory is configured")
	}
	if err := os.MkdirAll(o.Dir, 0o700); err != nil {
		return fmt.Errorf("storage: create the data directory: %w", err)
	}
	if err := checkEmpty(o.Dir); err != nil { // do not create the lock in any other directory
		return err
	}
	lock, err := lockDir(o.Dir)
	if err != nil {
		return err
	}
	defer lock.Close()
	if err := checkEmpty(o.Dir); err != nil {
		return err
	}
	if err := createSecret(o.Dir); err != nil {
		return err
	}
	if err := writeInodeFile(o.Dir); err != nil {
		return err
	}
	if err := writeIdentity(o.Dir, o.Identity, false); err != nil {
		return err
	}
	return files.SyncDir(filepath.Dir(filepath.Clean(o.Dir)))
}

func checkEmpty(dir string) error {
	names, err := listDir(dir)
	if err == nil && len(names) > 0 {
		return fmt.Errorf("storage: create the data directory %s: %w: it already contains %s; "+
			"a replica needs a directory of its own", dir, os.ErrExist, names[0])
	}
	return err
}

// ReadIdentity returns the identity of a data directory without opening it. It returns ErrEmpty if no replica was
// created there, and ErrFormat or ErrDamaged if the file cannot be read.
func ReadIdentity(dir string) (Identity, error) {
	id, _, err := readIdentity(dir)
	return id, err
}

func encodeIdentity(id Identity, started hasStarted, format uint32) []byte {
	state := "created"
	if started {
		state = "started"
	}
	b := fmt.Appendf(nil, "%s %d\ncluster %s\nreplica %d\nincarnation %d\nstate %s\n", identityMagic,
		format, hex.EncodeToString(id.Cluster[:]), id.Replica, id.Incarnation, state)
	return fmt.Appendf(b, "checksum %08x\n", crc32.Checksum(b, castagnoli))
}

func parseIdentity(b []byte) (id Identity, started hasStarted, err error) {
	var format, sum uint32
	var cluster []byte
	var state string
	n, _ := fmt.Sscanf(string(b), identityMagic+" %d\n", &format)
	if n == 1 && (format < formatVersionMin || format > formatVersion) {
		return id, false, fmt.Errorf("%w: it has format %d, this program reads %d to %d",
			storage.ErrFormat, format, formatVersionMin, formatVersion)
	}
	n, _ = fmt.Sscanf(string(b), identityMagic+" %d\ncluster %x\nreplica %d\nincarnation %d\nstate %s\nchecksum %x\n",
		&format, &cluster, &id.Replica, &id.Incarnation, &state, &sum)
	started = state == "started"
	if n == 6 && len(cluster) == len(id.Cluster) {
		copy(id.Cluster[:], cluster)
	}
	// To notice every change, we only accept exactly the bytes that we would write.
	if n != 6 || !bytes.Equal(b, encodeIdentity(id, started, format)) {
		return Identity{}, false, fmt.Errorf("%w: file %s does not fit its checksum", storage.ErrDamaged, identityFileName)
	}
	return id, started, nil
}

func readIdentity(dir string) (Identity, hasStarted, error) {
	file, err := os.Open(filepath.Join(dir, identityFileName))
	if errors.Is(err, os.ErrNotExist) {
		return Identity{}, false, missingIdentityError(dir)
	}
	if err != nil {
		return Identity{}, false, fmt.Errorf("storage: read the identity of %s: %w", dir, err)
	}
	defer file.Close()
	b, err := io.ReadAll(io.LimitReader(file, identityBytesMax))
	if err != nil {
		return Identity{}, false, fmt.Errorf("storage: read the identity of %s: %w", dir, err)
	}
	return parseIdentity(b)
}

// missingIdentityError returns ErrDamaged if the directory contains other files of a store, ErrForeign if it contains
// something else, and otherwise ErrEmpty.
func missingIdentityError(dir string) error {
	names, err := listDir(dir)
	if err != nil && !errors.Is(err, os.ErrNotExist) {
		return err
	}
	for _, own := range []string{markFileName, noteFileName, retiredFileName, engine.ManifestFileName} {
		if slices.Contains(names, own) {
			return fmt.Errorf("%w: %s contains %s, but file %s is missing", storage.ErrDamaged, dir, own, identityFileName)
		}
	}
	if len(names) > 0 {
		return fmt.Errorf("%w: %s contains %s, and no file %s: a new replica needs an empty directory", storage.ErrForeign,
			dir, names[0], identityFileName)
	}
	return fmt.Errorf("%w: %s", storage.ErrEmpty, dir)
}

func writeIdentity(dir string, id Identity, started hasStarted) error {
	if err := files.WriteDurably(dir, identityFileName, encodeIdentity(id, started, formatVersion)); err != nil {
		return fmt.Errorf("storage: write the identity of %s: %w", dir, err)
	}
	return nil
}

// upgradeIdentity raises the format of a directory, so that an older program refuses it instead of finding it damaged.
func upgradeIdentity(dir string, id Identity) error {
	b, err := os.ReadFile(filepath.Join(dir, identityFileName))
	if err != nil {
		return fmt.Errorf("storage: read the identity of %s: %w", dir, err)
	}
	if bytes.Equal(b, encodeIdentity(id, true, formatVersion)) {
		return nil
	}
	return writeIdentity(dir, id, true)
}

// AssignReplica durably sets the replica ID of a directory that was created with the ID 0. It does nothing if the
// directory has this ID already, and returns ErrForeign if it has another one. The caller must hold the lock.
func AssignReplica(dir string, replica uint32) error {
	id, started, err := readIdentity(dir)
	switch {
	case err != nil || id.Replica == replica:
		return err
	case id.Replica != 0 || bool(started):
		return fmt.Errorf("%w: %s belongs to %v, not to replica %d", storage.ErrForeign, dir, id, replica)
	}
	id.Replica = replica
	return writeIdentity(dir, id, false)
}
