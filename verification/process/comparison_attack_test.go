package process

import (
	"encoding/json"
	"fmt"
	"io"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/epaxos/epaxos/clients"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

const (
	// withComparisons begins the names of attacks during which the replicas compare their states each comparePeriod.
	withComparisons = "compare-"
	comparePeriod   = 7 * time.Second
)

// These attacks collect short but slow requests for 15,000 sessions in a cycle, just before the regular comparison.
func init() {
	var unused unusedSessions
	burst := func(othersPerStep int, use func(lease epaxos.SessionID) wire.ClientRequest) []flood {
		return []flood{{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
			probe := orExit(dialRaw(&a.profile, addr, attackerIP))
			conns, more := dialAll(probe), dialAll(probe)
			began := nextComparison(probe).Add(-300 * time.Millisecond)
			for r, ids := range unused {
				go sendCycle([]*rawConn{conns[r], more[r]}, ids, []int{110, othersPerStep}[min(r, 1)], began, use)
			}
			time.Sleep(time.Hour)
		}}}
	}
	closeLease := func(lease epaxos.SessionID) wire.ClientRequest { return sessionOp(lease, wire.SessionClose, 0) }
	attacks = append(attacks,
		attack{withComparisons + "first-requests", func(c *rawConn) { unused.prepare(c, false) }, burst(45, firstPut)},
		attack{withComparisons + "closes", func(c *rawConn) { unused.prepare(c, true) }, burst(60, closeLease)},
	)
}

func putWithTTL(key string) wire.Op {
	op := put(key, 0)
	op.Expiry.TTLMillis = 3_600_000
	return op
}

// firstPut returns the first numbered request of a lease, which attaches a key with a TTL to it.
func firstPut(lease epaxos.SessionID) wire.ClientRequest {
	op := putWithTTL(fmt.Sprintf("a/%x", rand.Uint32N(1<<16)))
	op.Lease = lease
	request := command(op)
	request.Session, request.Number = lease, 1
	return request
}

// unusedSessions holds, for each replica, sessions and then as many leases. None has had a numbered request.
type unusedSessions [][]epaxos.SessionID

// prepare opens the sessions, grows the windows, and waits until the load no longer counts as heavy. With
// loadsRecords, requests that are refused for lack of timers make only their leader load the records of the sessions.
func (u *unusedSessions) prepare(c *rawConn, loadsRecords bool) {
	var a attacker // it only counts the failures
	conns := dialAll(c)
	*u = make(unusedSessions, len(conns))
	var running sync.WaitGroup
	for r, conn := range conns {
		running.Go(func() {
			for isFull := !loadsRecords; !isFull; {
				conn.send(command(txn(100, func(int) wire.Op { return putWithTTL(randomLongKey()) })))
				isFull = strings.Contains(orExit(conn.receive()).Detail, "TTL")
			}
			for _, kind := range []wire.SessionOpKind{wire.SessionOpen, wire.SessionGrantLease} {
				for range 4 {
					ids := openSessions(conn, kind, 950, time.Hour)
					if (*u)[r] = append((*u)[r], ids...); loadsRecords {
						a.exchange(conn, requestsOf(len(ids), func(i int) wire.ClientRequest { return firstPut(ids[i]) }))
					}
				}
			}
		})
	}
	running.Wait()
	time.Sleep(2 * time.Second)
	for _, c := range conns {
		for range 4 {
			a.exchange(c, requestsOf(32, func(int) wire.ClientRequest {
				key := randomKey(16)
				return command(txn(128, func(int) wire.Op { return deleteOf(key) }))
			}))
			id := epaxos.SessionID([]byte(randomKey(16)))
			a.exchange(c, requestsOf(3500, func(int) wire.ClientRequest { return numberedOp(id, wire.SessionSettle, 0) }))
		}
	}
	time.Sleep(8 * time.Second)
}

// nextComparison predicts a comparison that is at least a second away from the status, which any user may read.
func nextComparison(c *rawConn) time.Time {
	for lastUptime := int64(-1); ; time.Sleep(5 * time.Millisecond) {
		var s clients.Status
		err := json.Unmarshal(orExit(c.call(wire.ClientRequest{Kind: wire.RequestStatus})), &s)
		if isFresh := lastUptime >= 0 && s.UptimeMS != lastUptime; err == nil && isFresh && s.Comparison != nil {
			if left := comparePeriod - time.Duration(s.Comparison.AgeMS)*time.Millisecond; left > time.Second {
				return time.Now().Add(left)
			}
		}
		lastUptime = s.UptimeMS
	}
}

// sendCycle settles a request in perStep sessions and uses as many leases in each of 42 steps of 10 ms.
func sendCycle(
	conns []*rawConn, ids []epaxos.SessionID, perStep int, began time.Time, use func(epaxos.SessionID) wire.ClientRequest,
) {
	sessions, leases := ids[:len(ids)/2], ids[len(ids)/2:]
	steps := make([][]wire.ClientRequest, min(42, len(sessions)/perStep))
	for i := range len(steps) * perStep {
		step := &steps[i/perStep]
		if i%12 == 0 { // one lease ties the packed commands into a cycle
			link := put(randomKey(16), 0)
			link.Lease = epaxos.SessionID{1}
			*step = append(*step, command(link))
		}
		*step = append(*step, use(leases[i]), numberedOp(sessions[i], wire.SessionSettle, 1))
	}
	for _, c := range conns {
		go func() { _, _ = io.Copy(io.Discard, c.stream) }()
	}
	for n, step := range steps {
		time.Sleep(time.Until(began.Add(time.Duration(n) * 10 * time.Millisecond)))
		conns[n%len(conns)].send(step...)
	}
}
