package server

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// TestFullInbox checks that nobody waits forever for the event loop. As long as inputs are being processed, every frame
// of a peer must find space in the inbox. When the replica stops, the remaining inputs must be dropped.
func TestFullInbox(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := newInbox(&clock{})
		defer b.notFull.Broadcast() // or a failure would end as a deadlock
		const peers, frames = 6, 20
		var waiting atomic.Int32
		for range peers {
			waiting.Add(1)
			go func() {
				defer waiting.Add(-1)
				for range frames {
					b.addFrame(peerFrame{bytes: inboxBytesMax/2 + 1})
				}
			}()
		}
		var taken inputs
		for arrived := 0; arrived < peers*frames/2; arrived += len(taken.frames) {
			synctest.Wait()
			select {
			case <-b.wakeup:
			default:
				t.Fatalf("violation of progress: %d peers wait after %d frames", waiting.Load(), arrived)
			}
			taken = b.take(taken)
			if len(taken.frames) > 2 {
				t.Fatalf("violation of boundedness: %d frames are in the inbox, and 2 exceed its limit", len(taken.frames))
			}
		}
		waiting.Add(1)
		go func() {
			defer waiting.Add(-1)
			if b.runOnLoop(func(*loop) {}) {
				t.Error("a replica that has stopped has called a function")
			}
		}()
		synctest.Wait()
		b.close()
		synctest.Wait()
		if n := waiting.Load(); n > 0 {
			t.Errorf("violation of progress: %d goroutines wait for a replica that has stopped", n)
		}
	})
}
