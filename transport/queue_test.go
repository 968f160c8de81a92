package transport

import (
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

func newConnectedQueue(commandBytesMax int) *queue {
	q := newQueue(commandBytesMax)
	q.connect()
	return q
}

// pushText queues a body that repeats a letter.
func pushText(t *testing.T, q *queue, class Class, letter string, n int) {
	t.Helper()
	require.True(t, q.push(Flow{Class: class}, []byte(strings.Repeat(letter, n))))
}

// takeLetters empties the queue, and returns the first letter of each piece.
func takeLetters(q *queue, pieceBytes int) (letters string) {
	for q.entryCount > 0 {
		for _, p := range q.take(nil, 0, pieceBytes) {
			letters += string(p.data[:1])
		}
	}
	return letters
}

func TestOrderOfTheClasses(t *testing.T) {
	q := newConnectedQueue(1 << 20)
	pushText(t, q, Bulk, "b", 2000)
	pushText(t, q, Large, "L", 3000)
	pushText(t, q, Large, "M", 2000)
	for range 5 {
		pushText(t, q, Small, "s", 497)
	}
	pushText(t, q, Control, "c", 10)
	require.Equal(t, "cLssLssLsMMbb", takeLetters(q, 1000))
}

func TestUsersTakeTurnsOnALink(t *testing.T) {
	for _, class := range []Class{Query, Small, Large} {
		q := newConnectedQueue(1 << 20)
		for range 6 {
			q.push(Flow{class, "a"}, []byte(strings.Repeat("a", 497)))
		}
		q.push(Flow{class, "b"}, []byte(strings.Repeat("b", 2000)))
		pushText(t, q, Barrier, "|", 10)
		q.push(Flow{Small, "c"}, []byte("c"))
		require.EqualValues(t, 2000+entryOverheadBytes, q.flowBytes(Flow{class, "b"}))
		require.Equal(t, "aabcaabaa|", takeLetters(q, 1000), "class %d", class)
	}
}

func TestFlowsOfAUserShareItsTurns(t *testing.T) {
	q := newConnectedQueue(1 << 20)
	for i, class := range []Class{Query, Small, Large} {
		q.push(Flow{class, "a"}, []byte(strings.Repeat("qsl"[i:i+1], 9000)))
	}
	pushText(t, q, Large, "-", 9000)
	require.Equal(t, "q-s-l-q-s-l-", takeLetters(q, 1000)[:12])
}

func TestRefilledFlowsGetNoFurtherTurns(t *testing.T) {
	for _, bodyBytes := range []int{300, 900, 1000} {
		q, taken := newConnectedQueue(8<<20), map[byte]int{}
		q.push(Flow{Large, "a"}, []byte(strings.Repeat("l", 1<<20)))
		pushText(t, q, Large, "-", 1<<20)
		for range 500 {
			for _, flow := range []Flow{{Query, "a"}, {Small, "a"}} {
				if q.flowBytes(flow) == 0 {
					q.push(flow, []byte(strings.Repeat("s", bodyBytes)))
				}
			}
			for _, p := range q.take(nil, 0, 1000) {
				taken[p.data[0]] += len(p.data)
			}
		}
		require.Less(t, taken['s']+taken['l'], taken['-']*7/4, "bodies of %d bytes", bodyBytes)
		require.Greater(t, taken['l'], taken['s']/3, "the large body of the same user must not starve")
	}
}

func TestAFullFlowLeavesRoomForOtherUsers(t *testing.T) {
	const limit, bodyBytes = queryQueueBytes, 1024 - entryOverheadBytes
	for _, class := range []Class{Query, Small, Large} {
		q := newConnectedQueue(limit)
		fill := func(user string) int {
			for q.push(Flow{class, user}, make([]byte, bodyBytes)) {
			}
			return int(q.flowBytes(Flow{class, user}))
		}
		require.Equal(t, []int{limit, limit / 4, 0, limit}, []int{fill("a"), fill("b"), fill("c"), fill("a")})
	}
}

func TestBodiesOfManyUsersFitIntoTheReceiver(t *testing.T) {
	q, r := newConnectedQueue(64<<20), reassembler{bodyBytesMax: wire.PeerFrameBytesMax}
	missing := 0
	for q.push(Flow{Large, strconv.Itoa(missing)}, make([]byte, 4<<20)) {
		missing++
	}
	for q.entryCount > 0 {
		for _, p := range q.take(nil, 0, 16<<10) {
			if body, _ := r.add(p.pieceHeader, p.data); body != nil {
				missing--
			}
		}
	}
	require.Zero(t, missing)
	require.Zero(t, q.partlyTakenBytes)
}

func TestShortBodiesDoNotWaitForLongOnes(t *testing.T) {
	q := newConnectedQueue(8 << 20)
	for _, user := range []string{"a", "b"} {
		q.push(Flow{Large, user}, []byte(strings.Repeat(user, longSplitBytesMax/2)))
	}
	pushText(t, q, Large, "v", 32<<10)
	require.Equal(t, "abvabvab", takeLetters(q, 16<<10)[:8])
	for _, user := range []string{"a", "b", "c", "d"} {
		q.push(Flow{Large, user}, []byte(strings.Repeat(user, shortBodyBytesMax)))
	}
	pushText(t, q, Small, "v", 32<<10)
	require.Equal(t, "abcdvabcdv", takeLetters(q, 16<<10)[:10])
}

func TestFlowThatWaitsForRoomKeepsItsPlace(t *testing.T) {
	const pieceBytes = longSplitBytesMax / 6
	q := newConnectedQueue(64 << 20)
	for _, user := range []string{"a", "b", "a", "b"} {
		q.push(Flow{Large, user}, []byte(strings.Repeat(user, longSplitBytesMax/2)))
	}
	pushText(t, q, Large, "w", 2*pieceBytes)
	q.push(Flow{Large, "c"}, []byte(strings.Repeat("c", longSplitBytesMax/2)))
	for range 3 {
		pushText(t, q, Small, "s", pieceBytes)
	}
	// The turns of s must not move w, which has the same user, behind c. So w begins when the first body of a has ended.
	require.Equal(t, "absabsaw", takeLetters(q, pieceBytes)[:8])
}

func TestControlWaitsForOnePiece(t *testing.T) {
	q := newConnectedQueue(1 << 20)
	pushText(t, q, Large, "L", 3000)
	require.Len(t, q.take(nil, 0, 1000), 1)
	pushText(t, q, Control, "c", 10)
	require.Equal(t, "cLL", takeLetters(q, 1000))
}

func TestBarrierLeavesAfterEarlierBodiesExceptBulk(t *testing.T) {
	q := newConnectedQueue(1 << 20)
	pushText(t, q, Bulk, "b", 10)
	pushText(t, q, Large, "L", 3000)
	pushText(t, q, Barrier, "|", 10)
	pushText(t, q, Large, "M", 10)
	pushText(t, q, Small, "s", 10)
	require.Equal(t, "LsLL|Mb", takeLetters(q, 1000))

	pushText(t, q, Small, "s", 10)
	q.take(nil, 3, 1000)
	pushText(t, q, Barrier, "|", 10)
	require.Equal(t, &laneCounts{0: 7, 3: 1}, q.take(nil, 1, 1000)[0].barrierFrameCounts)
}

func TestAFullClassLeavesRoomForTheOthers(t *testing.T) {
	const commandBytes, bodyBytes = 1 << 20, 1024 - entryOverheadBytes
	q := newConnectedQueue(commandBytes)
	for _, step := range []struct {
		class Class
		want  int64
	}{
		{Bulk, bulkQueueBytes}, {Large, commandBytes}, {Small, commandBytes / 4},
		{Barrier, barrierQueueBytes}, {Control, controlQueueBytesMax}, {Query, queryQueueBytes},
	} {
		for q.push(Flow{Class: step.class}, make([]byte, bodyBytes)) {
		}
		require.Equal(t, step.want, q.bytes(step.class), "class %d", step.class)
	}
	takeLetters(q, 1000)
	require.Empty(t, q.flows)
	pushText(t, q, Large, "L", 5*commandBytes) // otherwise it could never be sent
}

func TestADisconnectedQueueIsShort(t *testing.T) {
	q := newConnectedQueue(8 << 20)
	pushText(t, q, Large, "L", 1<<20)
	q.take(nil, 0, 1000)
	pushText(t, q, Small, "s", 10)
	require.Equal(t, 2, q.disconnect())
	require.False(t, q.push(Flow{Class: Large}, make([]byte, disconnectedQueueBytesMax)))
	pushText(t, q, Small, "t", 10)
	q.connect()
	require.Equal(t, "t", takeLetters(q, 1000))
}

func TestBacklogIsTheTimeWithEntries(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		q := newConnectedQueue(1 << 20)
		time.Sleep(time.Hour)
		pushText(t, q, Small, "s", 10)
		time.Sleep(time.Second)
		require.Equal(t, time.Second, q.takeBusyTime())
		time.Sleep(time.Minute)
		takeLetters(q, 1000)
		time.Sleep(time.Hour)
		require.Equal(t, time.Minute, q.takeBusyTime())
	})
}

func TestPieceSizeFollowsTheRate(t *testing.T) {
	require.Equal(t, pieceBytesMin, pieceBytesFor(20_000, 100*time.Millisecond))
	require.Equal(t, 24_000, pieceBytesFor(600_000, 100*time.Millisecond))
	require.Equal(t, pieceBytesMax, pieceBytesFor(100_000, 200*time.Microsecond))
	require.Equal(t, pieceBytesMax, pieceBytesFor(100_000, 0))
}

func TestBacklogIsAQuarterOfTheQueue(t *testing.T) {
	const queueBytes = 1 << 20
	h, q := &Host{}, newQueue(queueBytes)
	h.peerTable.Store(&peerTable{peers: map[epaxos.ReplicaID]*peer{2: {queue: q}}})
	q.connect()
	for _, class := range []Class{Bulk, Small, Large} {
		require.False(t, h.IsBacklogged(2))
		q.push(Flow{Class: class}, make([]byte, queueBytes/8))
	}
	require.True(t, h.IsBacklogged(2))
	require.False(t, h.IsBacklogged(3))
}
