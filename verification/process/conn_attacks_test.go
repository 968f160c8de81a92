package process

import (
	"bytes"
	"math/rand/v2"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks keep the goroutines of many connections busy at once, each within its own limits.

// manyConns is about what a user may have with a limits.memory of 4 GiB.
const manyConns = 2000

func init() {
	write := command(put("a/large", 60<<10))
	onAll := func(r wire.ClientRequest) []flood {
		return []flood{{conns: manyConns, depth: 1, firstOnly: true, request: always(r)}}
	}
	attacks = append(attacks,
		attack{"conn-frames", func(c *rawConn) { sendEmptyFrames(c, 8) }, nil},
		attack{"conn-waves", func(c *rawConn) { sendEmptyFrames(c, 1) }, nil},
		attack{"conn-churn", nil, []flood{{conns: 110, run: (*attacker).sendEmptyFramesAndClose}}},
		attack{"conn-uploads", nil, onAll(wire.ClientRequest{Kind: wire.RequestPing, Payload: make([]byte, 30<<10)})},
		attack{"conn-downloads", func(c *rawConn) { mustDo(c, write) }, onAll(read(wire.Stale, get("a/large")))},
		attack{"conn-watches", nil, []flood{
			{conns: manyConns, firstOnly: true, run: (*attacker).watchOwnKeys},
			{conns: 1, depth: 1, firstOnly: true, request: func(*rawConn) wire.ClientRequest {
				time.Sleep(4 * time.Second)
				return write
			}},
		}},
	)
}

// emptyFrames fills a packet with empty STREAM frames. A connection has points for emptyFramePackets of them.
var emptyFrames = bytes.Repeat([]byte{0x0a, 0, 0}, 400)

const emptyFramePackets = 80

// sendEmptyFrames spends the points of many connections, with 20,000 packets per second. Each sends burst packets in
// its turn.
func sendEmptyFrames(c *rawConn, burst int) {
	const interval = 50 * time.Microsecond
	a := attacker{profile: *c.profile}
	var conns []*tappedConn
	for range manyConns {
		if t := a.dialTapped(c.addr, 0); t != nil {
			conns = append(conns, t)
		}
	}
	time.Sleep(2 * time.Second)
	for _, t := range conns {
		t.muted.Store(true)
		t.quic.CloseWithError(0, "")
	}
	for i, began := 0, time.Now(); i < emptyFramePackets*len(conns); i++ {
		time.Sleep(time.Until(began.Add(time.Duration(i) * interval)))
		conns[i/burst%len(conns)].sendFrames(emptyFrames...)
	}
}

// sendEmptyFramesAndClose gets new points by connecting again. All connections spend them at the same moments.
func (a *attacker) sendEmptyFramesAndClose(addr string) {
	const period = 6 * time.Second
	t := a.dialTapped(addr, 0)
	if t == nil {
		return
	}
	defer t.Close()
	time.Sleep(time.Until(time.Now().Add(period + 50*time.Millisecond).Truncate(period)))
	t.muted.Store(true)
	t.quic.CloseWithError(0, "")
	for range emptyFramePackets {
		t.sendFrames(emptyFrames...)
		time.Sleep(20 * time.Millisecond)
	}
	for range 5 {
		time.Sleep(period / 16)
		t.sendFrames(0x1d, 0, 0) // CONNECTION_CLOSE
	}
}

// watchOwnKeys is an ordinary watch.
func (a *attacker) watchOwnKeys(addr string) {
	time.Sleep(rand.N(12 * time.Second))
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		return
	}
	defer c.close()
	a.connects.Add(1)
	for poll := (wire.WatchRequest{From: []byte("a/"), End: []byte("a0"), WaitMillis: 30_000}); ; a.applied.Add(1) {
		body, err := c.call(wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)})
		if err != nil {
			return
		}
		poll.Token = orExit(wire.DecodeWatchResult(body)).Token
	}
}
