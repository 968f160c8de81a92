package gateway

import (
	"reflect"
	"testing"

	"github.com/stretchr/testify/require"
)

// A map keeps its memory, so a connection must replace it after a burst of requests.
func TestOpenRequestsShrink(t *testing.T) {
	const burst = 4096
	c := &conn{openRequests: map[uint64]*request{}}
	for id := range uint64(burst) {
		c.openRequests[id] = &request{id: id}
	}
	large := reflect.ValueOf(c.openRequests).UnsafePointer()
	for id := range uint64(burst - 1) {
		c.detachRequest(c.openRequests[id])
		c.shrinkOpenRequests()
	}
	require.NotEqual(t, large, reflect.ValueOf(c.openRequests).UnsafePointer(), "violation of boundedness")
	require.Equal(t, map[uint64]*request{burst - 1: {id: burst - 1}}, c.openRequests)
}
