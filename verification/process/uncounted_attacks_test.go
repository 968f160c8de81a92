package process

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/quic-go/quic-go"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks use requests that cost much more than the scheduler estimates, and rare states of the protocols.

func init() {
	attacks = append(attacks,
		attack{"sessionless-empties", nil, []flood{emptiesInUnknownSessions}},
		attack{oneDown + "sessionless-empties", nil, []flood{emptiesInUnknownSessions}},
		attack{"checkpoints", openRecordedSessions, []flood{checkpoints}},
		attack{"settled-packs", nil, []flood{{conns: 2, run: (*attacker).settleAndClose}}},
		attack{"folder-writes", putFolders, []flood{folderWrites, smallValuePuts}},
		attack{"overdue-txns", nil, overdueTxns},
		attack{"tiny-windows", putLargeValue, []flood{{conns: 100, run: (*attacker).readThroughTinyWindow}}},
		attack{"mutations", nil, []flood{mutations, randomRequests}},
		attack{withCrashes + "mutations", nil, []flood{mutations, randomRequests}},
	)
}

// emptiesInUnknownSessions count five bytes each as recent commands, and add two keys to the conflict index.
var emptiesInUnknownSessions = flood{conns: 2, depth: 4000, request: func(*rawConn) wire.ClientRequest {
	r := command(txn(0, nil))
	r.Session, r.Number = epaxos.SessionID([]byte(randomKey(16))), 1
	return r
}}

func openRecordedSessions(c *rawConn) {
	recordedSessions = openSessions(c, wire.SessionOpen, 2000, time.Hour)
}

func numberedOp(id epaxos.SessionID, kind wire.SessionOpKind, number uint64) wire.ClientRequest {
	op := wire.SessionOp{Kind: kind, Number: number}
	return wire.ClientRequest{Kind: wire.RequestSession, Session: id, Payload: wire.AppendSessionOp(nil, &op)}
}

// checkpoints each return a whole window of missing numbers.
var checkpoints = flood{conns: 4, depth: 1000, request: func(*rawConn) wire.ClientRequest {
	return numberedOp(oneOf(recordedSessions...), wire.SessionCheckpoint, 1<<62)
}}

// settleAndClose sends the closes of sessions together with the settles that fill them with packs of records.
func (a *attacker) settleAndClose(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	defer c.close()
	for {
		var closes []wire.ClientRequest
		for range 8 {
			var settles []wire.ClientRequest
			for _, id := range openSessions(c, wire.SessionOpen, 24, time.Minute) {
				for number := uint64(1); number <= wire.SessionWindow; number += 16 {
					settles = append(settles, numberedOp(id, wire.SessionSettle, number))
				}
				closes = append(closes, sessionOp(id, wire.SessionClose, 0))
			}
			a.exchange(c, settles)
		}
		a.exchange(c, closes)
	}
}

func putFolders(c *rawConn) {
	mustDo(c, command(txn(2500, func(i int) wire.Op { return put(fmt.Sprintf("a/f/%04d/%d", i/5, i%5), 0) })))
}

// folderWrites begin hundreds of scans on each event loop, each of which searches a footprint of 3,900 keys.
var folderWrites = commands(2, func(*rawConn) wire.Op {
	op := txn(wire.RangesMax, func(int) wire.Op {
		return wire.Op{
			Kind: wire.OpRange, Key: []byte("a/f/"), End: []byte("a/f0"), Options: wire.RangeKeys,
			Folders: wire.Folders{Separator: "/", Offset: 4},
		}
	})
	op.Else = txn(3900, func(int) wire.Op { return put(randomKey(16), 0) }).Then
	return op
})

// overdueTxns let all replicas propose the expiry of the same keys, for which the next writes and reads wait.
var overdueTxns = []flood{
	commands(4, func(*rawConn) wire.Op {
		first := rand.IntN(8) * 1000
		return txn(1000, func(i int) wire.Op {
			op := put(fmt.Sprintf("a/t/%0120d", first+i), 0)
			op.Expiry.TTLMillis = 1
			return op
		})
	}),
	{conns: 1, depth: 200, request: always(read(wire.Linearizable, wire.Op{
		Kind: wire.OpRange, Key: []byte("a/t/"), End: []byte("a/t0"), Limit: 1,
	}))},
	commands(2000, func(*rawConn) wire.Op { return deleteOf(fmt.Sprintf("a/t/%0120d", rand.IntN(8000))) }),
}

