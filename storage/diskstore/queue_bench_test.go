package diskstore_test

import (
	"errors"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/storage"
	"github.com/epaxos/epaxos/storage/diskstore"
)

// BenchmarkQueue measures one step of a queue: put ten items, find the first ten by a scan from its start, and delete
// them. The queues begin with 200,000 deleted items in all, which a pin keeps from being compacted.
func BenchmarkQueue(b *testing.B) {
	diskstore.RememberOnlyLongRuns(b)
	ascending := func(n uint64) uint64 { return n }
	for _, c := range []struct {
		name       string
		queueCount int
		backlog    int                   // the items that stay in each queue
		order      func(n uint64) uint64 // the position of the nth item
		isSnapshot bool                  // whether the scan reads a snapshot, which is opened before the puts
	}{
		{name: "drained", queueCount: 1, order: ascending},
		{name: "backlog", queueCount: 1, backlog: 30_000, order: ascending},
		{name: "snapshots", queueCount: 1, backlog: 100, order: ascending, isSnapshot: true},
		{name: "many", queueCount: 2000, order: ascending},
		{name: "priorities", queueCount: 1, backlog: 100, order: func(n uint64) uint64 { return n * 0x9E3779B97F4A7C15 }},
	} {
		b.Run(c.name, func(b *testing.B) {
			s, n := benchStore(b), uint64(0)
			s.Pin()
			write := func(queue, count int, isDeleted bool) {
				var batch storage.Batch
				for range count {
					n++
					batch.Writes = append(batch.Writes,
						storage.Write{Key: fmt.Appendf(nil, "%04d/%016x", queue, c.order(n)), Delete: isDeleted})
				}
				require.NoError(b, s.Save(batch))
			}
			for queue := range c.queueCount {
				write(queue, 200_000/c.queueCount, true)
				write(queue, c.backlog, false)
				popItems(b, s, s, queue)
			}
			for step := 0; b.Loop(); step++ {
				queue := step % c.queueCount
				if !c.isSnapshot {
					write(queue, 10, false)
					popItems(b, s, s, queue)
					continue
				}
				snapshot, err := s.At(s.LastGroup())
				require.NoError(b, err)
				write(queue, 10, false)
				popItems(b, s, snapshot, queue)
				snapshot.Close()
			}
		})
	}
}

// popItems deletes the first ten items that a reader has in a queue.
func popItems(b *testing.B, s *diskstore.Store, reader storage.Reader, queue int) {
	var batch storage.Batch
	errEnough := errors.New("enough")
	scan := storage.Scan{From: fmt.Appendf(nil, "%04d/", queue), To: fmt.Appendf(nil, "%04d0", queue)}
	_, err := reader.Scan(scan, func(e storage.Entry) error {
		batch.Writes = append(batch.Writes, storage.Write{Key: append([]byte{}, e.Key...), Delete: true})
		if len(batch.Writes) == 10 {
			return errEnough
		}
		return nil
	})
	if err != errEnough {
		require.NoError(b, err)
	}
	require.NoError(b, s.Save(batch))
}
