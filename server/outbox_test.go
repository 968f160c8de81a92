package server

import (
	"testing"
	"time"

	"github.com/epaxos/epaxos/epaxos"
)

func TestCommitsWaitForTheNextMessage(t *testing.T) {
	var o outbox
	o.init(&loop{})
	now := time.Hour
	commit := epaxos.Commit{Value: epaxos.Value{Kind: epaxos.Known}}
	step := func(what string, after time.Duration, m epaxos.Message, want int) {
		t.Helper()
		now += after
		if got := o.takeDue(now, []epaxos.Envelope{{To: 2, Message: m}}); len(got) != want {
			t.Fatalf("%s: %d messages leave, want %d", what, len(got), want)
		}
	}
	step("the first write", 0, epaxos.PreAccept{}, 1)
	step("its commit", commitDelayMax, commit, 1)
	step("a write right after it", commitDelayMax/2, epaxos.PreAccept{}, 1)
	step("its commit", commitDelayMax, commit, 0)
	step("the third write", commitDelayMax/2, epaxos.PreAccept{}, 2)
	step("a decision that a peer has asked for", 0, epaxos.Commit{Value: epaxos.Value{Kind: epaxos.Full}}, 1)
	o.commitDelay.noteReceived(now, 2, []epaxos.Message{epaxos.ReadQuery{}})
	step("a commit for a peer with readers", 0, commit, 1)
	step("a commit after they have left", peerActivePeriod, commit, 0)
	<-o.delayTimer.C // it must not wait forever
	step("a write after a pause", commitDelayMax, epaxos.PreAccept{}, 2)
	step("its commit", 0, commit, 1)
}
