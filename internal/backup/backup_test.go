package backup

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/verification/hostile"
)

// testSnapshot returns a small snapshot file.
func testSnapshot(tb testing.TB) []byte {
	tb.Helper()
	path := filepath.Join(tb.TempDir(), "some")
	file, err := Create(path)
	require.NoError(tb, err)
	w := NewWriter(file)
	head := &wire.SnapshotHeader{Cluster: [16]byte{7}, Members: wire.Members{
		Epoch: 3, Format: 2, NextReplica: 2, Voters: []wire.Member{{Replica: 1, Incarnation: 5, Addr: "a:1"}},
	}}
	for _, part := range []wire.SnapshotPart{
		{Header: head, Entries: []wire.SnapshotEntry{{Key: []byte("\x00a"), Value: []byte("1")}}},
		{Entries: []wire.SnapshotEntry{{Key: []byte("\x00b")}, {Key: []byte("\x01members")}}},
		{Last: true},
	} {
		if _, err := w.Add(wire.AppendSnapshotPart(nil, &part)); err != nil {
			tb.Fatal(err)
		}
	}
	if err := errors.Join(w.Finish(), file.Commit()); err != nil || w.info.KeyCount != 2 || w.info.PartCount != 3 {
		tb.Fatal(w.info, err)
	}
	content, err := os.ReadFile(path)
	require.NoError(tb, err)
	if left, err := filepath.Glob(path + "*"); err != nil || len(left) != 1 {
		tb.Fatal(left, err)
	}
	return content
}

func TestStaleBackupSaysFromWhenItIs(t *testing.T) {
	warningOf := func(isStale bool, millis uint64) string {
		var file bytes.Buffer
		w := NewWriter(&file)
		header := &wire.SnapshotHeader{IsStale: isStale, StateUnixMillis: millis, Members: wire.Members{
			Epoch: 3, Format: 2, NextReplica: 2, Voters: []wire.Member{{Replica: 1, Incarnation: 5}},
		}}
		_, err := w.Add(wire.AppendSnapshotPart(nil, &wire.SnapshotPart{Header: header, Last: true}))
		require.NoError(t, errors.Join(err, w.Finish()))
		info, err := CheckRestorable(&file, nil)
		require.NoError(t, err)
		return info.StaleWarning()
	}
	require.Empty(t, warningOf(false, 0))
	require.Contains(t, warningOf(true, 0), "from an unknown time")
	require.Contains(t, warningOf(true, 1e12), "from 2001-09-09 01:46:40 UTC")
}

// Read must detect each changed bit, and each missing part at the end.
func TestReadDetectsDamage(t *testing.T) {
	content := testSnapshot(t)
	if info, err := read(bytes.NewReader(content), nil); err != nil || info.KeyCount != 2 || info.Bytes != 3 {
		t.Fatalf("%+v, %v", info, err)
	}
	for bit := range 8 * len(content) {
		damaged := bytes.Clone(content)
		damaged[bit/8] ^= 1 << (bit % 8)
		if _, err := read(bytes.NewReader(damaged), nil); !errors.Is(err, ErrDamaged) {
			t.Errorf("violation of integrity: bit %d is flipped: %v", bit, err)
		}
	}
	for n := range content {
		if _, err := read(bytes.NewReader(content[:n]), nil); !errors.Is(err, ErrDamaged) {
			t.Errorf("violation of integrity: %d of %d bytes: %v", n, len(content), err)
		}
	}
}

// Read must return the time of a backup. It is not included if an earlier version created the backup.
func TestReadReturnsCreationTime(t *testing.T) {
	content := testSnapshot(t)
	_, rest, _ := bytes.Cut(content[:len(content)-sha256.Size], []byte("\n"))
	for first, want := range map[string]time.Time{
		"epaxos-snapshot 1": {}, "epaxos-snapshot 1 2026-12-21T04:47:19Z": time.Date(2026, 12, 21, 4, 47, 19, 0, time.UTC),
	} {
		file := append([]byte(first+"\n"), rest...)
		sum := sha256.Sum256(file)
		if info, err := read(bytes.NewReader(append(file, sum[:]...)), nil); err != nil || !info.CreatedAt.Equal(want) {
			t.Errorf("%s: created %v, %v, want %v", first, info.CreatedAt, err, want)
		}
	}
	if info, err := read(bytes.NewReader(content), nil); err != nil || info.CreatedAt.IsZero() {
		t.Errorf("a new backup was created %v, %v", info.CreatedAt, err)
	}
}

