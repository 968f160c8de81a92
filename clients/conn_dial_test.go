package clients

import (
	"testing"

	"github.com/quic-go/quic-go"
	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/clientproto"
)

func TestAbortedHandshakeIsRetried(t *testing.T) {
	err := explainHelloError(&quic.TransportError{Remote: true, ErrorCode: clientproto.HandshakeAborted})
	require.False(t, isPermanentDialError(err))
	require.NotContains(t, err.Error(), "certificate")
}
