package process

import (
	"context"
	"net"
	"slices"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

func init() {
	attacks = append(attacks, attack{"write-timeouts", putStuckValue, []flood{{conns: 1, run: (*attacker).alignTimeouts}}})
}

// With a limits.memory of 256 MiB, stuckConns unread responses of 23 pages each are 8 KiB below the limit for all clients.
const stuckConns, stuckValueBytes = 89, 184_000

func putStuckValue(c *rawConn) { mustDo(c, command(put("a/stuck", stuckValueBytes))) }

// alignTimeouts lets requests time out in the tick in which the write timeout of their connection ends. Their responses
// exceed the limit for unread responses. It needs -memory=256.
func (a *attacker) alignTimeouts(addr string) {
	const attempts, waitingReads = 10, 400
	const writeTimeout, deadlineGrace, startOfWrite = 30 * time.Second, 20 * time.Millisecond, 2 * time.Millisecond
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	waiting := futureReads.request(c)
	waiting.TimeoutMicros = uint64((writeTimeout - deadlineGrace + startOfWrite).Microseconds())
	began := time.Now()
	sleepUntil := func(d time.Duration) { time.Sleep(time.Until(began.Add(d))) }
	for i := range time.Duration(attempts) {
		sleepUntil(i * 1013 * time.Millisecond)
		a.blockWriter(addr, slices.Repeat([]wire.ClientRequest{waiting}, waitingReads))
	}
	sleepUntil(24 * time.Second)
	for range stuckConns - attempts {
		a.blockWriter(addr, nil)
	}
	for i := range time.Duration(attempts) { // replace the connection of each failed attempt
		sleepUntil(writeTimeout + i*1013*time.Millisecond + 400*time.Millisecond)
		a.blockWriter(addr, nil)
	}
	select {}
}

// blockWriter connects with a small receive window, sends requests, and never reads the value that it then asks for.
func (a *attacker) blockWriter(addr string, requests []wire.ClientRequest) {
	const window = 8 << 10
	config := &quic.Config{KeepAlivePeriod: time.Second, InitialStreamReceiveWindow: window, MaxStreamReceiveWindow: window}
	socket, remote := orExit(listenNear(addr, attackerIP)), orExit(net.ResolveUDPAddr("udp", addr))
	conn, err := quic.Dial(context.Background(), socket, remote, a.profile.TLS, config)
	if err != nil {
		a.failed.Add(1)
		return
	}
	a.connects.Add(1)
	c, hello := &rawConn{stream: orExit(conn.OpenStream())}, wire.ClientHello{FormatMin: wire.FormatMin, FormatMax: wire.Format}
	c.stream.Write(clientproto.AppendFrame(nil, func(b []byte) []byte { return wire.AppendClientHello(b, &hello) }))
	c.stream.Read(make([]byte, 1))
	c.send(append(requests, read(wire.Stale, get("a/stuck")))...)
}
