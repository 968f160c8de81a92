package storetest

import (
	"sync"
	"testing"
)

func testConcurrent(t *testing.T, f Factory) {
	s := open(t, f)
	done := make(chan struct{})
	var readers sync.WaitGroup
	for range 2 {
		readers.Go(func() {
			for last := uint64(0); ; {
				now := s.LastGroup()
				if now < last || s.Usage().LastGroup < now {
					t.Errorf("the log shrank: %d, %d, %+v", last, now, s.Usage())
				}
				last = now
				select {
				case <-done:
					return
				default:
				}
			}
		})
	}
	for range 50 {
		save(t, s, "g", set("k", "v"))
	}
	close(done)
	readers.Wait()
}
