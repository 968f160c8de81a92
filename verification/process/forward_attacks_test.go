package process

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// multiplyCopies fills the queue of the first replica with copies of forwarded requests. Both other replicas forward
// the same request IDs, so each copy that the home executes answers two requests, which become two new copies.
func (a *attacker) multiplyCopies(string) {
	began := time.Now()
	dial := func(i int) *rawConn { return orExit(dialRaw(&a.profile, a.profile.Endpoints[i], attackerIP)) }
	repeat := func(i, depth int, pause, until time.Duration, op wire.Op) {
		for c := dial(i); time.Since(began) < until; time.Sleep(pause) {
			_ = c.send(slices.Repeat([]wire.ClientRequest{command(op)}, depth)...) // receive fails too
			for range depth {
				orExit(c.receive())
			}
		}
	}
	hot := deleteOf("a/")
	ranged := wire.Op{Kind: wire.OpTxn, Else: []wire.Op{hot, {Kind: wire.OpRange, Key: []byte("a/"), End: []byte("a/0")}}}
	wide := wire.Op{Kind: wire.OpTxn, Else: txn(250, func(i int) wire.Op { return deleteOf(fmt.Sprint("a/s", i)) }).Then}
	repeat(0, 4000, 0, 3*time.Second, deleteOf("a/w")) // grows the window for contended commands
	go repeat(0, 2, 0, time.Hour, wide)                // makes the first replica the common home
	go repeat(1, 1, time.Second, time.Hour, wide)
	go repeat(1, 1, 0, 5*time.Second, ranged)
	repeat(0, 16, 0, 5*time.Second, ranged) // and the home of the range
	ops := append(slices.Repeat([]wire.Op{hot}, 19), ranged)
	go a.reuseRequestIDs(dial(1), ops)
	go a.reuseRequestIDs(dial(2), ops)
	time.Sleep(22 * time.Second)
	repeat(0, 4000, 0, time.Hour, hot)
}

// reuseRequestIDs keeps most of a fixed set of requests in flight.
func (a *attacker) reuseRequestIDs(c *rawConn, ops []wire.Op) {
	const idCount, depth = 560, 480
	free, sent := rand.Perm(idCount), map[uint64]int{}
	for {
		var batch []wire.ClientRequest
		for len(sent) < depth {
			k := rand.IntN(len(free))
			r := command(ops[free[k]%len(ops)])
			r.Session, r.Number = epaxos.SessionID{1}, uint64(free[k]+1)
			batch = append(batch, r)
			sent[c.lastID+uint64(len(batch))] = free[k]
			free = slices.Delete(free, k, k+1)
		}
		_ = c.send(batch...) // receive fails too
		for range 8 {
			id := orExit(c.receive()).ID
			free = append(free, sent[id])
			delete(sent, id)
			a.applied.Add(1)
		}
	}
}

// behindForwards fills the link from the second replica to the first with forwarded requests. The commands of f wait
// behind these, but commit over the other link. It needs -nice=0.
func behindForwards(f flood) []flood {
	return []flood{
		commands(16, func(*rawConn) wire.Op { return deleteOf("a/hot") }).atFirst(), // makes this replica the home
		flood{conns: 1, run: (*attacker).contendOnce}.atSecond(),
		flood{conns: 1, run: (*attacker).repeatRequests}.atFirst().during(2*time.Second, time.Hour),
		flood{conns: 1, run: (*attacker).repeatRequests}.atSecond().during(2*time.Second, time.Hour),
		longKeyGets.atSecond().during(2*time.Second, time.Hour),
		f.atSecond().during(2*time.Second, time.Hour),
	}
}

func keepAlivesEvery(interval time.Duration) flood {
	return steadily(interval, func(time.Time) []wire.ClientRequest {
		return []wire.ClientRequest{sessionOp(epaxos.SessionID([]byte(randomKey(16))), wire.SessionKeepAlive, 0)}
	})
}

// shortKeyTxns has commands whose announcements take several times their size.
func shortKeyTxns(keyCount int) flood {
	return commands(500, func(*rawConn) wire.Op {
		deletes := txn(keyCount, func(int) wire.Op { return deleteOf(fmt.Sprintf("a/%03x", rand.IntN(4096))) })
		return wire.Op{Kind: wire.OpTxn, Else: deletes.Then}
	})
}

func (a *attacker) contendOnce(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	for range 5 {
		mustDo(c, command(deleteOf("a/hot")))
	}
	select {}
}

// repeatRequests keeps a fixed set of requests open. Each copy that the home executes also ends the request at the
// sender, whose Forward is still in the queue.
func (a *attacker) repeatRequests(addr string) {
	c, numberByID := orExit(dialRaw(&a.profile, addr, attackerIP)), map[uint64]uint64{}
	send := func(number uint64) {
		r := command(wire.Op{Kind: wire.OpPut, Key: []byte("a/hot"), Value: make([]byte, 30<<10)})
		r.Session, r.Number = epaxos.SessionID{1}, number
		_ = c.send(r) // receive fails too
		numberByID[c.lastID] = number
	}
	for number := range uint64(24) {
		send(number + 1)
	}
	for {
		r := orExit(c.receive())
		a.applied.Add(1)
		send(numberByID[r.ID])
		delete(numberByID, r.ID)
	}
}
