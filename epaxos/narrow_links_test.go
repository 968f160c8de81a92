package epaxos_test

import (
	"fmt"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
)

func (w *wanCluster) writeBytes(i int, key string, size int) epaxos.ProposalID {
	w.lastRequest++
	id := epaxos.ProposalID(w.lastRequest)
	require.NoError(w.t, w.replicas[i].Propose(w.now, id, epaxos.Request{Payload: make([]byte, size)}, writeFootprint(key)))
	w.turn(i)
	return id
}

func (w *wanCluster) writeLarge(i int) epaxos.ProposalID { return w.writeBytes(i, "large", 1<<20) }

var triangleTopology = [][]int{{0, 100, 100}, {100, 0, 100}, {100, 100, 0}}

// narrowWAN is a cluster whose links have little bandwidth. As in the transport, commands and ordered probes wait in a
// queue, and other messages overtake them.
type narrowWAN struct {
	*wanCluster
	commandBytes int // sent on all links
}

// newNarrowWAN returns a cluster in which a MiB needs 3 s to replica 1, 6 s to replica 2, and so on.
func newNarrowWAN(t *testing.T, replicas int) *narrowWAN {
	trips := make([][]int, replicas)
	for i := range trips {
		trips[i] = slices.Repeat([]int{100}, replicas)
	}
	w, freeAt := &narrowWAN{wanCluster: newWAN(t, trips)}, map[[2]epaxos.ReplicaID]time.Duration{}
	w.runWriteLoad(time.Second, 0)
	w.runFor(time.Second)
	w.queueDelay = func(e epaxos.Envelope) time.Duration {
		link := [2]epaxos.ReplicaID{e.From, e.To}
		freeAt[link] = max(freeAt[link], w.now)
		if c := epaxos.CommandOf(e.Message); c != nil {
			w.commandBytes += c.Size()
			freeAt[link] += time.Duration(c.Size()) * time.Duration(e.To) * 3 * time.Second >> 20
		} else if probe, _ := e.Message.(epaxos.Probe); !probe.Ordered {
			return 0
		}
		return freeAt[link] - w.now
	}
	return w
}

// checkSentOnce checks that all requests are done, and that this many bytes of them have crossed each link once.
func (w *narrowWAN) checkSentOnce(bytes int) {
	w.t.Helper()
	w.checkAnswers()
	for _, r := range w.replicas {
		require.Equal(w.t, w.replicas[0].HighestSlots(), r.Decided(), "violation of progress: an instance is undecided")
		require.Zero(w.t, r.Stats().Recoveries, "violation of boundedness: a command that was making progress was recovered")
	}
	require.InEpsilon(w.t, bytes*(len(w.replicas)-1), w.commandBytes, 0.01, "violation of boundedness: commands were repeated")
}

// Rules L14 and L15: however long the queues are, nothing is sent again or recovered. With five replicas, the first
// voter has the command long before there is a quorum.
func TestCommandsCrossNarrowLinksOnce(t *testing.T) {
	for _, replicas := range []int{3, 5} {
		for _, size := range []int{4 << 10, 2 << 20} {
			t.Run(fmt.Sprintf("%d replicas, %d bytes", replicas, size), func(t *testing.T) {
				w := newNarrowWAN(t, replicas)
				for i := range 2 << 20 / size {
					w.writeBytes(0, strconv.Itoa(i), size)
				}
				w.runFor(time.Minute)
				w.checkSentOnce(2 << 20)
			})
		}
	}
}

// Rule L14: the leader commits with a fast replica, so it could answer a Fetch while its PreAccept is still in a queue.
func TestCommittedCommandCrossesANarrowLinkOnce(t *testing.T) {
	w := newNarrowWAN(t, 3)
	narrow := w.queueDelay
	w.queueDelay = func(e epaxos.Envelope) time.Duration {
		if delay := narrow(e); e.To == 3 {
			return delay
		}
		return 0
	}
	w.writeLarge(0)
	w.runFor(time.Minute)
	w.checkSentOnce(1 << 20)
}

