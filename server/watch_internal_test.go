package server

import (
	"testing"
	"time"

	"github.com/epaxos/epaxos/internal/gateway"
	"github.com/epaxos/epaxos/internal/wire"
)

func TestWaitOfAPollDoesNotEndInTheQueue(t *testing.T) {
	s, deadline := &Server{inbox: newInbox(&clock{})}, time.Now().Add(time.Hour)
	err := s.submitWatch(&request{deadline: deadline}, &gateway.Request{
		Payload: wire.AppendWatchRequest(nil, &wire.WatchRequest{WaitMillis: 1}),
		Reserve: func(int) error { return nil },
	})
	if err != nil {
		t.Fatal(err)
	}
	if got := s.inbox.waitingInputs.requests[0].deadline; !got.Equal(deadline) {
		t.Errorf("the queued poll fails %v before the deadline of its client", deadline.Sub(got))
	}
}