// The writer must reject parts that don't follow the previous ones.
func TestWriterRejectsPartsOutOfOrder(t *testing.T) {
	head := &wire.SnapshotHeader{Cluster: [16]byte{7}, Members: wire.Members{
		Epoch: 3, Format: 2, NextReplica: 2, Voters: []wire.Member{{Replica: 1, Incarnation: 5, Addr: "a:1"}},
	}}
	a, b := []wire.SnapshotEntry{{Key: []byte("a")}}, []wire.SnapshotEntry{{Key: []byte("b")}}
	for name, parts := range map[string][]wire.SnapshotPart{
		"no head":         {{Entries: a}},
		"a second head":   {{Header: head, Entries: a}, {Header: head, Entries: b}},
		"a key twice":     {{Header: head, Entries: a}, {Entries: a}},
		"keys descending": {{Header: head, Entries: b}, {Entries: a}},
		"an empty key":    {{Header: head, Entries: []wire.SnapshotEntry{{}}}},
		"beyond the last": {{Header: head, Last: true}, {Entries: a}},
		"no last":         {{Header: head, Entries: a}},
	} {
		w := NewWriter(io.Discard)
		var err error
		for i := range parts {
			if err == nil {
				_, err = w.Add(wire.AppendSnapshotPart(nil, &parts[i]))
			}
		}
		if err == nil {
			err = w.Finish()
		}
		if !errors.Is(err, ErrDamaged) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

// If a file is aborted, nothing must be left, and no file must ever be overwritten.
func TestFileAbortsCleanlyAndNeverOverwrites(t *testing.T) {
	path := filepath.Join(t.TempDir(), "some")
	file, err := Create(path)
	require.NoError(t, err)
	require.NoError(t, file.Abort())
	if left, err := filepath.Glob(path + "*"); err != nil || len(left) != 0 {
		t.Error(left, err)
	}
	file, err = Create(path)
	require.NoError(t, err)
	require.NoError(t, os.Symlink("elsewhere", path))
	if _, err := Create(path); err == nil {
		t.Error("a link is replaced")
	}
	if err := file.Commit(); err == nil {
		t.Error("a link that appeared meanwhile is replaced")
	}
}

func TestCommitOnOtherFileSystems(t *testing.T) {
	defer func() { link, syncFile = os.Link, (*os.File).Sync }()
	link = func(string, string) error { return syscall.EPERM }
	for _, unsupported := range []error{syscall.EINVAL, syscall.ENOTSUP, syscall.ENOSYS} {
		syncFile = func(*os.File) error { return unsupported }
		testSnapshot(t)
	}

	path := filepath.Join(t.TempDir(), "some")
	file, err := Create(path)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(path, nil, 0o600))
	require.ErrorIs(t, file.Commit(), os.ErrExist)
	require.FileExists(t, file.Name(), "a complete backup is never deleted")

	syncFile = func(*os.File) error { return syscall.EIO }
	file, err = Create(path + "2")
	require.NoError(t, err)
	require.ErrorIs(t, file.Commit(), syscall.EIO)
	require.NoFileExists(t, path+"2")
}

// For any file, Read must return a valid snapshot or an error. The required memory must be proportional to the size of
// the file.
func FuzzRead(f *testing.F) {
	content := testSnapshot(f)
	f.Add(content)
	f.Add(content[:len(content)/2])
	f.Add([]byte(magic + "\xff\xff\xff\xff"))
	f.Fuzz(func(t *testing.T, content []byte) {
		hostile.CheckAllocations(t, hostile.AllocFactor, len(content)+2<<20, func() {
			_, err := read(bytes.NewReader(content), nil)
			if err != nil && !errors.Is(err, ErrDamaged) {
				t.Errorf("the error %v does not wrap ErrDamaged", err)
			}
		})
	})
}
