package diskstore_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
	"github.com/epaxos/epaxos/storage/storetest"
	"github.com/epaxos/epaxos/verification/poll"
)

const (
	testMemTableBytes = 2 << 20
	testSaveBytesMax  = 3 << 20
)

var testIdentity = diskstore.Identity{Cluster: [16]byte{0xc1, 15: 0x05}, Replica: 3, Incarnation: 7}

func testOptions(dir string) diskstore.Options {
	return diskstore.Options{Dir: dir, Identity: testIdentity, FreeReserveBytes: 1 << 20, MemTableBytes: testMemTableBytes,
		SaveBytesMax: testSaveBytesMax}
}

func openStore(t *testing.T, o diskstore.Options) *diskstore.Store {
	t.Helper()
	s, err := diskstore.Open(o)
	if err != nil {
		t.Fatalf("violation of durability: %v", err)
	}
	t.Cleanup(func() { _ = s.Close() })
	return s
}

func createStore(t *testing.T, o diskstore.Options) *diskstore.Store {
	t.Helper()
	require.NoError(t, diskstore.Create(o))
	return openStore(t, o)
}

// removeCopy removes a result of copyDir. If its store has stopped for damage, Badger may still be flushing a table.
func removeCopy(t *testing.T, dir string) {
	t.Helper()
	poll.Until(t, "the copy to be removed", func() (string, bool) {
		err := os.RemoveAll(dir)
		return fmt.Sprint(err), err == nil
	})
}

// copyDir copies a data directory, as if its process had been killed. This works because other readers also see what
// was written to mapped files. However, a copy takes time, so it has to be repeated if a flush or compaction has
// happened in the meantime.
func copyDir(t *testing.T, from string) string {
	t.Helper()
	for {
		to := filepath.Join(t.TempDir(), "copy")
		t.Cleanup(func() { removeCopy(t, to) })
		before := readListing(t, from)
		for _, log := range []string{"log", "values"} {
			require.NoError(t, os.MkdirAll(filepath.Join(to, log), 0o700))
		}
		whole := true
		for _, name := range before.names {
			whole = whole && copyFile(t, filepath.Join(from, name), filepath.Join(to, name))
		}
		if whole && reflect.DeepEqual(readListing(t, from), before) {
			return to
		}
	}
}

// filesIn returns the names of all files below a directory, relative to it.
func filesIn(t *testing.T, dir string) (names []string) {
	t.Helper()
	err := filepath.WalkDir(dir, func(path string, e fs.DirEntry, err error) error {
		if errors.Is(err, os.ErrNotExist) {
			return nil // Badger has deleted it
		}
		if err == nil && !e.IsDir() {
			name, _ := filepath.Rel(dir, path)
			names = append(names, name)
		}
		return err
	})
	require.NoError(t, err)
	return names
}

type dirListing struct {
	names    []string
	manifest []byte
}

func readListing(t *testing.T, dir string) (l dirListing) {
	t.Helper()
	l.names = filesIn(t, dir)
	var err error
	l.manifest, err = os.ReadFile(filepath.Join(dir, "MANIFEST"))
	require.NoError(t, err)
	return l
}

// copyFile copies a file without long runs of zeros, which make up most of Badger's logs. It returns false if the
// file no longer exists.
func copyFile(t *testing.T, from, to string) (found bool) {
	t.Helper()
	source, err := os.Open(from)
	if errors.Is(err, os.ErrNotExist) {
		return false
	}
	require.NoError(t, err)
	defer source.Close()
	file, err := os.Create(to)
	require.NoError(t, err)
	defer file.Close()
	var run, zeros [64 << 10]byte
	for at := int64(0); ; {
		n, err := io.ReadFull(source, run[:])
		if !bytes.Equal(run[:n], zeros[:n]) {
			if _, err := file.WriteAt(run[:n], at); err != nil {
				t.Fatal(err)
			}
		}
		at += int64(n)
		switch err {
		case nil:
		case io.EOF, io.ErrUnexpectedEOF:
			require.NoError(t, file.Truncate(at))
			return true
		default:
			t.Fatal(err)
		}
	}
}

func TestStoreContract(t *testing.T) {
	storetest.Run(t, func(t *testing.T) storetest.Factory {
		dir := filepath.Join(t.TempDir(), "data")
		return storetest.Factory{
			BatchBytesMax: storage.BatchBytesMax(testMemTableBytes),
			SaveBytesMax:  testSaveBytesMax,
			Open:          func(t *testing.T) storage.Store { return createStore(t, testOptions(dir)) },
			Reopen: func(t *testing.T, _ storage.Store) storage.Store {
				return openStore(t, testOptions(dir))
			},
			Crash: func(t *testing.T, _ storage.Store) storage.Store {
				dir = copyDir(t, dir)
				return openStore(t, testOptions(dir))
			},
		}
	})
}