// Rule A4: the Accept of the slow path does not contain the command again.
func TestConflictingCommandsCrossNarrowLinksOnce(t *testing.T) {
	w := newNarrowWAN(t, 3)
	for i := range w.replicas {
		w.writeLarge(i)
	}
	w.runFor(time.Minute)
	w.checkSentOnce(3 << 20)
	require.NotZero(t, w.replicas[0].Stats().SlowCommits+w.replicas[2].Stats().SlowCommits)
}

// Rule L14: a replica that has missed commands fetches each of them once.
func TestMissedCommandsAreFetchedOnce(t *testing.T) {
	w := newNarrowWAN(t, 3)
	w.shouldDrop = func(e epaxos.Envelope) bool { return e.To == 3 || e.From == 3 }
	for i := range 1500 {
		w.writeBytes(0, strconv.Itoa(i), 10<<10)
	}
	w.runFor(2 * time.Minute)
	w.shouldDrop = func(epaxos.Envelope) bool { return false }
	w.runFor(150 * time.Second) // the link needs 132 s
	w.checkSentOnce(1500 * 10 << 10)
}

// Rule L11: if a leader falls silent, its commands are recovered at once, whatever their size.
func TestLargeCommandOfSilentLeaderIsRecovered(t *testing.T) {
	w := newWAN(t, triangleTopology)
	w.runWriteLoad(time.Second, 0)
	w.writeBytes(0, "large", 4<<20)
	w.shouldDrop = func(e epaxos.Envelope) bool { return e.From == 1 }
	w.runFor(time.Second)
	require.Equal(t, w.replicas[0].HighestSlots(), w.replicas[1].Decided(), "violation of progress: the instance is undecided")
}

// Rule L15: a leader that cannot reach a quorum must not keep others from recovering its commands.
func TestLeaderWithoutQuorumDoesNotPostponeRecovery(t *testing.T) {
	w := newNarrowWAN(t, 5)
	w.shouldDrop = func(e epaxos.Envelope) bool { return e.To == 1 && e.From != 2 }
	w.write(0)
	w.runFor(15 * time.Second)
	require.NotZero(t, w.replicas[1].Stats().Recoveries, "violation of progress: the instance is not recovered")
}

func TestLostLargeCommandIsRepeatedSoon(t *testing.T) {
	w := newWAN(t, triangleTopology)
	w.shouldDrop = func(epaxos.Envelope) bool { return w.now == 0 }
	id := w.writeLarge(0)
	w.runFor(2 * time.Second)
	if w.answerCounts[id] != 1 {
		t.Errorf("violation of progress: the request has %d responses", w.answerCounts[id])
	}
}

func TestFetchReturnsTheLargestCommands(t *testing.T) {
	w := newWAN(t, triangleTopology)
	w.shouldDrop = func(e epaxos.Envelope) bool { return e.To == 3 && w.now == 0 }
	require.NoError(t, w.replicas[0].Propose(0, 1, epaxos.Request{Payload: make([]byte, 4<<20)}, writeFootprint("large")))
	w.turn(0)
	w.runFor(3 * time.Second)
	if w.replicas[2].Decided()[0] != 1 {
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

// Rule L2: the leader responds, but has not learned that the others have recovered its instance. A replica that has
// missed the decision must get it from one of them, because it does not recover what they have executed (rule L4).
func TestDecisionIsFetchedAlthoughItsLeaderLacksIt(t *testing.T) {
	w := newNarrowWAN(t, 5)
	unheard := func(e epaxos.Envelope) bool { return e.To == 1 && e.From != 2 }
	w.shouldDrop = func(e epaxos.Envelope) bool { return unheard(e) || e.To == 2 || e.From == 2 }
	w.write(0)
	w.runFor(15 * time.Second)
	decided := w.replicas[2].Decided()
	require.NotEqual(t, decided, w.replicas[1].Decided(), "the test shows nothing")
	for _, r := range w.replicas {
		r.NoteExecutedDurably(r.Decided())
	}
	w.shouldDrop = unheard
	w.runFor(time.Minute)
	require.Equal(t, decided, w.replicas[1].Decided(), "violation of progress: the instance is undecided")
}
