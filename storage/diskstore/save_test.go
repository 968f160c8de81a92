package diskstore

import (
	"runtime"
	"testing"
	"weak"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
)

func TestReplacedWriteBuffersAreFreed(t *testing.T) {
	s := testStore(t, 0)
	save := func(count, valueBytes int) {
		batch := storage.Batch{Group: []byte("group")}
		for i := range count {
			batch.Writes = append(batch.Writes, storage.Write{Key: []byte{byte(i)}, Value: make([]byte, valueBytes)})
		}
		mustSave(t, s, batch)
	}
	save(100, 10)
	first := weak.Make(&s.buffer[:1][0])
	save(90, 500)
	runtime.GC()
	require.Nil(t, first.Value(), "violation of boundedness: the first buffer stays")
}
