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

// newBackup returns a backup with three keys, and its digest.
func newBackup(t *testing.T, members Members) ([]byte, string) {
	var file bytes.Buffer
	w := backup.NewWriter(&file)
	parts := []wire.SnapshotPart{{Header: &wire.SnapshotHeader{Members: members.Members}}, {}, {Last: true}}
	for i, part := range parts {
		part.Entries = []wire.SnapshotEntry{{Key: []byte{byte(epaxos.SpaceState), byte(i)}, Value: make([]byte, 100)}}
		_, err := w.Add(wire.AppendSnapshotPart(nil, &part))
		require.NoError(t, err)
	}
	require.NoError(t, w.Finish())
	info, err := backup.VerifyChecksums(bytes.NewReader(file.Bytes()))
	require.NoError(t, err)
	return file.Bytes(), info.Digest
}

// countingWriter counts the entries, and fails after some.
type countingWriter struct{ count, limit int }

var errPlanted = errors.New("planted")

func (w *countingWriter) Add(_, _ []byte) error {
	w.count++
	if w.count > w.limit {
		return errPlanted
	}
	return nil
}

func (w *countingWriter) Finish() error { return nil }

func TestRestoreIsRepeatedUntilItIsComplete(t *testing.T) {
	path := t.TempDir()
	members := FirstMembers([]wire.Member{{Replica: 1, Incarnation: 7, Name: "a", Addr: "a:1"}}, AutoFaultTolerance, AutoFaultTolerance, 1, 5)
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
	defer d.Unlock()
	plan := &Plan{Members: members, Backup: digest}
	require.NoError(t, d.Save(Record{Replica: 1, Name: "a", Plan: plan}))
	require.ErrorIs(t, d.WriteFirstState(nil, nil), storage.ErrFormat, "an earlier version has begun the restore")
	plan.Admin = "admin"
	require.NoError(t, d.Save(Record{Replica: 1, Name: "a", Plan: plan}))
	require.ErrorIs(t, d.WriteFirstState(&countingWriter{limit: 2}, func(string) {}), errPlanted)
	w := &countingWriter{limit: 3}
	require.NoError(t, d.WriteFirstState(w, func(string) {}))
	require.NoError(t, d.WriteFirstState(w, func(string) {}), "a later start must not overwrite the state")
	require.Equal(t, 3, w.count)
	require.NoDirExists(t, filepath.Join(path, backupsDirName))
}
