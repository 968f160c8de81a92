package gateway_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/epaxos/epaxos/clients/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestIncompleteHugeRequestTimesOut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newRig(t, gateway.Config{Proposer: answering(echo)})
		p := r.greet()
		p.send(wire.AppendFrameLength(nil, 4<<20))
		for range 70 {
			time.Sleep(time.Second)
			if _, err := p.stream.Write([]byte{0}); err != nil {
				return
			}
		}
		t.Error("the client is still connected")
	})
}
