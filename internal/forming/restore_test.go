package forming

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/backup"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// newBackup returns a backup that needs three batches, and its digest.
func newBackup(t *testing.T, members Members) ([]byte, string) {
	var file bytes.Buffer
	w := backup.NewWriter(&file)
	parts := []wire.SnapshotPart{{Header: &wire.SnapshotHeader{Members: members.Members}}, {}, {Last: true}}
	for i, part := range parts {
		part.Entries = []wire.SnapshotEntry{{Key: []byte{byte(epaxos.SpaceState), byte(i)}, Value: make([]byte, restoreBatchBytes-2)}}
		_, err := w.Add(wire.AppendSnapshotPart(nil, &part))
		require.NoError(t, err)
	}
	require.NoError(t, w.Finish())
	info, err := backup.Verify(bytes.NewReader(file.Bytes()))
	require.NoError(t, err)
	return file.Bytes(), info.Digest
}

// failingStore fails when it has saved some batches.
type failingStore struct {
	storage.Store
	savesLeft int
}

var errPlanted = errors.New("planted")

func (s *failingStore) Save(b storage.Batch) error {
	if s.savesLeft--; s.savesLeft < 0 {
		return errPlanted
	}
	return s.Store.Save(b)
}

func TestRestoreIsRepeatedUntilItIsComplete(t *testing.T) {
	path := t.TempDir()
	members := FirstMembers([]wire.Member{{Replica: 1, Incarnation: 7, Name: "a", Addr: "a:1"}}, Auto, Auto, 1, 5)
	content, digest := newBackup(t, members)
	require.NoError(t, diskstore.Create(diskstore.Options{Dir: path, Identity: diskstore.Identity{Incarnation: 7}}))

	require.ErrorContains(t, ReceiveBackup(path, "../identity", nil), "not the digest")
	require.ErrorIs(t, ReceiveBackup(path, digest, bytes.NewReader(content[:len(content)-1])), backup.ErrDamaged)
	left, err := os.ReadDir(filepath.Join(path, backupsDirName))
	require.NoError(t, err)
	require.Empty(t, left)
	require.NoError(t, ReceiveBackup(path, digest, bytes.NewReader(content)))

	d, err := OpenDirectory(path, [16]byte{})
	require.NoError(t, err)
	require.NoError(t, d.Save(Record{Replica: 1, Name: "a", Plan: &Plan{Members: members, Backup: digest}}))
	require.NoError(t, d.Unlock())
	store, err := diskstore.Open(diskstore.Options{Dir: path, Identity: d.Identity, FreeReserveBytes: 1})
	require.NoError(t, err)
	defer store.Close()
	require.ErrorIs(t, d.Restore(&failingStore{store, 2}, nil), errPlanted)
	require.NoError(t, d.Restore(store, nil))
	require.NoError(t, d.Restore(&failingStore{store, 0}, nil), "a later start must not overwrite the state")
	keys := 0
	require.NoError(t, store.Scan(nil, nil, func(_, _ []byte) error { keys++; return nil }))
	require.Equal(t, 3, keys)
	require.NoDirExists(t, filepath.Join(path, backupsDirName))
}
