package process

import (
	"context"
	"flag"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/internal/wire"
)

var (
	victimQueueFlag = flag.Int("victim-queue", 0, "the victim of TestIsolation has deleted this many thousand items of a queue")
	victimPeeksFlag = flag.Int("victim-peeks", 0, "it reads the head of this queue so often per second, at the first replica")
)

// These attacks change the known gaps all the time, while the long reads of the victim wait for their turn.
func init() {
	garbage := txn(1, func(int) wire.Op { return listOf("a/g/") })
	garbage.Compares = slices.Repeat([]wire.Compare{{Target: wire.CompareValue, Relation: wire.NotEqual, Key: []byte("a/large")}}, 7)
	reads := func(depth int, op wire.Op) flood {
		return flood{conns: 1, depth: depth, firstOnly: true, request: always(read(wire.Stale, op))}
	}
	floods := []flood{reads(32, garbage), reads(64, listOf("a/g/"))}
	saves := flood{conns: 1, firstOnly: true, run: (*attacker).saveOften}
	attacks = append(attacks,
		attack{"lost-gaps", putOldVersion, floods},
		attack{"lost-gaps-and-saves", putOldVersion, append(floods, saves)},
	)
}

// saveOften takes short snapshots, each of which saves a changed state.
func (a *attacker) saveOften(addr string) {
	for c := orExit(dialRaw(&a.profile, addr, attackerIP)); ; {
		a.exchange(c, []wire.ClientRequest{command(put("a/saved", 8)), snapshotRequest(time.Millisecond)})
	}
}

// putOldVersion leaves a long key with an old version, behind which each scan finds the same gap again.
func putOldVersion(c *rawConn) {
	putLargeValue(c)
	for range 2 {
		mustDo(c, command(put("a/g/"+strings.Repeat("x", wire.KeyMax-4), 1)))
		mustDo(c, snapshotRequest(time.Hour))
	}
}

func peekRequest() wire.ClientRequest {
	op := listOf("v-queue/")
	op.Limit = 1
	return read(wire.Linearizable, op)
}

// prepareQueue writes and deletes the items of -victim-queue, and lets the replica find their gap.
func prepareQueue(t *testing.T, c *rawConn) {
	for _, kind := range []wire.OpKind{wire.OpPut, wire.OpDelete} {
		for n := range *victimQueueFlag {
			require.NoError(t, c.do(command(txn(1000, func(i int) wire.Op {
				return wire.Op{Kind: kind, Key: fmt.Appendf(nil, "v-queue/%08d", n*1000+i)}
			}))))
		}
	}
	require.NoError(t, c.do(command(put("v-queue/last", 8))))
	for range 2 {
		time.Sleep(time.Second)
		began := time.Now()
		require.NoError(t, c.do(peekRequest()))
		t.Logf("peek in ms: %d", time.Since(began).Milliseconds())
	}
}

// peekSteadily does not wait for answers. The probe "range" shares their queue, and so measures their delay.
func peekSteadily(ctx context.Context, c *rawConn) {
	go func() { _, _ = io.Copy(io.Discard, c.stream) }() // send fails too
	for ticks := time.Tick(time.Second / time.Duration(*victimPeeksFlag)); ctx.Err() == nil && c.send(peekRequest()) == nil; {
		<-ticks
	}
}
