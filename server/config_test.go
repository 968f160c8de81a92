package server

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestInvalidLimitForKeysIsRejected(t *testing.T) {
	for _, keys := range []int{-1, 4001} {
		_, err := Open(Config{RequestKeys: keys}, nil)
		require.ErrorContains(t, err, "RequestKeys")
	}
}
