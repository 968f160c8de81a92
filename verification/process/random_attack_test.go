package process

import (
	"bytes"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

var randomRequests = flood{conns: 3, run: (*attacker).sendRandomRequests}

// sendRandomRequests sends requests of all kinds on a few keys and sessions, with random deadlines, and disconnects.
func (a *attacker) sendRandomRequests(addr string) {
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		time.Sleep(time.Second)
		return
	}
	defer c.close()
	a.connects.Add(1)
	credits := make(chan struct{}, 1+rand.IntN(300))
	go func() {
		for {
			r, err := c.receive()
			if err != nil {
				return
			}
			if <-credits; r.Code != wire.CodeOK {
				a.failed.Add(1)
				continue
			}
			a.applied.Add(1)
			knownIDs.Lock()
			if s, err := wire.DecodeSessionResult(r.Result); err == nil && !s.ID.IsZero() {
				knownIDs.sessions[rand.IntN(8)] = s.ID
			} else if _, err := wire.DecodeSnapshotID(r.Result); err == nil {
				knownIDs.snapshot = r.Result
			}
			knownIDs.Unlock()
		}
	}()
	for end := time.After(rand.N(3 * time.Second)); ; {
		select {
		case <-end:
			return
		case credits <- struct{}{}:
			c.send(arbitraryRequest(c))
		}
	}
}

// knownIDs holds IDs from earlier responses, so that some requests are valid.
var knownIDs struct {
	sync.Mutex
	sessions [8]epaxos.SessionID
	snapshot []byte
}

func oneOf[T any](all ...T) T { return all[rand.IntN(len(all))] }

func arbitrarySession() epaxos.SessionID {
	knownIDs.Lock()
	defer knownIDs.Unlock()
	return oneOf(knownIDs.sessions[:]...)
}

func arbitraryNumber() uint64 {
	return oneOf(0, 1, 2, 1023, 1024, 1025, rand.Uint64N(50), rand.Uint64N(3000), rand.Uint64N(3000), 1<<63-1, 1<<64-1)
}

func arbitraryKey() []byte {
	if rand.IntN(30) == 0 {
		return append([]byte("a/"), bytes.Repeat([]byte{oneOf[byte](0, '/', 255)}, wire.KeyMax-2)...)
	}
	key := []byte("a/")
	for range rand.IntN(4) {
		key = append(key, oneOf[byte](0, '/', 'x', 255))
	}
	return key
}

func arbitraryEnd(key []byte) []byte {
	if end := arbitraryKey(); bytes.Compare(end, key) > 0 {
		return end
	}
	return []byte("a0")
}

func arbitraryOp(reads bool) wire.Op {
	op := wire.Op{Kind: wire.OpKind(1 + rand.IntN(int(wire.OpLast))), Key: arbitraryKey(), Rank: 1 + rand.Uint64N(3)}
	if reads || op.Kind == wire.OpTxn {
		op.Kind = oneOf(wire.OpGet, wire.OpGet, wire.OpRange)
	}
	op.Value = oneOf(nil, []byte("1"), []byte("9223372036854775807"), bytes.Repeat([]byte("0"), 64), randomValue()[:3000])
	if rand.IntN(100) == 0 {
		op.Value = randomValue()[:oneOf(100<<10, 256<<10, wire.ValueMax)]
	}
	op.Delta, op.End, op.Limit = int64(arbitraryNumber()), arbitraryEnd(op.Key), arbitraryNumber()
	if op.Kind == wire.OpRange {
		if op.Options = wire.RangeOptions(rand.IntN(3)); op.Options == wire.RangeKeys {
			op.Folders = wire.Folders{Separator: oneOf("", "/", "\xff", "\x00"), Offset: rand.Uint64N(5)}
		}
	}
	if op.Kind == wire.OpCompareAndSet {
		op.Compares = []wire.Compare{{Target: wire.CompareTarget(1 + rand.IntN(2)), Relation: wire.CompareRelation(1 + rand.IntN(6))}}
	}
	if op.Kind.Leasable() && rand.IntN(3) == 0 {
		op.Lease = arbitrarySession()
	}
	if op.Kind.Expirable() && rand.IntN(3) == 0 {
		op.Expiry = wire.Expiry{
			TTLMillis: oneOf[uint64](0, 1, 50, wire.TTLMillisMax), AtUnixMillis: arbitraryNumber() >> 1, Keep: rand.IntN(4) == 0,
		}
	}
	return op
}

