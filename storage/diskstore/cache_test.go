package diskstore

import (
	"bytes"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/verification/longtest"
)

// The cache may forget a key, but must never return an older entry or that of another key.
func TestKeyCacheReturnsTheLastEntryOrNothing(t *testing.T) {
	longtest.Slow(t)
	random := rand.New(rand.NewPCG(1, 1))
	sizes := []int{0, 0, 1, 100, 2000, cacheChunkBytes / 2, cacheChunkBytes - cacheHeaderBytes, cacheChunkBytes}
	for _, ringBytes := range []int64{0, cacheChunkBytes, 3 * cacheChunkBytes} {
		c, model := newKeyCache(ringBytes), map[byte][]byte{}
		for step := range 20_000 {
			key := []byte{byte(random.IntN(10))}
			switch action := random.IntN(100); {
			case action == 0:
				c.clear()
				clear(model)
			case action < 40:
				stored := bytes.Repeat([]byte{byte(step)}, sizes[random.IntN(len(sizes))])
				c.put(key, stored)
				model[key[0]] = stored
				_, cached, _ := c.get(nil, key)
				require.Equal(t, len(stored) < cacheChunkBytes, cached)
			}
			if stored, cached, _ := c.get(nil, key); cached {
				require.Contains(t, model, key[0])
				require.True(t, bytes.Equal(model[key[0]], stored), "step %d", step)
			}
		}
	}
}

func TestKeyCacheIgnoresAReadThatACommitHasOvertaken(t *testing.T) {
	c, key := newKeyCache(cacheChunkBytes), []byte("k")
	_, _, changeCount := c.get(nil, key)
	c.put(key, []byte("new"))
	c.fill(key, []byte("old"), changeCount)
	stored, _, _ := c.get(nil, key)
	require.Equal(t, "new", string(stored))
}
