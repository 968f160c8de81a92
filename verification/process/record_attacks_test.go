package process

import (
	"fmt"
	"sync"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks delete 196,608 records with short requests, just before a command that interferes with everything.
func init() {
	var full fullSessions
	beforeList := flood{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
		conns := dialAll(orExit(dialRaw(&a.profile, addr, attackerIP)))
		time.Sleep(3 * time.Second)
		full.deleteRecords(a, conns)
	}}
	beforeRaise := flood{conns: 1, firstOnly: true, run: func(a *attacker, addr string) {
		probe := orExit(dialRaw(&a.profile, addr, attackerIP))
		conns := dialAll(probe)
		awaitQuiescence(probe)
		full.deleteRecords(a, conns)
	}}
	attacks = append(attacks,
		attack{withGlobals + "record-burst", func(c *rawConn) { full.prepare(c, 0) }, []flood{beforeList}},
		attack{"raise-record-burst", func(c *rawConn) { full.prepare(c, 66_000) }, []flood{beforeRaise}},
	)
}

// fullSessions holds, for each replica, sessions with as many records as possible.
type fullSessions [][]epaxos.SessionID

// prepare fills the sessions, deletes keys to cause a raise of the floor, and grows the windows.
func (f *fullSessions) prepare(c *rawConn, deleteCount int) {
	conns := dialAll(c)
	*f = make(fullSessions, len(conns))
	var running sync.WaitGroup
	for r, conn := range conns {
		running.Go(func() { (*f)[r] = fillSessionsWithRecords(conn, fmt.Sprint("a/", r, "/")) })
	}
	running.Wait()
	writeInParallel(c, deleteCount/250, func(n int) wire.Op {
		return txn(500, func(i int) wire.Op {
			key := fmt.Sprintf("a/d/x%06d", n*250+i/2)
			return []wire.Op{put(key, 0), deleteOf(key)}[i%2]
		})
	})
	time.Sleep(3 * time.Second)
	growCommandAndCheckpointWindows(conns)
	time.Sleep(6 * time.Second)
}

// deleteRecords closes half of the sessions and checkpoints the others. It never returns.
func (f *fullSessions) deleteRecords(a *attacker, conns []*rawConn) {
	for r, ids := range *f {
		go func() {
			time.Sleep(time.Duration(min(r, 1)) * 25 * time.Millisecond)
			a.exchange(conns[r], requestsOf(len(ids), func(i int) wire.ClientRequest {
				if i%2 == 0 {
					return sessionOp(ids[i], wire.SessionClose, 0)
				}
				return numberedOp(ids[i], wire.SessionCheckpoint, 1025)
			}))
		}()
	}
	time.Sleep(time.Hour)
}

// awaitQuiescence returns when a delete of a range is held back for three round trips of 70 ms (rule L17).
func awaitQuiescence(c *rawConn) {
	sentAt, answered := make(chan time.Time, 1<<16), make(chan bool, 1<<16)
	go func() {
		for n, err := 0, error(nil); err == nil; n++ {
			time.Sleep(10 * time.Millisecond)
			op := listOf(fmt.Sprint("a/p/", n, "/"))
			op.Kind = wire.OpDeleteRange
			sentAt <- time.Now()
			err = c.send(command(op))
		}
	}()
	go func() {
		for _, err := c.receive(); err == nil; _, err = c.receive() {
			answered <- true
		}
	}()
	for at := range sentAt {
		select {
		case <-answered:
		case <-time.After(time.Until(at.Add(205 * time.Millisecond))):
			return
		}
	}
}

// fillSessionsWithRecords returns 64 sessions with 1,024 records each, which are too long for a pack (rule O7).
func fillSessionsWithRecords(c *rawConn, prefix string) []epaxos.SessionID {
	putNumberedKeys(c, prefix, 1024, 70)
	ids := openSessions(c, wire.SessionOpen, 64, time.Hour)
	for _, id := range ids {
		mustDo(c, requestsOf(1024, func(i int) wire.ClientRequest { // a failed comparison returns the value
			request := command(wire.Op{Kind: wire.OpCompareAndSet, Key: fmt.Append(nil, prefix, i), Compares: []wire.Compare{{
				Target: wire.CompareVersion, Relation: wire.Equal, Version: 1 << 40,
			}}})
			request.Session, request.Number = id, uint64(1+i)
			return request
		})...)
	}
	return ids
}

func growCommandAndCheckpointWindows(conns []*rawConn) {
	var a attacker // it only counts the failures
	for _, c := range conns {
		for range 12 {
			a.exchange(c, requestsOf(32, func(int) wire.ClientRequest {
				key := randomKey(16)
				return command(txn(128, func(int) wire.Op { return deleteOf(key) }))
			}))
			a.exchange(c, requestsOf(600, func(int) wire.ClientRequest {
				return numberedOp(epaxos.SessionID([]byte(randomKey(16))), wire.SessionCheckpoint, 0)
			}))
		}
	}
}
