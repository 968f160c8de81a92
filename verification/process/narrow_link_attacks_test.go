package process

import (
	"encoding/json"
	"slices"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks fill a narrow link just before a global command (rule L17). The queries of longKeyGets take half of it.
func init() {
	beforeComparisons := func(longKeyCount int) flood {
		return flood{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
			probe := orExit(dialRaw(&a.profile, addr, attackerIP))
			second := orExit(dialRaw(&a.profile, a.profile.Endpoints[1], attackerIP))
			for ; ; time.Sleep(1500 * time.Millisecond) {
				requests := mostBytesInFlight(longKeyCount)
				time.Sleep(time.Until(nextComparison(probe).Add(-400 * time.Millisecond)))
				a.exchange(second, requests)
			}
		}}
	}
	attacks = append(attacks,
		attack{withComparisons + "link-windows", nil, []flood{beforeComparisons(0), longKeyGets.atSecond()}},
		attack{withComparisons + "link-deadline", nil, []flood{beforeComparisons(125), longKeyGets.atSecond()}},
		attack{withComparisons + "link-forwards", nil, []flood{
			commands(16, func(*rawConn) wire.Op { return deleteOf("a/hot") }).atFirst(),
			{conns: 1, firstOnly: true, run: (*attacker).forwardBeforeComparisons}, longKeyGets.atSecond(),
		}},
		attack{oneDown + "link-renewal", nil, []flood{
			{conns: 1, firstOnly: true, run: (*attacker).hurryRenewal}, longKeyGets.atSecond(),
		}},
	)
}

// mostBytesInFlight returns two requests of 6 MiB that write nothing. The first is a read that becomes a command, so
// they have different windows. Keys cross a link twice.
func mostBytesInFlight(longKeyCount int) []wire.ClientRequest {
	large := wire.Compare{Target: wire.CompareValue, Relation: wire.Equal, Key: []byte("a/"), Value: randomValue()[:960<<10]}
	gets := txn(5, func(int) wire.Op { return get(randomKey(4000)) })
	gets.Compares = []wire.Compare{large, large}
	values := txn(4, func(int) wire.Op { return put(randomKey(16), (1020-longKeyCount)<<10) })
	keys := txn(longKeyCount, func(int) wire.Op { return put(randomLongKey(), 0) })
	puts := wire.Op{Kind: wire.OpTxn, Else: append(values.Then, keys.Then...)}
	return []wire.ClientRequest{read(wire.Linearizable, gets), command(puts)}
}

// zeros writes nothing and takes almost nothing of a link, but all replicas retain 120 KiB. Four fit the reserve.
func zeros() wire.ClientRequest {
	op := wire.Op{Kind: wire.OpPut, Key: []byte(randomKey(16)), Value: make([]byte, 120<<10)}
	return command(wire.Op{Kind: wire.OpTxn, Else: []wire.Op{op}})
}

// hurryRenewal stops just below the limit for a renewal, and sends large commands to the second replica. Further zeros
// then cause the renewal, and end its quiescence early.
func (a *attacker) hurryRenewal(addr string) {
	dial := func(addr string) *rawConn { return orExit(dialRaw(&a.profile, addr, attackerIP)) }
	first, second := dial(addr), dial(a.profile.Endpoints[1])
	for range 2 { // the status may be old
		for left := 61<<20 - int(statusOf(first).RetainedBytes); left > 0; left -= 8 * 135 << 10 {
			if a.exchange(first, requestsOf(8, func(int) wire.ClientRequest { return zeros() })); left < 2<<20 {
				break
			}
		}
		time.Sleep(700 * time.Millisecond)
	}
	go a.exchange(second, mostBytesInFlight(0))
	time.Sleep(100 * time.Millisecond)
	for range 8 {
		go func() {
			for c := dial(addr); ; {
				a.exchange(c, []wire.ClientRequest{zeros()})
			}
		}()
	}
	time.Sleep(time.Hour)
}

func statusOf(c *rawConn) (s clients.Status) {
	_ = json.Unmarshal(orExit(c.call(wire.ClientRequest{Kind: wire.RequestStatus})), &s) // the attack then misses
	return s
}

// forwardBeforeComparisons fills the link from the second replica to the first with forwards, which no quiescence
// counts. In its final stage, it adds keep-alives, which wait behind them. The comparison depends on these.
func (a *attacker) forwardBeforeComparisons(addr string) {
	dial := func(addr string) *rawConn { return orExit(dialRaw(&a.profile, addr, attackerIP)) }
	at := a.profile.Endpoints[1]
	probe, second, alive, steady := dial(addr), dial(at), dial(at), dial(at)
	var number atomic.Uint64
	forward := func(bytes int) wire.ClientRequest {
		r := command(wire.Op{Kind: wire.OpTxn, Else: []wire.Op{put("a/hot", bytes)}})
		r.Session, r.Number = epaxos.SessionID{1}, number.Add(1)
		return r
	}
	for range 2 { // this grows the window for contended commands
		a.exchange(second, slices.Repeat([]wire.ClientRequest{command(deleteOf("a/w"))}, 4000))
		a.exchange(second, slices.Repeat([]wire.ClientRequest{command(deleteOf("a/hot"))}, 2))
	}
	go func() {
		for ; ; time.Sleep(500 * time.Millisecond) {
			a.exchange(steady, []wire.ClientRequest{forward(0)})
		}
	}()
	for ; ; time.Sleep(time.Second) {
		requests := requestsOf(68, func(int) wire.ClientRequest { return forward(30 << 10) })
		time.Sleep(time.Until(nextComparison(probe).Add(-50 * time.Millisecond)))
		time.AfterFunc(380*time.Millisecond, func() {
			for range 40 {
				_ = alive.send(sessionOp(epaxos.SessionID([]byte(randomKey(16))), wire.SessionKeepAlive, 0))
				time.Sleep(10 * time.Millisecond)
			}
		})
		a.exchange(second, requests)
	}
}
