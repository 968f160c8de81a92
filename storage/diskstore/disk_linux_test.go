package diskstore_test

import (
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
)

// This test uses a disk that is really full. The store must return an error before Badger crashes or data is lost, and
// must continue when there is space.
func TestFullDisk(t *testing.T) {
	mount := t.TempDir()
	if err := unix.Mount("tmpfs", mount, "tmpfs", 0, "size=16m"); err != nil {
		t.Skipf("requires permission to mount a file system: %v", err)
	}
	t.Cleanup(func() { _ = unix.Unmount(mount, unix.MNT_DETACH) })
	o := damageOptions(filepath.Join(mount, "data"))
	o.FreeReserveBytes = 7 << 20
	s := createStore(t, o)
	saved, err := saveUntilError(s, 0)
	wantError(t, err, storage.ErrNoSpace, "MiB are free", o.Dir)
	if saved < 100 {
		t.Fatalf("only %d groups fit", saved)
	}
	if err := newExpectedContent(saved).check(s); err != nil {
		t.Fatalf("the full store: %v", err)
	}
	if u := s.Usage(); u.FreeBytes > 16<<20 || u.DiskBytes < 4<<20 {
		t.Errorf("the usage of a full disk of 16 MiB is %+v", u)
	}
	require.NoError(t, unix.Mount("tmpfs", mount, "tmpfs", unix.MS_REMOUNT, "size=64m"))
	if err := s.Save(numberedBatch(saved + 1)); err != nil {
		t.Fatalf("after making space: %v", err)
	}
	require.NoError(t, s.Close())
	if err := newExpectedContent(saved + 1).check(openStore(t, o)); err != nil {
		t.Fatalf("after reopening: %v", err)
	}
}

func saveUntilError(s storage.Store, saved int) (int, error) {
	for {
		if err := s.Save(numberedBatch(saved + 1)); err != nil {
			return saved, err
		}
		saved++
	}
}
