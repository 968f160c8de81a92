package diskstore

import (
	"encoding/hex"
	"os"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage/segment"
)

// Users know the identity of a store, so the headers of its logs must depend on more.
func TestLogsHaveASecret(t *testing.T) {
	one, other := testStore(t, 1), testStore(t, 1)
	require.Equal(t, one.opts.Identity, other.opts.Identity)
	for _, options := range []func(*Store) segment.Options{(*Store).logOptions, (*Store).valueOptions} {
		require.NotEqual(t, options(one).Secret, options(other).Secret, "violation of integrity: users can forge headers")
	}
}

// A change of the keys for headers would make all existing directories look damaged.
func TestGoldenLogRecords(t *testing.T) {
	for format, golden := range map[int]string{
		4: "fc5e5ae404000000010000000000000009000000000000000000000000000000036a63d4f60887e6626f6479",
		5: "85d253200400000049ff1b1cc30c1b5d090000000000000000000000000000003562e7f591a2bfb9626f6479",
	} {
		s := Store{opts: Options{Dir: t.TempDir(), Identity: goldenIdentity}, secret: [secretBytes]byte{1}}
		o := s.logOptions()
		record, err := hex.DecodeString(golden)
		must(t, err, os.Mkdir(o.Dir, 0o700), os.WriteFile(filepath.Join(o.Dir, "0000000000000001.log"), record, 0o600))
		log, err := segment.Open(o, 1, 1)
		require.NoError(t, err, "format %d", format)
		require.EqualValues(t, 9, log.LastTag())
		require.NoError(t, log.Close())
	}
}
