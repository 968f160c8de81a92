package wire

import (
	"encoding/binary"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/vmihailenco/msgpack/v5/msgpcode"
)

func TestUnknownFieldsOfClientsAreLimited(t *testing.T) {
	decodeWithZeros := func(count uint32) error {
		body := AppendClientRequest(nil, &ClientRequest{ID: 1, Kind: RequestPing, Consistency: Stale, BackupChecksum: 1})
		body[0]++ // one more field
		body = binary.BigEndian.AppendUint32(append(body, msgpcode.Array32), count)
		_, err := DecodeClientRequest(append(body, make([]byte, count)...))
		return err
	}
	require.NoError(t, decodeWithZeros(unknownClientBytesMax/2))
	require.ErrorContains(t, decodeWithZeros(unknownClientBytesMax), "unknown fields")
}
