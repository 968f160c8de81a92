package diskstore

import (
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
