package diskstore_test

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

func TestRetiredDirectoryCannotBeOpened(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	if err := diskstore.Retire(dir, "no directory"); err == nil {
		t.Fatal("a missing directory was retired")
	}
	s := createStore(t, testOptions(dir))
	if reason, retired, err := diskstore.Retired(dir); retired || err != nil || reason != "" {
		t.Fatalf("retired: %q, %v, %v", reason, retired, err)
	}
	reason := "group 7 was heard of by replica 2, but the log ends at group 5 \"\n\xff"
	err := errors.Join(diskstore.Retire(dir, reason), diskstore.Retire(dir, "another"), s.Save(storage.Batch{}))
	require.NoError(t, err)
	if got, retired, err := diskstore.Retired(dir); !retired || err != nil || got != reason {
		t.Fatalf("retired: %q, %v, %v; want the first reason", got, retired, err)
	}
	require.NoError(t, s.Close())
	wantError(t, openError(t, testOptions(dir)), storage.ErrRetired, "group 7", "add a new one", dir)
	wantError(t, diskstore.Create(testOptions(dir)), os.ErrExist)
	if id, err := diskstore.ReadIdentity(dir); err != nil || id != testIdentity {
		t.Fatalf("cannot read the identity: %v, %v", id, err)
	}
	// Open must also return ErrRetired if the reason is damaged.
	path := filepath.Join(dir, "condemned")
	content, err := os.ReadFile(path)
	require.NoError(t, err)
	for _, damaged := range []string{"", "x", string(content[:len(content)/2]), strings.Replace(string(content), "7", "8", 1)} {
		require.NoError(t, os.WriteFile(path, []byte(damaged), 0o600))
		wantError(t, openError(t, testOptions(dir)), storage.ErrRetired, "cannot be read")
	}
	// Open must also return ErrRetired if the identity or another file is missing.
	require.NoError(t, os.Remove(filepath.Join(dir, "identity")))
	wantError(t, openError(t, testOptions(dir)), storage.ErrRetired)
}

func TestLongRetireReasonIsTruncated(t *testing.T) {
	dir := t.TempDir()
	require.NoError(t, diskstore.Retire(dir, strings.Repeat("\x00", 1<<20)))
	if reason, retired, err := diskstore.Retired(dir); !retired || err != nil || len(reason) != 2<<10 {
		t.Fatalf("%d bytes of reason, %v, %v", len(reason), retired, err)
	}
}

// If the process crashes while writing the file, the directory must not be retired.
func TestInterruptedRetireHasNoEffect(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "data")
	require.NoError(t, diskstore.Create(testOptions(dir)))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "condemned.tmp"), []byte("epaxos"), 0o600))
	require.NoError(t, openStore(t, testOptions(dir)).Close())
	require.NoError(t, diskstore.Retire(dir, "now"))
	wantError(t, openError(t, testOptions(dir)), storage.ErrRetired, "now")
}