func arbitraryTxn(reads bool) wire.Op {
	if rand.IntN(3) > 0 {
		return arbitraryOp(reads)
	}
	op := txn(oneOf(0, 0, 1, 2, 3, 30), func(int) wire.Op { return arbitraryOp(reads) })
	op.Else = txn(rand.IntN(2), func(int) wire.Op { return arbitraryOp(reads) }).Then
	for range rand.IntN(3) {
		key := arbitraryKey()
		op.Compares = append(op.Compares, wire.Compare{
			Key: key, End: arbitraryEnd(key), Target: wire.CompareTarget(1 + rand.IntN(int(wire.CompareLast))),
			Relation: wire.CompareRelation(1 + rand.IntN(6)), Version: arbitraryNumber(),
		})
	}
	return op
}

func arbitraryRequest(c *rawConn) (r wire.ClientRequest) {
	epoch := oneOf(0, 1, c.hello.Epoch, c.hello.Epoch, c.hello.Epoch+1)
	token := wire.ReadToken{HistoryID: c.hello.HistoryID, Epoch: epoch}
	for range oneOf(0, 1, 3, 3, 3, 3, 5) {
		token.Deps = append(token.Deps, epaxos.Slot(arbitraryNumber()))
	}
	snapshot := wire.AppendSnapshotID(nil, wire.SnapshotID{HistoryID: c.hello.HistoryID, Instance: epaxos.InstanceID{
		Epoch: max(epoch, 1), Replica: epaxos.ReplicaID(1 + rand.IntN(4)), Slot: epaxos.Slot(max(1, arbitraryNumber())),
	}})
	knownIDs.Lock()
	snapshot = oneOf(snapshot, knownIDs.snapshot)
	knownIDs.Unlock()
	switch n := rand.IntN(100); {
	case n < 50:
		if r = command(arbitraryTxn(n < 8)); rand.IntN(2) == 0 {
			r.Session, r.Number = arbitrarySession(), arbitraryNumber()
		}
	case n < 70:
		r = read(wire.Consistency(1+rand.IntN(4)), arbitraryTxn(true))
		if r.Token = wire.AppendReadToken(nil, &token); r.Consistency == wire.SnapshotConsistency {
			r.Token = snapshot
		}
	case n < 82:
		op := wire.SessionOp{
			Kind: wire.SessionOpKind(1 + rand.IntN(8)), Number: arbitraryNumber(), TTLMillis: arbitraryNumber(),
		}
		if op.Kind.Opens() || op.Kind == wire.SessionClose {
			op.Kind = oneOf(op.Kind, wire.SessionInspect, wire.SessionSettle, wire.SessionKeepAlive, wire.SessionSettle)
		}
		if r = (wire.ClientRequest{Kind: wire.RequestSession, Payload: wire.AppendSessionOp(nil, &op)}); !op.Kind.Opens() {
			r.Session = arbitrarySession()
		}
	case n < 95:
		r = arbitraryPoll(c, &token)
	case n < 96:
		r = snapshotRequest(oneOf(time.Millisecond, time.Second))
	case n < 98:
		r = wire.ClientRequest{Kind: wire.RequestInFlight, Payload: arbitraryKey()}
	default:
		r = wire.ClientRequest{
			Kind: wire.RequestKind(1 + rand.IntN(13)), Token: snapshot, Payload: oneOf(nil, []byte{0x92, 5, 0xc0}),
		}
	}
	r.TimeoutMicros = oneOf[uint64](1, 1000, 30_000, 200_000, 500_000)
	return r
}

func arbitraryPoll(c *rawConn, token *wire.ReadToken) wire.ClientRequest {
	poll := wire.WatchRequest{
		From: arbitraryKey(), WithState: rand.IntN(2) == 0, BytesMax: arbitraryNumber(), WaitMillis: 1 + rand.Uint64N(200),
	}
	poll.End = arbitraryEnd(poll.From)
	w := wire.WatchToken{
		HistoryID: c.hello.HistoryID, RangeHash: wire.RangeHash(poll.From, poll.End), Cursor: oneOf(nil, nil, poll.From, poll.End, arbitraryKey()),
	}
	w.Delivered.Epoch = token.Epoch
	for range rand.IntN(6) {
		first := epaxos.Slot(max(1, arbitraryNumber()>>1))
		w.Delivered.AddRange(epaxos.ReplicaID(1+rand.IntN(5)), first, max(first, epaxos.Slot(arbitraryNumber()>>1)))
	}
	if rand.IntN(3) == 0 {
		w.Partial = &wire.PartialInstance{
			Replica: epaxos.ReplicaID(1 + rand.IntN(5)), Slot: epaxos.Slot(max(1, arbitraryNumber()>>1)), NextChange: uint32(arbitraryNumber()),
		}
	}
	poll.Token = oneOf(nil, wire.AppendWatchToken(nil, &w), wire.AppendWatchToken(nil, &w))
	return wire.ClientRequest{
		Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll),
		Token: oneOf(nil, wire.AppendReadToken(nil, token)),
	}
}
