package process

import (
	"context"
	endian "encoding/binary"
	"flag"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/internal/wire"
)

var (
	victimIdleWatchesFlag = flag.Int("victim-idle-watches", 0, "the victim of TestIsolation also starts this many idle watches")
	victimConnsFlag       = flag.Int("victim-conns", 0, "the victim of TestIsolation also opens this many idle connections")
)

// These attacks take a whole share, and then only keep their connections alive.
func init() {
	attacks = append(attacks,
		attack{"idle-frames", holdIncompleteFrames, nil},
		attack{"idle-conns", holdAllConns, nil},
	)
}

// holdIncompleteFrames begins six of the largest requests at each replica.
func holdIncompleteFrames(first *rawConn) {
	for range 6 {
		for _, c := range dialAll(first) {
			orExit(c.stream.Write(append(endian.BigEndian.AppendUint32(nil, 4<<20-16<<10), make([]byte, 33<<10)...)))
		}
	}
	time.Sleep(300 * time.Millisecond)
}

func holdAllConns(first *rawConn) {
	for _, addr := range first.profile.Endpoints {
		for err := error(nil); err == nil; {
			_, err = dialRaw(first.profile, addr, attackerIP)
		}
	}
}

// startIdleLoad starts -victim-idle-watches and -victim-conns at one replica. They end with ctx.
func startIdleLoad(ctx context.Context, t *testing.T, worst *worstCase, running *sync.WaitGroup, victim *profile.Profile, addr string) {
	for range *victimConnsFlag {
		began := time.Now()
		c, err := dialRaw(victim, addr, victimIP)
		if worst.record("idle connection", began, err); err == nil {
			context.AfterFunc(ctx, c.close)
		}
	}
	if *victimIdleWatchesFlag > 0 {
		c, err := dialRaw(victim, addr, victimIP)
		require.NoError(t, err)
		context.AfterFunc(ctx, c.close)
		running.Go(func() { t.Logf("%d idle watches were refused", keepIdleWatches(c, "v-idle/", *victimIdleWatchesFlag)) })
	}
}

// keepIdleWatches watches keys that never change, until the connection ends. It does not repeat a refused poll.
func keepIdleWatches(c *rawConn, prefix string, count int) (refusals int) {
	keys, started := map[uint64][]byte{}, 0
	poll := func(key, token []byte) {
		keys[c.lastID+1] = key
		request := wire.WatchRequest{From: key, End: fmt.Appendf(nil, "%s\x00", key), Token: token}
		_ = c.send(wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &request)}) // receive fails too
	}
	for {
		if started < count { // the first poll of a watch does not wait
			poll(fmt.Appendf(nil, "%s%025d", prefix, started), nil)
			started++
		}
		r, err := c.receive()
		if err != nil {
			return refusals
		}
		if r.Code == wire.CodeOK {
			poll(keys[r.ID], orExit(wire.DecodeWatchResult(r.Result)).Token)
		} else {
			refusals++
		}
		delete(keys, r.ID)
	}
}
