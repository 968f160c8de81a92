package diskstore_test

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

func TestDuplicateHasTheDataOfAStoppedStore(t *testing.T) {
	dir, duplicate := t.TempDir(), filepath.Join(t.TempDir(), "duplicate")
	require.ErrorIs(t, diskstore.Duplicate(t.Context(), dir, duplicate), storage.ErrEmpty)
	s := createStore(t, testOptions(dir))
	writes := []storage.Write{{Key: []byte("large"), Value: bytes.Repeat([]byte("v"), 10_000)}, {Key: []byte("small")}}
	require.NoError(t, s.Save(storage.Batch{Group: []byte("g"), Writes: writes}))
	checksum := s.Checksum()
	require.ErrorContains(t, diskstore.Duplicate(t.Context(), dir, duplicate), "stop it first")
	require.NoError(t, s.Close())

	// A file with holes at its beginning, in its middle and at its end.
	sparse, err := os.Create(filepath.Join(dir, "sparse"))
	require.NoError(t, err)
	for _, at := range []int64{1 << 20, 3<<20 + 5} {
		_, err = sparse.WriteAt([]byte("data"), at)
		require.NoError(t, err)
	}
	require.NoError(t, sparse.Truncate(5<<20))
	require.NoError(t, sparse.Close())

	require.NoError(t, diskstore.Duplicate(t.Context(), dir, duplicate))
	shell(t, dir, "cmp sparse "+duplicate+"/sparse")
	s = openStore(t, testOptions(duplicate))
	require.Equal(t, checksum, s.Checksum())
	require.True(t, s.VerifiedAtOpen())
	require.NoError(t, s.Close())

	cancelled, cancel := context.WithCancel(t.Context())
	cancel()
	require.ErrorIs(t, diskstore.Duplicate(cancelled, dir, duplicate+"2"), context.Canceled)
}