// readThroughTinyWindow makes the replica send large responses in frames of a few bytes.
func (a *attacker) readThroughTinyWindow(addr string) {
	socket := orExit(listenNear(addr, attackerIP))
	defer socket.Close()
	config := &quic.Config{InitialStreamReceiveWindow: 4, MaxStreamReceiveWindow: 4}
	conn, err := quic.Dial(context.Background(), socket, orExit(net.ResolveUDPAddr("udp", addr)), a.profile.TLS, config)
	if err != nil {
		return
	}
	defer conn.CloseWithError(0, "")
	c := &rawConn{}
	if c.stream, err = conn.OpenStream(); err != nil {
		return
	}
	a.connects.Add(1)
	hello := wire.ClientHello{FormatMin: wire.FormatMin, FormatMax: wire.Format}
	c.stream.Write(clientproto.AppendFrame(nil, func(b []byte) []byte { return wire.AppendClientHello(b, &hello) }))
	c.send(read(wire.Stale, wire.Op{Kind: wire.OpRange, Key: []byte("a/"), End: []byte("a0"), Options: wire.RangeKeys}))
	c.send(slices.Repeat([]wire.ClientRequest{{Kind: wire.RequestStatus}}, 30)...)
	io.Copy(io.Discard, bufio.NewReader(c.stream))
}

var mutations = flood{conns: 3, run: (*attacker).sendMutations}

// realTokens holds tokens from responses to polls of the whole prefix.
var realTokens struct {
	sync.Mutex
	watch [8][]byte
}

// sendMutations adds what sendRandomRequests lacks: real watch tokens that are slightly changed, the release of
// snapshots during their reads, wide transactions with overlapping ranges, and payloads with changed bytes.
func (a *attacker) sendMutations(addr string) {
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		time.Sleep(time.Second)
		return
	}
	defer c.close()
	a.connects.Add(1)
	for {
		requests := make([]wire.ClientRequest, 1+rand.IntN(40))
		for i := range requests {
			requests[i] = mutatedRequest(c)
			requests[i].TimeoutMicros = oneOf[uint64](2000, 100_000, 300_000)
		}
		go c.send(requests...)
		for range requests {
			r, err := c.receive()
			if err != nil {
				return
			}
			if r.Code != wire.CodeOK {
				a.failed.Add(1)
				continue
			}
			a.applied.Add(1)
			if w, err := wire.DecodeWatchResult(r.Result); err == nil {
				realTokens.Lock()
				realTokens.watch[rand.IntN(8)] = w.Token
				realTokens.Unlock()
			}
		}
	}
}

func mutatedRequest(c *rawConn) (r wire.ClientRequest) {
	knownIDs.Lock()
	snapshot := knownIDs.snapshot
	knownIDs.Unlock()
	switch n := rand.IntN(100); {
	case n < 35:
		return mutatedPoll()
	case n < 38:
		id, _ := wire.DecodeSnapshotID(snapshot)
		x := wire.SnapshotExtension{Snapshot: id, TTLMillis: oneOf[uint64](0, 1, 300)}
		return wire.ClientRequest{Kind: wire.RequestExtendSnapshot, Payload: wire.AppendSnapshotExtension(nil, x)}
	case n < 50:
		r = read(wire.SnapshotConsistency, txn(rand.IntN(100), func(int) wire.Op { return arbitraryOp(true) }))
		r.Token = snapshot
		return r
	case n < 56:
		reads := n < 52
		op := txn(oneOf(17, 70, 300), func(int) wire.Op {
			op := arbitraryOp(reads)
			if op.Value = op.Value[:min(len(op.Value), 100)]; !op.Kind.Ranged() && len(op.Key) < 100 {
				op.Key = append(op.Key, byte(rand.IntN(256)))
			}
			return op
		})
		if r = command(op); rand.IntN(2) == 0 {
			r.Session, r.Number = arbitrarySession(), arbitraryNumber()
		}
		return r
	}
	r = arbitraryRequest(c)
	r.Payload, r.Token = slices.Clone(r.Payload), slices.Clone(r.Token)
	if b := oneOf(r.Payload, r.Payload, r.Token); len(b) > 0 {
		b[rand.IntN(min(len(b), 60))] = oneOf(0, 1, 0x7f, 0x90, 0xc0, 0xc3, 0xff, byte(rand.IntN(256)))
	}
	return r
}

func mutatedPoll() wire.ClientRequest {
	poll := wire.WatchRequest{
		From: []byte("a/"), End: []byte("a0"), WithState: rand.IntN(2) == 0, BytesMax: oneOf[uint64](0, 1, 100), WaitMillis: 50,
	}
	realTokens.Lock()
	token, err := wire.DecodeWatchToken(oneOf(realTokens.watch[:]...))
	realTokens.Unlock()
	if columns := token.Delivered.Columns; err == nil && len(columns) > 0 && rand.IntN(8) > 0 {
		c := &columns[rand.IntN(len(columns))]
		near := max(c.Prefix, 40) - epaxos.Slot(rand.IntN(40))
		switch rand.IntN(5) {
		case 0:
			c.Prefix, c.Above = near, nil
		case 1:
			token.Partial = &wire.PartialInstance{Replica: c.Replica, Slot: near + 20, NextChange: uint32(arbitraryNumber())}
		case 2:
			token.Cursor = oneOf(nil, poll.From, poll.End, arbitraryKey())
		case 3:
			for i := range epaxos.Slot(oneOf(10, 15_000)) {
				token.Delivered.Add(c.Replica, near+42+2*i)
			}
		}
		poll.Token = wire.AppendWatchToken(nil, &token)
	}
	return wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)}
}
