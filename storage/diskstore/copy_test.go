package diskstore_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage/diskstore"
)

func shell(t *testing.T, dir, script string) {
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir = dir
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output)
}

// opensAsCopy opens and closes a store.
func opensAsCopy(t *testing.T, dir string) bool {
	s := openStore(t, testOptions(dir))
	require.NoError(t, s.Close())
	return s.IsCopy()
}

func TestCopiesAreNoticed(t *testing.T) {
	for _, c := range []struct {
		name, before, after string // scripts before and after a run of the replica
		isCopy              bool
	}{
		{"moved and given other rights", "", "mv data other; chmod -R g+r other; touch other/inode; mv other data", false},
		{"restored", "cp -a data copy", "rm -r data; cp -a copy data", true},
		{"written over the existing files", "cp -a data copy", "cp -a copy/. data", true},
		{"written by a program that knows no copies", "", "rm data/inode", true},
		{"a damaged record", "", "echo >>data/inode", true},
		{"vouched for", "rm data/inode", "rm data/copied", false},
	} {
		t.Run(c.name, func(t *testing.T) {
			root := t.TempDir()
			dir := filepath.Join(root, "data")
			s := createStore(t, testOptions(dir))
			require.False(t, s.IsCopy())
			require.NoError(t, s.Close())
			shell(t, root, c.before)
			opensAsCopy(t, dir)
			shell(t, root, c.after)
			require.Equal(t, c.isCopy, opensAsCopy(t, dir))

			s = openStore(t, testOptions(dir))
			require.Equal(t, c.isCopy, s.IsCopy(), "violation of durability: after a restart")
			require.NoError(t, s.ConfirmCopy())
			require.NoError(t, s.Close())
			require.False(t, opensAsCopy(t, dir))
		})
	}
}

func TestCopyOfARunningStoreIsNoticedInPlace(t *testing.T) {
	dir := t.TempDir()
	s := createStore(t, testOptions(dir))
	record, err := os.ReadFile(filepath.Join(dir, "inode"))
	require.NoError(t, err)
	require.NoError(t, s.Close())
	require.NoError(t, os.WriteFile(filepath.Join(dir, "inode"), record, 0o600))
	require.True(t, opensAsCopy(t, dir))
}

// The files of "epaxos init" may be installed a second time, after the first installation has voted.
func TestCopyFromBeforeTheFirstStartIsNoticed(t *testing.T) {
	dir, copied := t.TempDir(), t.TempDir()
	require.NoError(t, diskstore.Create(testOptions(dir)))
	require.NoError(t, os.CopyFS(copied, os.DirFS(dir)))
	require.True(t, opensAsCopy(t, copied))
}
