package diskstore

import (
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/epaxos/epaxos/storage"
)

// restart opens a store, saves a key, and closes it, which writes a table.
func restart(t *testing.T, o Options) {
	s, err := Open(o)
	require.NoError(t, err)
	require.NoError(t, s.Save(storage.Batch{Group: []byte("g"), Writes: []storage.Write{{Key: []byte("k"), Value: []byte("v")}}}))
	require.NoError(t, s.Close())
}

// reachableFiles returns the files in a directory that its group or others can read.
func reachableFiles(t *testing.T, dir string) (paths []string) {
	require.NoError(t, filepath.Walk(dir, func(path string, info fs.FileInfo, err error) error {
		switch {
		case err != nil:
			return err
		case info.IsDir() && info.Mode()&groupAndOthers == 0:
			return fs.SkipDir
		case !info.IsDir() && info.Mode()&groupAndOthers != 0:
			paths = append(paths, path)
		}
		return nil
	}))
	return paths
}

func TestDataIsPrivate(t *testing.T) {
	defer unix.Umask(unix.Umask(0))
	defer func() { chmod = os.Chmod }()
	for _, ownsDir := range []bool{true, false} {
		unix.Umask(0)
		o := Options{Dir: t.TempDir(), Identity: Identity{Replica: 1}, FreeReserveBytes: 1 << 20}
		var foreign []string
		if !ownsDir {
			foreign = append(foreign, o.Dir)
		}
		chmod = func(path string, mode fs.FileMode) error {
			if slices.Contains(foreign, path) {
				return unix.EPERM
			}
			return os.Chmod(path, mode)
		}
		require.NoError(t, os.Chmod(o.Dir, 0o777))
		require.NoError(t, Create(o))
		restart(t, o)
		require.Empty(t, reachableFiles(t, o.Dir))

		require.NoError(t, filepath.Walk(o.Dir, func(path string, info fs.FileInfo, _ error) error {
			return os.Chmod(path, info.Mode()|0o075) // as after an earlier version, or with an fsGroup
		}))
		restart(t, o)
		require.Empty(t, reachableFiles(t, o.Dir))

		if !ownsDir {
			foreign = append(foreign, filepath.Join(o.Dir, "MANIFEST"))
			require.NoError(t, os.Chmod(foreign[1], 0o660))
			restart(t, o)
			require.NoError(t, os.Chmod(foreign[1], 0o666))
			_, err := Open(o)
			require.ErrorContains(t, err, "all users can read the data")
		}
	}
}

func TestRootDoesNotOpenTheDirectoryOfAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a file away")
	}
	o := Options{Dir: t.TempDir(), Identity: Identity{Replica: 1}, FreeReserveBytes: 1 << 20}
	require.NoError(t, Create(o))
	require.NoError(t, os.Chown(o.Dir, 65534, 65534))
	restart(t, o) // a container may run as root on a directory of the host's user
	require.NoError(t, os.Chown(filepath.Join(o.Dir, inodeFileName), 65534, 65534))
	_, err := Open(o)
	require.ErrorContains(t, err, "belongs to the user 65534")
	require.NoError(t, Duplicate(t.Context(), o.Dir, filepath.Join(t.TempDir(), "duplicate")))
}

// During a restore or a replacement, the directory of the service is empty.
func TestRootDoesNotFillTheEmptyDirectoryOfAnotherUser(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("only root can give a file away")
	}
	o := Options{Dir: t.TempDir(), Identity: Identity{Replica: 1}}
	require.NoError(t, os.Chown(o.Dir, 65534, 65534))
	require.ErrorContains(t, Create(o), "belongs to the user 65534")
	entries, err := os.ReadDir(o.Dir)
	require.NoError(t, err)
	require.Empty(t, entries)
}
