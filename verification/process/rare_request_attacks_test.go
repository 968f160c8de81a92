package process

import (
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// These attacks use kinds of requests that no other flood uses much.

func init() {
	attacks = append(attacks,
		attack{"large-settles", recordResults(wire.ValueMax), []flood{settles, retries}},
		attack{"medium-settles", recordResults(30 << 10), []flood{settles, retries}},
		attack{"in-flight-lists", nil, []flood{inFlightLists, addsAndReads, manyKeys}},
		attack{"unknown-leases", nil, []flood{unknownLeases(1, 254), unknownLeases(512, 512)}},
		attack{"state-watches", putLargeValues, []flood{stateWatches}},
		attack{"large-results", func(c *rawConn) { putLargeValues(c); recordResults(wire.ValueMax)(c) }, []flood{
			settles, retries, stateWatches, unread, largeTxns, longKeys, forbiddenControls,
		}},
		attack{"forbidden-controls", nil, []flood{forbiddenControls}},
	)
}

var recordedSessions []epaxos.SessionID

var failedSwap = wire.Op{
	Kind: wire.OpCompareAndSet, Key: []byte("a/large"),
	Compares: []wire.Compare{{Target: wire.CompareVersion, Relation: wire.Equal}},
}

func recordedRequest(id epaxos.SessionID) wire.ClientRequest {
	r := command(failedSwap)
	r.Session, r.Number = id, 1
	return r
}

// recordResults opens sessions that each have one result of the given size.
func recordResults(bytes int) func(*rawConn) {
	return func(c *rawConn) {
		mustDo(c, command(put("a/large", bytes)))
		recordedSessions = openSessions(c, wire.SessionOpen, min(100<<20/bytes, 1000), time.Hour)
		for _, id := range recordedSessions {
			mustDo(c, recordedRequest(id))
		}
	}
}

var (
	settles = flood{conns: 4, depth: 2000, request: func(*rawConn) wire.ClientRequest {
		op := wire.SessionOp{Kind: wire.SessionSettle, Number: 1}
		return wire.ClientRequest{
			Kind: wire.RequestSession, Session: oneOf(recordedSessions...), Payload: wire.AppendSessionOp(nil, &op),
		}
	}}
	retries = flood{conns: 2, depth: 2000, request: func(*rawConn) wire.ClientRequest {
		return recordedRequest(oneOf(recordedSessions...))
	}}
	inFlightLists = flood{conns: 2, depth: 64, request: always(wire.ClientRequest{
		Kind: wire.RequestInFlight, Payload: []byte("a/counter"),
	})}
	addsAndReads = commands(2000, func(*rawConn) wire.Op {
		return txn(2, func(i int) wire.Op {
			if i == 0 && rand.IntN(200) == 0 {
				return get("a/counter")
			}
			return wire.Op{Kind: wire.OpAdd, Key: []byte([]string{"a/counter", randomKey(16)}[i]), Delta: 1}
		})
	})
	stateWatches = flood{conns: 8, depth: 1000, request: func(*rawConn) wire.ClientRequest {
		from := fmt.Append(nil, "a/large/", rand.IntN(9))
		poll := wire.WatchRequest{From: from, End: []byte("a0"), WithState: true, BytesMax: 1}
		return wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)}
	}}
	forbiddenControls = flood{conns: 8, depth: 8, request: func(*rawConn) wire.ClientRequest {
		user := wire.User{Name: "x"}
		for range wire.PrefixesMax {
			user.Read = append(user.Read, strings.Repeat("r", wire.KeyMax))
			user.Write = append(user.Write, strings.Repeat("w", wire.KeyMax))
		}
		control := wire.Control{Kind: wire.ControlUser, User: &user}
		return wire.ClientRequest{Kind: wire.RequestControl, Payload: wire.AppendControl(nil, &control)}
	}}
)

func putLargeValues(c *rawConn) {
	for i := range 10 {
		mustDo(c, command(put(fmt.Sprint("a/large/", i), wire.ValueMax)))
	}
}

// unknownLeases puts keys with leases that do not exist, in both branches.
func unknownLeases(keys, leases int) flood {
	return commands(64, func(*rawConn) wire.Op {
		prefix := randomKey(16)
		op := txn(leases, func(i int) wire.Op {
			op := put(fmt.Sprint(prefix, i%keys), 0)
			op.Lease = epaxos.SessionID([]byte(randomKey(16)))
			return op
		})
		if keys > 1 {
			op.Else = txn(leases, func(i int) wire.Op {
				other := op.Then[i]
				other.Lease[0]++
				return other
			}).Then
		}
		return op
	})
}
