package gateway

import (
	"bytes"
	"math"
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

func connWithoutWriter() *conn {
	return &conn{gateway: &Gateway{config: Config{}.withDefaults()}, user: newUser("eve", nil)}
}

// The recorded result of a repeated request is part of a pack of records, which its capacity does not show.
func TestUnreadResponseKeepsNothingOfItsAnswer(t *testing.T) {
	c, pack := connWithoutWriter(), make([]byte, 1<<20)
	first := weak.Make(&pack[0])
	c.enqueueResponse(1, &Answer{Result: pack[:10:10], Token: pack[10:20:20]})
	runtime.GC()
	require.True(t, first.Value() == nil, "violation of boundedness: the response keeps the array of its result")
	require.Len(t, c.outbox, 1)
}

func TestOutboxCountsItsMemoryAndKeepsTheOrder(t *testing.T) {
	c := connWithoutWriter()
	var want, got []byte
	sizes := []int{0, 300, chunkBytes / 2, 1, chunkBytes - frameOverheadBytes, 50, 3 * chunkBytes, 7, longResultBytes}
	for id := range uint64(1000) {
		r := wire.ClientResponse{
			ID: id, Code: wire.CodeOK, Outcome: wire.OutcomeApplied, Result: bytes.Repeat([]byte{byte(id)}, sizes[id%9]),
		}
		answer := &Answer{Code: r.Code, Outcome: r.Outcome, Result: r.Result}
		if chunk := c.encodeLongResponse(id, answer); chunk != nil {
			c.enqueueChunk(chunk)
			require.Same(t, &chunk[0], &c.outbox[len(c.outbox)-1][0], "a long result is copied while mu is held")
		} else {
			require.Less(t, len(r.Result), longResultBytes)
			c.enqueueResponse(id, answer)
		}
		want = clientproto.AppendFrame(want, func(buf []byte) []byte { return wire.AppendClientResponse(buf, &r) })
		held := 0
		for i, chunk := range c.outbox {
			require.True(t, cap(chunk) > chunkBytes || i == len(c.outbox)-1, "small objects can fragment the heap")
			held += cap(chunk)
		}
		require.LessOrEqual(t, held, int(c.unsentBytes.Load())+chunkBytes, "violation of boundedness")
		for id%100 == 99 && len(c.outbox) > 0 {
			chunk, _ := c.takeChunk()
			got = append(got, chunk...)
			c.finishWrite(countedBytes(chunk))
			releaseChunk(chunk)
		}
	}
	require.True(t, bytes.Equal(want, got))
	require.Zero(t, c.user.unsentBytes.Load())
}

func TestFrameOverheadIsAnUpperBound(t *testing.T) {
	c, long := connWithoutWriter(), make([]byte, 1<<16)
	c.gateway.config.Replica = math.MaxUint16
	c.enqueueResponse(math.MaxUint64, &Answer{
		Result: long, Token: long, Detail: string(long[:wire.DetailMax]), Age: math.MaxUint64, Home: math.MaxUint16,
	})
	require.LessOrEqual(t, len(c.outbox[0]), frameOverheadBytes+2*len(long)+wire.DetailMax)
}

func TestShortFrameTakesLittleMemory(t *testing.T) {
	c := connWithoutWriter()
	c.enqueueResponse(1, &Answer{})
	require.Less(t, cap(c.outbox[0]), smallChunkBytes)
}

func TestClosingConnectionEncodesNoLongResponse(t *testing.T) {
	c, answer := connWithoutWriter(), &Answer{Result: make([]byte, longResultBytes)}
	chunk := c.encodeLongResponse(1, answer)
	c.closeReason = errStopping
	c.discardOutbox()
	c.enqueueChunk(chunk)
	require.Empty(t, c.outbox, "violation of boundedness")
	require.Nil(t, c.encodeLongResponse(2, answer), "violation of boundedness: memory that nothing counts")
}
