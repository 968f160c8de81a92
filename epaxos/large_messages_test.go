package epaxos_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func (w *wanCluster) writeLarge(i int) epaxos.ProposalID {
	w.lastRequest++
	id := epaxos.ProposalID(w.lastRequest)
	require.NoError(w.t, w.replicas[i].Propose(w.now, id, epaxos.Request{Payload: make([]byte, 1<<20)}, writeFootprint("large")))
	w.turn(i)
	return id
}

var triangleTopology = [][]int{{0, 100, 100}, {100, 0, 100}, {100, 100, 0}}

// newSlowWAN returns a cluster in which a large command needs 3, 6 or 9 s to a replica. Later messages wait for it.
func newSlowWAN(t *testing.T) (w *wanCluster, copies *int) {
	w, copies = newWAN(t, triangleTopology), new(0)
	var free [4][4]time.Duration
	w.queueDelay = func(e epaxos.Envelope) time.Duration {
		link := &free[e.From][e.To]
		*link = max(*link, w.now)
		if _, c := epaxos.LargeMessageOf(e.Message); c != nil && c.Size() > 1<<20 {
			*copies++
			*link += time.Duration(e.To) * 3 * time.Second
		}
		return *link - w.now
	}
	w.runWriteLoad(time.Second, 0)
	return w, copies
}

// Rule L13: a large command must not be sent again while it may still arrive.
func TestLargeCommandOnSlowLinks(t *testing.T) {
	w, copies := newSlowWAN(t)
	large := w.writeLarge(0)
	w.runFor(10 * time.Second)
	small := w.write(0)
	w.runFor(time.Second)
	if w.answerCounts[large] != 1 || w.answerCounts[small] != 1 || *copies > 4 { // replica 3 also tries to fetch it
		t.Errorf("violation of progress: %d and %d responses after %d copies", w.answerCounts[large], w.answerCounts[small], *copies)
	}
}

func TestLostLargeCommandIsRepeatedSoon(t *testing.T) {
	w := newWAN(t, triangleTopology)
	w.shouldDrop = func(epaxos.Envelope) bool { return w.now == 0 }
	id := w.writeLarge(0)
	if w.runFor(2 * time.Second); w.answerCounts[id] != 1 {
		t.Errorf("violation of progress: the request has %d responses", w.answerCounts[id])
	}
}

// All replicas write the same key, so some commands take the slow path.
func TestLargeCommandsConflict(t *testing.T) {
	w, _ := newSlowWAN(t)
	for i := range w.replicas {
		w.writeLarge(i)
	}
	w.runFor(15 * time.Second)
	w.write(0)
	w.runFor(10 * time.Second)
	w.checkAnswers()
}

func TestFetchReturnsTheLargestCommands(t *testing.T) {
	w := newWAN(t, triangleTopology)
	w.shouldDrop = func(e epaxos.Envelope) bool { return e.To == 3 && w.now == 0 }
	require.NoError(t, w.replicas[0].Propose(0, 1, epaxos.Request{Payload: make([]byte, 4<<20)}, writeFootprint("large")))
	w.turn(0)
	if w.runFor(3 * time.Second); w.replicas[2].Decided()[0] != 1 {
		t.Error("violation of progress: replica 3 has not fetched the command")
	}
}

func TestLargeCommandsAreNotForwarded(t *testing.T) {
	w := newContendedWAN(t)
	request := epaxos.Request{Session: epaxos.SessionID{2}, Number: 1, Payload: make([]byte, 1<<20)}
	require.NoError(t, w.replicas[0].Propose(w.now, 1<<20, request, writeFootprint("x")))
	for _, e := range w.replicas[0].Ready().Messages {
		if _, is := e.Message.(epaxos.Forward); is {
			t.Error("the command was forwarded")
		}
	}
}
