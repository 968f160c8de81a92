package process

import (
	"bytes"
	"fmt"
	"io"
	"log"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/epaxos/epaxos/clients/profile"
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/clientproto"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/server"
)

// attack is what a user who may write the prefix "a/" does to a cluster, see TestIsolation.
type attack struct {
	name    string
	prepare func(c *rawConn) // writes the data that the floods need; may be nil
	floods  []flood
}

// oneDown begins the names of the attacks on a cluster whose third replica was killed.
const oneDown = "down-"

var attacks = []attack{
	{"none", nil, nil},
	{oneDown + "none", nil, nil},
	{"writes", nil, []flood{writes}},
	{"reconnects", putLargeValue, []flood{reconnects, unread.atFirst(), writes}},
	{"mixture", putLargeValue, []flood{longKeys, unread, newSessions}},
	{"deleted-keys", deleteKeys(30_000, 20), []flood{counts}},
	{"more-deleted-keys", deleteKeys(120_000, 60), []flood{counts}},
	{"cyclic-scans", deleteKeys(120_000, 60), []flood{cyclicCounts}},
	{"short-cyclic-scans", deleteKeys(14_336, 57), []flood{shortCyclicCounts}},
	{"deleted-reads", deleteKeys(60_000, 60_000), []flood{countingReads, writes}},
	{"unsaved-deletes", nil, []flood{{conns: 1, run: (*attacker).scanUnsavedDeletes}}},
	{"split-gaps", splitGaps, []flood{nestedDeletes}},
	{"displaced-gaps", deleteShortAndLongKeys, []flood{longGapReads, rotatingCounts.atFirst()}},
	{"newer-keys", snapshotThenDeleteKeys, []flood{snapshotCounts}},
	{"long-run", deleteKeys(600_000, 600_000), []flood{counts, snapshots}},
	{withGlobals + "long-run", pinLongRun, []flood{counts}},
	{"chain-renewal", prepareChain(750_000, expireLongKeys), []flood{coldChain}},
	{"chain-gaps", prepareChain(1_000_000, expireSteadily), []flood{coldChain, unknownKeepAlives}},
	{"chain-raise", raiseBehindChain, nil},
	{"keys-times-ranges", nil, []flood{{conns: 1, depth: 4, request: always(command(keysUnderRanges()))}}},
	{"tombstones", nil, []flood{tombstones}},
	{"short-tombstones", func(c *rawConn) { mustDo(c, snapshotRequest(time.Hour)) }, []flood{shortTombstones}},
	{"large-txns", nil, []flood{largeTxns}},
	{"medium-values", nil, []flood{mediumValues}},
	{"empty-txns", nil, []flood{mediumAndEmpty, longKeyGets}},
	{withOutage + "empty-txns", nil, []flood{emptyTxns}},
	{"slow-large-txns", deleteKeys(31_000, 31), []flood{slowLargeTxns}},
	{"unfinished-frames", nil, []flood{{conns: 32, run: (*attacker).beginFrame}}},
	{"three-flows", nil, []flood{largeTxns, longKeyGets, longKeepAlives}},
	{"steady-reads", nil, []flood{{conns: 1, run: (*attacker).readSteadily}}},
	{"small-values", nil, []flood{smallValuePuts}},
	{"long-key-gets", nil, []flood{longKeyGets}},
	{"many-keys", nil, []flood{manyKeys}},
	{"bursts", openManyLeases, []flood{{conns: 1, run: (*attacker).sendBursts}}},
	{"largest-txns", openLeasesAndDeleteKeys, largestAndDeletes},
	{withKeyLimit + "txns", openLeasesAndDeleteKeys, largestWithinKeyLimit},
	{"long-keys", nil, []flood{longKeys}},
	{"long-key-reads", nil, []flood{longKeys, longKeyReads}},
	{"ranges", nil, []flood{manyRanges}},
	{"nested-ranges", nil, []flood{nestedRanges, writes}},
	{"keys-under-ranges", nil, []flood{broadRanges, manyGets, singleGets}},
	{"range-walk", nil, []flood{rangeWalk{steps: 100, bursts: 1, puts: 4096, gets: 4096, atOnce: true}.flood()}},
	{oneDown + "range-walk", nil, []flood{rangeWalk{steps: 360, bursts: 3, puts: 4096}.flood()}},
	{"shrinking-txns", nil, []flood{shrinkingTxns()}},
	{"large-tokens", fillJournal(20_000), []flood{largeTokens}},
	{"many-segments", fillJournal(640_000), []flood{largeTokens}},
	{"long-journal", fillJournalWithLongKeys, []flood{longKeyPolls}},
	{"journal", putValuesForAppends, []flood{emptyAppends}},
	{"repeated-keys", nil, []flood{repeatedKeys}},
	{"long-errors", nil, []flood{longErrors}},
	{"full-leases", fillLeases, nil},
	{"many-leases", openManyLeases, []flood{putsInManyLeases(4000, 128), putsInManyLeases(100, wire.TxnLeaseOpsMax)}},
	{"clean-ups", fillLeasesBeyondTheCache, []flood{detachedKeys}},
	{oneDown + "clean-ups", fillLeasesBeyondTheCache, []flood{detachedKeys}},
	{"late-inspections", nil, []flood{{conns: 1, run: (*attacker).inspectLate}}},
	{"lease-history", leaveLongGaps, []flood{{conns: 1, firstOnly: true, run: (*attacker).inspectLongHistory}}},
	{"spanning-table", nil, []flood{spanningPuts()}},
	{"expiry-burst", nil, []flood{expiringAt(time.Now().Add(95 * time.Second))}},
	{"journal-fragments", fragmentWithJournal, unchangingFloods},
	{"fragments", nil, []flood{{conns: 1, firstOnly: true, run: (*attacker).fragmentHeap}}},
	{"silent-sessions", openSilentSessions, nil},
	{"silent-largest", openSilentSessions, []flood{largestWithoutLeases}},
	{"session-backlog", nil, sessionBacklog},
	{"full-sessions", closeFullSessions, nil},
	{"snapshots", deleteKeys(30_000, 20), []flood{snapshots, counts, writes}},
	{"pinned-versions", func(c *rawConn) { mustDo(c, snapshotRequest(time.Hour)) }, []flood{{conns: 1, run: (*attacker).addVersions}}},
	{"hot-key", func(c *rawConn) { mustDo(c, command(put("a/large", 255<<10))) }, []flood{hotKey, leasedKeys}},
	{"rewrites", putSmallValues, []flood{rewrites}},
	{"expiry", nil, []flood{expiringKeys, newSessions}},
	{"long-expiry", nil, []flood{longExpiringKeys}},
	{"failed-expiries", nil, []flood{{conns: 8, run: (*attacker).outrunExpiries}}},
	{"long-tombstones", deleteManyLongKeys, []flood{repeatedDeletes}},
	{"moved-values", leaveGarbageInValueLog, nil},
	{"moved-appends", putLongKeysAndLargeValues, []flood{appendsToLargeValues}},
	{"moved-overwrites", nil, []flood{longKeyOverwrites}},
	{"ttl-txns", nil, []flood{{conns: 1, run: (*attacker).putAndDeleteExpiring}}},
	{"watches", nil, []flood{watches, futureReads, writes}},
	{"connections", nil, []flood{pings, statuses}},
	{"short-frames", nil, []flood{invalidLargeReads, {conns: 100, firstOnly: true, run: (*attacker).pingBytewise}}},
	{"retired-ids", nil, []flood{{conns: 120, firstOnly: true, run: (*attacker).retireIDs}}},
	{"ping-frames", nil, []flood{{conns: 100, run: (*attacker).repeatPings}}},
	{"unacknowledged", putLargeValue, []flood{{conns: 6, firstOnly: true, run: (*attacker).stopAcknowledging}}},
	{"ack-history", nil, []flood{{conns: 40, firstOnly: true, run: (*attacker).scanHistory}}},
	{"hidden-scans", nil, []flood{{conns: 118, firstOnly: true, run: (*attacker).scanHiddenHistory}}},
	{"coalesced", nil, []flood{{conns: 110, firstOnly: true, run: (*attacker).coalescePackets}}},
	{"refusals", nil, []flood{forbidden, malformed}},
	{"large-chains", nil, []flood{largeChains}},
	{"large-chain-calls", nil, []flood{largeChainCalls}},
	{"slow-chains", nil, []flood{slowChains}},
	{"stalled-chains", nil, []flood{stalledChains}},
	{"calls", nil, []flood{longCalls}},
	{"invalid-bursts", openManyLeases, []flood{invalidTxns, {conns: 1, run: (*attacker).sendBursts}}},
	{"invalid-compressible", nil, []flood{
		invalidTxns, compressibleTxns(2, 4, wire.ValueMax-2048), compressibleTxns(64, 1, 30<<10), longCalls,
	}},
	{"call-bursts", nil, []flood{callBursts(`{"kind":"describe","plan":{"members":[`, "-1,", "1]}}")}},
	{"call-errors", nil, []flood{callBursts("{", `"plan":1,`, `"kind":"describe"}`)}},
	{"long-deleted-keys", deleteLongKeys, []flood{undeferredCounts}},
	{oneDown + "large-txns", nil, []flood{largeTxns}},
	{oneDown + "largest-txns", openLeasesAndDeleteKeys, largestAndDeletes},
	{oneDown + "random-requests", nil, []flood{randomRequests, largeTxns}},
	{oneDown + "versions", nil, []flood{{conns: 1, run: (*attacker).addVersions}}},
	{oneDown + "memory", putLargeValue, []flood{{conns: 1, run: (*attacker).holdSessions}, longTTLs, unread}},
	{oneDown + "slow-scans", prepareSlowScans, slowScans},
	{withRejoin + "appends", putBallast, []flood{ballastAppends}},
	{withRejoin + "versions", putBallast, []flood{chunkOverwrites}},
	{withRejoin + "small-keys", nil, []flood{smallNewKeys}},
	{"copies", nil, []flood{{conns: 1, firstOnly: true, run: (*attacker).multiplyCopies}}},
	{"forward-overflow", nil, behindForwards(keepAlivesEvery(20 * time.Millisecond))},
	{"announced-keep-alives", nil, behindForwards(keepAlivesEvery(time.Millisecond))},
	{"announced-txns", nil, behindForwards(shortKeyTxns(0))},
	{"announced-keys", nil, behindForwards(shortKeyTxns(25))},
	{withGlobals + "session-cycle", nil, []flood{sessionCycle}},
	{withGlobals + "key-cycle", nil, []flood{keyCycle}},
	{asReader + "windows", nil, []flood{queuedReads}},
	{"link-gaps", nil, []flood{gapsBehindLarge, longKeyGets}},
	{"one-voter", fillCacheOfOneVoter, []flood{scansAtOneVoter, steadyPuts}},
	{withGlobals + "one-voter", fillCacheOfOneVoter, []flood{scansAtOneVoter, steadyPuts}},
	{withGlobals + "medium-cycle", nil, []flood{sessionCycle, valuesInCycle, longKeyGets}},
	{"cycle-gaps", nil, []flood{sessionCycle}},
	{"slow-replica", deleteKeys(30_000, 20), []flood{ // the first replica has little time for what the others commit
		writes, longKeys, newSessions, counts, snapshots, watches.atFirst(), statuses.atFirst(),
	}},
	{"decode-shares", putLargeValueAndPin, append([]flood{wideDecodes.during(14*time.Second, time.Hour)}, allShares[:3]...)},
	{"all-shares", putLargeValueAndPin, allShares},
	{oneDown + "all-shares", putLargeValueAndPin, allShares},
	{"everything", func(c *rawConn) { putLargeValue(c); deleteKeys(30_000, 20)(c) }, []flood{
		reconnects, unread, writes, longKeys, newSessions, counts, largeTxns, snapshots, watches, statuses,
	}},
}

// flood sends requests without a pause, and connects again if it is disconnected.
type flood struct {
	conns   int // connections to each replica
	depth   int // requests in flight on each connection
	request func(c *rawConn) wire.ClientRequest

	run func(a *attacker, addr string) // replaces runOnce; may be nil

	firstOnly bool // whether it only attacks the first replica
	unread    bool // whether it never reads a response
}

// during returns a flood that only connects between two times after this call.
func (f flood) during(from, to time.Duration) flood {
	began, limited := time.Now(), f
	limited.run = func(a *attacker, addr string) {
		switch elapsed := time.Since(began); {
		case elapsed < from || elapsed > to:
		case f.run != nil:
			f.run(a, addr)
		default:
			a.runOnce(f, addr)
		}
		time.Sleep(probeInterval / 2)
	}
	return limited
}

func (f flood) atFirst() flood {
	f.firstOnly = true
	return f
}

// atSecond returns a flood that only attacks the second replica.
func (f flood) atSecond() flood {
	return flood{conns: f.conns, firstOnly: true, run: func(a *attacker, _ string) {
		if addr := a.profile.Endpoints[1]; f.run != nil {
			f.run(a, addr)
		} else {
			a.runOnce(f, addr)
		}
	}}
}

var (
	reconnects = flood{conns: 300, firstOnly: true}
	unread     = flood{conns: 16, depth: 64, unread: true, request: always(read(wire.Stale, get("a/large")))}
	pings      = flood{conns: 60, depth: 256, request: always(wire.ClientRequest{Kind: wire.RequestPing})}
	statuses   = flood{conns: 30, depth: 64, request: always(wire.ClientRequest{Kind: wire.RequestStatus})}
	forbidden  = flood{conns: 8, depth: 1024, request: always(command(put("v/forbidden", 1)))}
	malformed  = flood{conns: 8, depth: 4, request: always(wire.ClientRequest{
		Kind: wire.RequestCommand, Payload: make([]byte, 4<<20),
	})}
	newSessions = flood{conns: 2, depth: 1024, request: always(sessionOp(epaxos.SessionID{}, wire.SessionOpen, time.Second))}
	snapshots   = flood{conns: 1, depth: 16, request: always(snapshotRequest(time.Millisecond))}

	writes    = commands(1024, func(*rawConn) wire.Op { return put(randomKey(16), 64) })
	longKeys  = commands(256, func(*rawConn) wire.Op { return put(randomKey(wire.KeyMax), 1) })
	largeTxns = commands(2, func(*rawConn) wire.Op {
		return txn(4, func(int) wire.Op { return put(randomKey(16), wire.ValueMax-1024) })
	})
	// These fill the links between replicas with short messages.
	mediumValues   = commands(64, func(*rawConn) wire.Op { return put(randomKey(16), 30<<10) })
	smallValuePuts = commands(1024, func(*rawConn) wire.Op { return put(randomKey(16), 800) })
	longKeyGets    = flood{conns: 2, depth: 512, request: func(*rawConn) wire.ClientRequest {
		return read(wire.Linearizable, get(randomKey(1000)))
	}}
	longKeepAlives = flood{conns: 1, depth: 3000, request: func(*rawConn) wire.ClientRequest { // of unknown sessions
		op := wire.SessionOp{Kind: wire.SessionKeepAlive, Holder: randomKey(128)}
		id := epaxos.SessionID([]byte(randomKey(16)))
		return wire.ClientRequest{Kind: wire.RequestSession, Session: id, Payload: wire.AppendSessionOp(nil, &op)}
	}}
	mediumAndEmpty = commands(64, func(*rawConn) wire.Op {
		return txn(2*min(rand.IntN(8), 1), func(int) wire.Op { return put(randomKey(16), 15<<10) })
	})
	emptyTxns = commands(2048, func(*rawConn) wire.Op { return wire.Op{Kind: wire.OpTxn} })
	manyKeys  = commands(4, func(*rawConn) wire.Op { // as many as a request may have
		return txn(4000, func(int) wire.Op { return put(randomKey(16), 1) })
	})
	hotKey = commands(1024, func(*rawConn) wire.Op { // each copies a large value
		return wire.Op{Kind: wire.OpAppend, Key: []byte("a/large")}
	})
	// They all interfere through their lease, which has no limit per key.
	leasedKeys = commands(1024, func(c *rawConn) wire.Op {
		if c.lease.IsZero() {
			c.openLease()
		}
		op := put(randomKey(128), 1)
		op.Lease = c.lease
		return op
	})
	expiringKeys = commands(64, func(*rawConn) wire.Op { // all expire at the same times
		return txn(128, func(int) wire.Op {
			op := put(randomKey(16), 1)
			op.Expiry.TTLMillis = uint64(4000 - time.Now().UnixMilli()%4000)
			return op
		})
	})
	longExpiringKeys = commands(4, func(*rawConn) wire.Op {
		return txn(16, func(int) wire.Op {
			op := put(randomLongKey(), 1)
			op.Expiry.TTLMillis = uint64(9000 - time.Now().UnixMilli()%9000)
			return op
		})
	})
	counts = commands(64, func(*rawConn) wire.Op { return countAndPut(randomKey(16), 1) })
	// They all interfere, and their large payloads give them large budgets (rule X12).
	cyclicCounts = commands(64, func(*rawConn) wire.Op { return countAndPut("a/d/count", 80<<10) })
	// With 253 keys, they are just too short to be deferred.
	shortCyclicCounts = commands(64, func(*rawConn) wire.Op {
		op := countAndPut("a/d/count", 1)
		op.Compares = op.Compares[:1]
		return op
	})
	// Each visits 250 keys, so it is not deferred. The payload pays for them.
	undeferredCounts = commands(64, func(*rawConn) wire.Op {
		op := countAndPut("a/d/count", 6<<10)
		op.Compares = op.Compares[:1]
		return op
	})
	manyRanges = commands(16, func(*rawConn) wire.Op { // comparing two footprints is as slow as it can be
		part := func(int) wire.Op {
			key := "a/" + strings.Repeat("x", server.FootprintBytesMax/(4*wire.RangesMax)-32) + randomKey(16)
			return wire.Op{Kind: wire.OpDeleteRange, Key: []byte(key), End: []byte(key + "0")}
		}
		op := txn(wire.RangesMax, part)
		op.Else = txn(wire.RangesMax, part).Then
		return op
	})
	nestedRanges = commands(256, func(*rawConn) wire.Op { // each overlaps all others in the conflict index
		return txn(wire.RangesMax, func(int) wire.Op {
			return wire.Op{Kind: wire.OpRange, Key: []byte(randomKey(16)), End: []byte("a0"), Limit: 1}
		})
	})

	countingReads = flood{conns: 2, depth: 64, request: always(read(wire.Stale, txn(wire.RangesMax, func(int) wire.Op {
		return wire.Op{Kind: wire.OpRange, Key: []byte("a/d/"), End: []byte("a/d0"), Options: wire.RangeCount}
	})))}
	// Scans from random keys, so that the store maps all its table files into memory.
	longKeyReads = flood{conns: 1, depth: 4, request: func(*rawConn) wire.ClientRequest {
		return read(wire.Stale, wire.Op{Kind: wire.OpRange, Key: []byte(randomKey(16)), End: []byte("a0"), Options: wire.RangeCount})
	}}
	watches = flood{conns: 3, depth: 4000, request: always(wire.ClientRequest{
		Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &wire.WatchRequest{From: []byte("a/"), End: []byte("a0"), WithState: true}),
	})}
	futureReads = flood{conns: 3, depth: 4000, request: func(c *rawConn) wire.ClientRequest {
		r := read(wire.SessionConsistency, get("a/x"))
		r.Token = wire.AppendReadToken(nil, &wire.ReadToken{
			HistoryID: c.hello.HistoryID, Epoch: c.hello.Epoch, Deps: epaxos.Dependencies{1 << 30, 0, 0},
		})
		return r
	}}
)

func always(r wire.ClientRequest) func(*rawConn) wire.ClientRequest {
	return func(*rawConn) wire.ClientRequest { return r }
}

func commands(depth int, op func(*rawConn) wire.Op) flood {
	return flood{conns: 2, depth: depth, request: func(c *rawConn) wire.ClientRequest { return command(op(c)) }}
}

func txn(count int, op func(i int) wire.Op) wire.Op {
	t := wire.Op{Kind: wire.OpTxn}
	for i := range count {
		t.Then = append(t.Then, op(i))
	}
	return t
}

// countAndPut counts the keys under "a/d/" twice. It also writes, so all replicas execute it.
func countAndPut(key string, valueBytes int) wire.Op {
	op := txn(1, func(int) wire.Op { return put(key, valueBytes) })
	op.Compares = slices.Repeat([]wire.Compare{{
		Target: wire.CompareCount, Relation: wire.Less, Version: 1 << 20, Key: []byte("a/d/"), End: []byte("a/d0"),
	}}, 2)
	return op
}

func randomKey(bytes int) string {
	return fmt.Sprintf("a/r/%012x", rand.Uint64()>>16) + strings.Repeat("x", bytes-16)
}

func putLargeValue(c *rawConn) { mustDo(c, command(put("a/large", wire.ValueMax))) }

const smallValues = 8192

func smallValueKey(i int) string { return fmt.Sprintf("a/w/%05d", i) }

// putSmallValues writes values that are just small enough to be stored in Badger.
func putSmallValues(c *rawConn) {
	for first := 0; first < smallValues; first += 128 {
		mustDo(c, command(txn(128, func(i int) wire.Op { return put(smallValueKey(first+i), 2000) })))
	}
}

// rewrites appends nothing to these values, so that tiny requests write much.
var rewrites = commands(512, func(*rawConn) wire.Op {
	return txn(8, func(int) wire.Op {
		return wire.Op{Kind: wire.OpAppend, Key: []byte(smallValueKey(rand.IntN(smallValues)))}
	})
})

// pinLongRun leaves so many deleted keys that their first scan takes more than a second.
func pinLongRun(c *rawConn) {
	mustDo(c, snapshotRequest(time.Hour))
	deleteKeys(1_500_000, 1_500_000)(c)
	time.Sleep(10 * time.Second) // until the load no longer counts as heavy (rule L17)
}

// deleteKeys writes keys under "a/d/", and deletes all but one in keepEvery.
func deleteKeys(count, keepEvery int) func(*rawConn) {
	const txnKeys, batchKeys = 128, 2048
	return func(c *rawConn) {
		for _, deleting := range []bool{false, true} {
			for first := 0; first < count; first += batchKeys {
				var batch []wire.ClientRequest
				for next := first; next < first+batchKeys; next += txnKeys {
					batch = append(batch, command(txn(txnKeys, func(i int) wire.Op {
						op := put(fmt.Sprintf("a/d/%08d", next+i), 1)
						if deleting && (next+i)%keepEvery != 0 {
							op.Kind = wire.OpDelete
						}
						return op
					})))
				}
				mustDo(c, batch...)
			}
		}
	}
}

// broadRanges fills the conflict index with short ranges that it does not execute, and a few broad ones between them.
var broadRanges = commands(4, func(*rawConn) wire.Op {
	op := txn(wire.RangesMax, func(int) wire.Op {
		key := randomKey(16)
		return wire.Op{Kind: wire.OpDeleteRange, Key: []byte(key), End: []byte(key + "0")}
	})
	op.Compares = []wire.Compare{{Target: wire.CompareVersion, Relation: wire.Equal, Version: 9, Key: []byte("a/none")}}
	for range 4 {
		op.Compares = append(op.Compares,
			wire.Compare{Target: wire.CompareCount, Relation: wire.Less, Key: []byte(randomKey(16)), End: []byte("a0")})
	}
	return op
})

var (
	manyGets = flood{conns: 1, depth: 1, request: func(*rawConn) wire.ClientRequest {
		return read(wire.Linearizable, txn(4000, func(int) wire.Op { return get(randomKey(17)) }))
	}}
	singleGets = flood{conns: 1, depth: 1024, request: always(read(wire.Linearizable, get("a/z")))}
)

// shrinkingTxns sends transactions that get shorter, and end with a large value. A reused buffer would keep them all.
func shrinkingTxns() flood {
	var sent atomic.Int64
	return commands(1, func(*rawConn) wire.Op {
		op := txn(700-int(sent.Add(1)%700), func(int) wire.Op { return put("a/small", 0) })
		op.Then = append(op.Then, put("a/large", wire.ValueMax))
		return op
	})
}

// largeTokens sends polls whose tokens are too large for a response, so that they stall.
var largeTokens = flood{conns: 1, depth: 150, request: func(c *rawConn) wire.ClientRequest {
	poll := wire.WatchRequest{From: []byte("a/"), End: []byte("a0")}
	token := wire.WatchToken{HistoryID: c.hello.HistoryID, RangeHash: wire.RangeHash(poll.From, poll.End)}
	token.Delivered.Epoch = c.hello.Epoch
	for i := range epaxos.Slot(6000) {
		token.Delivered.Add(1, 1<<40+2*i)
	}
	poll.Token = wire.AppendWatchToken(nil, &token)
	return wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)}
}}

// repeatedKeys sends reads that wait for ever, and whose footprint is one access that they repeat 8,192 times.
var repeatedKeys = flood{conns: 1, depth: 760, request: func(c *rawConn) wire.ClientRequest {
	op := txn(wire.OpsMax, func(int) wire.Op { return get("a/") })
	op.Else = op.Then
	request := read(wire.SessionConsistency, op)
	request.Token = wire.AppendReadToken(nil, &wire.ReadToken{
		HistoryID: c.hello.HistoryID, Epoch: c.hello.Epoch, Deps: epaxos.Dependencies{1 << 30, 0, 0},
	})
	return request
}}

// longErrors never reads the errors for its watches, whose bounds take four times their size if they are quoted.
var longErrors = flood{conns: 8, depth: 100, unread: true, firstOnly: true, request: always(wire.ClientRequest{
	Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &wire.WatchRequest{
		From: make([]byte, wire.KeyMax), End: make([]byte, wire.KeyMax),
	}),
})}

// fillLeases attaches as many keys as it can to leases that all expire two seconds after it returns.
func fillLeases(c *rawConn) {
	const leases, ttl = 800, 12 * time.Second
	until := time.Now().Add(ttl - 2*time.Second)
	for ids := openSessions(c, wire.SessionGrantLease, leases, ttl); len(ids) > 0 && time.Now().Before(until); ids = ids[1:] {
		mustDo(c, command(txn(wire.LeaseKeysMax, func(int) wire.Op {
			op := put(randomKey(24), 1)
			op.Lease = ids[0]
			return op
		})))
	}
	time.Sleep(time.Until(until))
}

// putAndDeleteExpiring writes keys with a TTL and deletes them, which changes up to three entries of the store for each.
func (a *attacker) putAndDeleteExpiring(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	var puts, deletes []wire.ClientRequest
	for range 12 {
		op := txn(1000, func(int) wire.Op {
			op := put(randomKey(16), 0)
			op.Expiry.TTLMillis = 3_600_000
			return op
		})
		puts = append(puts, command(op))
		deletes = append(deletes, command(txn(1000, func(i int) wire.Op { return wire.Op{Kind: wire.OpDelete, Key: op.Then[i].Key} })))
	}
	for requests := slices.Concat(puts, deletes); c.send(requests...) == nil; {
		for range requests {
			c.receive()
		}
	}
}

// inspectLate sends inspections of an empty lease right behind the transaction that fills it.
func (a *attacker) inspectLate(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	defer c.close()
	c.openLease()
	exchange := func(requests []wire.ClientRequest) {
		go c.send(requests...)
		for range requests {
			c.receive()
		}
	}
	inspections := slices.Repeat([]wire.ClientRequest{sessionOp(c.lease, wire.SessionInspect, 0)}, 3500)
	for range 10 { // they make the window grow
		exchange(inspections)
	}
	fill := command(txn(wire.LeaseKeysMax, func(int) wire.Op {
		op := put(randomKey(128), 0)
		op.Lease = c.lease
		return op
	}))
	// These use up the share of recent commands, so that the rest queues up and starts in one turn.
	large := slices.Repeat([]wire.ClientRequest{command(put(randomKey(16), 400<<10))}, 20)
	exchange(slices.Concat(large, []wire.ClientRequest{fill}, inspections))
}

// closeFullSessions closes 256 sessions at once. Each has 500 results that are large enough for a key of their own.
func closeFullSessions(c *rawConn) {
	mustDo(c, command(put("a/result", 70)))
	var closes []wire.ClientRequest
	for _, id := range openSessions(c, wire.SessionOpen, 256, time.Hour) {
		requests := make([]wire.ClientRequest, 500)
		for i := range requests {
			requests[i] = command(wire.Op{
				Kind: wire.OpTxn, Then: []wire.Op{get("a/result")}, Else: []wire.Op{put(randomKey(16), 1)},
			})
			requests[i].Session, requests[i].Number = id, uint64(1+i)
		}
		mustDo(c, requests...)
		closes = append(closes, sessionOp(id, wire.SessionClose, 0))
	}
	mustDo(c, closes...)
}

func openSessions(c *rawConn, kind wire.SessionOpKind, count int, ttl time.Duration) (ids []epaxos.SessionID) {
	c.send(slices.Repeat([]wire.ClientRequest{sessionOp(epaxos.SessionID{}, kind, ttl)}, count)...)
	for range count {
		ids = append(ids, orExit(wire.DecodeSessionResult(orExit(c.receive()).Result)).ID)
	}
	return ids
}

// largestTxn returns a transaction that is near all limits at once.
func largestTxn() wire.Op { return expensiveTxn(3400, wire.TxnLeaseOpsMax, 120, 500) }

// spanningPuts writes ascending keys with values that just stay in Badger. After each 128 MB, it writes 4 MB of keys
// below all earlier ones, so that one table overlaps all older data.
func spanningPuts() flood {
	const period, lowKeys = 64 << 10, 2 << 10
	var count atomic.Int64
	return commands(8, func(*rawConn) wire.Op {
		return txn(48, func(int) wire.Op {
			n := count.Add(1)
			if n%period < lowKeys {
				n = -n
			}
			return put(fmt.Sprintf("a/%010d", 5_000_000_000+n), 2000)
		})
	})
}

// expiringAt writes long keys that all expire at the same time, and keys without a TTL from then on.
func expiringAt(end time.Time) flood {
	return commands(4, func(*rawConn) wire.Op {
		return txn(3, func(int) wire.Op {
			op := put(randomLongKey(), 1900)
			op.Expiry.TTLMillis = uint64(max(time.Until(end).Milliseconds(), 0))
			return op
		})
	})
}

// expensiveTxn compares new keys, and writes them with a TTL. It attaches the first ones to different leases.
func expensiveTxn(keyCount, leaseCount, keyBytes, valueBytes int) wire.Op {
	op := txn(keyCount, func(i int) wire.Op {
		op := put(randomKey(keyBytes), valueBytes)
		if op.Expiry.TTLMillis = uint64(time.Hour.Milliseconds()); i < leaseCount {
			op.Lease = manyLeases[rand.IntN(len(manyLeases))]
		}
		return op
	})
	for _, p := range op.Then {
		op.Compares = append(op.Compares, wire.Compare{Target: wire.CompareVersion, Relation: wire.Less, Version: 1 << 40, Key: p.Key})
		op.Else = append(op.Else, put(string(p.Key), 0))
	}
	return op
}

// openLeasesAndDeleteKeys makes the replicas collect tombstones.
func openLeasesAndDeleteKeys(c *rawConn) {
	openManyLeases(c)
	deleteKeys(66_000, 66_000)(c)
}

var largestAndDeletes = []flood{commands(1, func(*rawConn) wire.Op { return largestTxn() }), shortTombstones.atFirst()}

var largestWithinKeyLimit = []flood{
	commands(4, func(*rawConn) wire.Op { return expensiveTxn(lowKeyLimit, 0, 2000, 1900) }),
	commands(4, func(*rawConn) wire.Op { return expensiveTxn(lowKeyLimit/2, lowKeyLimit/2, 3800, 1900) }),
}

// sendBursts gives all leaders the largest transaction at the same moments. In between, it rests until the throttle has
// forgotten the last one.
func (a *attacker) sendBursts(addr string) {
	const period = 3 * time.Second
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	defer c.close()
	for {
		request := command(largestTxn())
		time.Sleep(time.Until(time.Now().Add(period).Truncate(period)))
		if c.do(request) != nil {
			a.failed.Add(1)
			return
		}
		a.applied.Add(1)
	}
}

// manyLeases contains the leases of openManyLeases.
var manyLeases []epaxos.SessionID

func openManyLeases(c *rawConn) {
	for range 11 {
		manyLeases = append(manyLeases, openSessions(c, wire.SessionGrantLease, 1000, time.Hour)...)
	}
}

// putsInManyLeases attaches one key to many leases.
func putsInManyLeases(keyBytes, count int) flood {
	return commands(4, func(*rawConn) wire.Op {
		key, leases := randomKey(keyBytes), manyLeases[rand.IntN(len(manyLeases)-count):]
		return txn(count, func(i int) wire.Op {
			op := put(key, 0)
			op.Lease = leases[i]
			return op
		})
	})
}

// fillLeasesBeyondTheCache opens leases whose keys must be read from the store for each clean-up.
func fillLeasesBeyondTheCache(c *rawConn) {
	manyLeases = openSessions(c, wire.SessionGrantLease, 120, time.Hour)
	for _, lease := range manyLeases {
		mustDo(c, command(txn(480, func(int) wire.Op {
			op := put(randomKey(100), 1900)
			op.Lease = lease
			return op
		})))
	}
}

// detachedKeys leaves 32 detached keys in the lists of 15 leases, so that the service inspects each of them.
var detachedKeys = commands(16, func(*rawConn) wire.Op {
	const leases, keys = 15, 32
	first, tag := rand.IntN(len(manyLeases)), rand.IntN(1<<16)
	return txn((leases+1)*keys, func(i int) wire.Op {
		op := put(fmt.Sprintf("a/%04x%02d", tag, i%keys), 0)
		if i < leases*keys {
			op.Lease = manyLeases[(first+i/keys)%len(manyLeases)]
		}
		return op
	})
})

// fillJournal executes commands without changes, and then changes a key.
func fillJournal(commands int) func(*rawConn) {
	return func(c *rawConn) {
		for range commands / 500 {
			mustDo(c, slices.Repeat([]wire.ClientRequest{command(txn(0, nil))}, 500)...)
		}
		mustDo(c, command(put("a/watched", 1)))
	}
}

func putValuesForAppends(c *rawConn) {
	for _, addr := range c.profile.Endpoints {
		mustDo(c, command(put("a/"+addr, 255<<10)))
	}
}

// emptyAppends adds a large value to the journal with each small request.
var emptyAppends = commands(64, func(c *rawConn) wire.Op {
	return wire.Op{Kind: wire.OpAppend, Key: []byte("a/" + c.addr)}
})

var longPrefix = "a/" + strings.Repeat("p", wire.KeyMax-3)

func fillJournalWithLongKeys(c *rawConn) {
	for range 30 {
		mustDo(c, command(txn(100, func(int) wire.Op { return put(longPrefix+"z", 0) })))
	}
}

// longKeyPolls sends polls that compare their bounds with all keys in the journal, and match none.
var longKeyPolls = flood{conns: 1, depth: 240, request: func(c *rawConn) wire.ClientRequest {
	poll := wire.WatchRequest{From: []byte(longPrefix + "a"), End: []byte(longPrefix + "b"), WaitMillis: 100}
	token := wire.WatchToken{HistoryID: c.hello.HistoryID, RangeHash: wire.RangeHash(poll.From, poll.End)}
	token.Delivered.Epoch = c.hello.Epoch
	poll.Token = wire.AppendWatchToken(nil, &token)
	return wire.ClientRequest{Kind: wire.RequestWatch, Payload: wire.AppendWatchRequest(nil, &poll)}
}}

// deleteLongKeys leaves 250 short keys, each followed by 31 long deleted ones.
func deleteLongKeys(c *rawConn) {
	const runs, runsPerBatch = 250, 10
	for _, deleting := range []bool{false, true} {
		for first := 0; first < runs; first += runsPerBatch {
			var batch []wire.ClientRequest
			for run := first; run < first+runsPerBatch; run++ {
				key := fmt.Sprintf("a/d/%04d", run)
				op := wire.Op{Kind: wire.OpDeleteRange, Key: []byte(key + "/"), End: []byte(key + "0")}
				if !deleting {
					op = txn(31, func(i int) wire.Op {
						return put(fmt.Sprintf("%s/%02d%s", key, i, randomValue()[run*100+i:][:wire.KeyMax-16]), 1)
					})
					op.Then = append(op.Then, put(key, 1))
				}
				batch = append(batch, command(op))
			}
			mustDo(c, batch...)
		}
	}
}

// scanUnsavedDeletes deletes keys and scans their range in one transaction, and then in some small ones.
func (a *attacker) scanUnsavedDeletes(addr string) {
	const keys = wire.OpsMax - wire.RangesMax
	c, prefix := orExit(dialRaw(&a.profile, addr, attackerIP)), randomKey(100)
	puts := txn(keys, func(i int) wire.Op { return put(fmt.Sprint(prefix, i), 1) })
	deletes := txn(keys, func(i int) wire.Op { return wire.Op{Kind: wire.OpDelete, Key: puts.Then[i].Key} })
	scans := slices.Repeat([]wire.Op{
		{Kind: wire.OpRange, Key: []byte(prefix), End: []byte(prefix + "z"), Options: wire.RangeCount},
	}, wire.RangesMax)
	deletes.Then = append(deletes.Then, scans...)
	small := wire.Op{Kind: wire.OpTxn, Then: append(scans[:15], put(prefix[:16], 1))}
	for {
		mustDo(c, command(puts))
		time.Sleep(time.Until(time.Now().Add(1500 * time.Millisecond).Truncate(time.Second))) // all leaders at once
		mustDo(c, append([]wire.ClientRequest{command(deletes)}, slices.Repeat([]wire.ClientRequest{command(small)}, 12)...)...)
	}
}

// Of the gapKeys keys, one in storedRun is stored, and one in unsavedRun of these survives nestedDeletes.
const storedRun, unsavedRun, gapKeys = 31, 29, 12 * 29 * 31

func gapKey(i int) []byte { return []byte{'a', '/', byte(i >> 8), byte(i)} }

var countGapKeys = wire.Op{Kind: wire.OpRange, Key: gapKey(0), End: gapKey(gapKeys), Options: wire.RangeCount}

// splitGaps makes the store remember a range without keys, splits it with new keys, and deletes most of them.
func splitGaps(c *rawConn) {
	var puts, deletes, mostDeletes []wire.Op
	for i := range gapKeys {
		puts, deletes = append(puts, put(string(gapKey(i)), 1)), append(deletes, wire.Op{Kind: wire.OpDelete, Key: gapKey(i)})
		if i%storedRun != 0 {
			mostDeletes = append(mostDeletes, deletes[i])
		}
	}
	for _, ops := range [][]wire.Op{slices.Concat(puts[:64], deletes[:64]), {countGapKeys, put("a/z", 1)}, puts, mostDeletes} {
		for part := range slices.Chunk(ops, 2000) {
			mustDo(c, command(wire.Op{Kind: wire.OpTxn, Then: part}))
		}
		time.Sleep(400 * time.Millisecond) // until it is saved
	}
}

// nestedDeletes deletes most keys that splitGaps has left, counts the rest many times, and puts them back.
var nestedDeletes = commands(2, func(*rawConn) wire.Op {
	var deletes, puts []wire.Op
	for i := 0; i < gapKeys; i += storedRun {
		if i/storedRun%unsavedRun != 0 {
			deletes, puts = append(deletes, wire.Op{Kind: wire.OpDelete, Key: gapKey(i)}), append(puts, put(string(gapKey(i)), 1))
		}
	}
	counts := slices.Repeat([]wire.Op{countGapKeys}, wire.RangesMax)
	return wire.Op{Kind: wire.OpTxn, Then: slices.Concat(deletes, counts, puts)}
})

// deleteShortAndLongKeys leaves one long run of deleted keys, and more gaps between long keys than the store remembers.
func deleteShortAndLongKeys(c *rawConn) {
	key := func(i int) string { return fmt.Sprintf("a/e/%04d%s", i, randomValue()[:wire.KeyMax-8]) }
	for first := 0; first < 280; first += 40 {
		mustDo(c, command(txn(40, func(i int) wire.Op { return put(key(first+i), 1) })))
		mustDo(c, command(txn(20, func(i int) wire.Op { return wire.Op{Kind: wire.OpDelete, Key: []byte(key(first + 2*i))} })))
	}
	deleteKeys(60_000, 60_000)(c)
}

var (
	longGapReads = flood{conns: 1, depth: 600, request: always(read(wire.Stale, txn(6, func(int) wire.Op {
		return wire.Op{Kind: wire.OpRange, Key: []byte("a/e/"), End: []byte("a/e0"), Options: wire.RangeCount}
	})))}
	// rotatingCounts counts the thirds of the long run in turn. Its value pays for the scans.
	rotatingCounts = commands(1, func(*rawConn) wire.Op {
		op := txn(wire.RangesMax, func(i int) wire.Op {
			from, end := fmt.Appendf(nil, "a/d/%08d", i%3*20_000+10), fmt.Appendf(nil, "a/d/%08d", i%3*20_000+19_990)
			return wire.Op{Kind: wire.OpRange, Key: from, End: end, Options: wire.RangeCount}
		})
		op.Then = append(op.Then, put(randomKey(16), 140<<10))
		return op
	})
)

func snapshotRequest(ttl time.Duration) wire.ClientRequest {
	control := wire.Control{Kind: wire.ControlSnapshot, TTLMillis: uint64(ttl.Milliseconds())}
	return wire.ClientRequest{Kind: wire.RequestControl, Payload: wire.AppendControl(nil, &control)}
}

// addVersions overwrites a long key, and makes the replicas save each version with a snapshot.
func (a *attacker) addVersions(addr string) {
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil { // the replica is down
		return
	}
	defer c.close()
	write := command(put("a/"+string(randomValue()[:wire.KeyMax-2]), 2000))
	for c.do(write) == nil {
		c.do(snapshotRequest(time.Millisecond))
		a.applied.Add(1)
	}
}

var snapshotID []byte // set by snapshotThenDeleteKeys

func snapshotThenDeleteKeys(c *rawConn) {
	snapshotID = orExit(c.call(snapshotRequest(time.Hour)))
	deleteKeys(60_000, 60_000)(c)
}

var (
	// snapshotCounts scans keys that are newer than its snapshot.
	snapshotCounts = flood{conns: 1, depth: 16, request: func(c *rawConn) wire.ClientRequest {
		r := countingReads.request(c)
		r.Consistency, r.Token = wire.SnapshotConsistency, snapshotID
		return r
	}}
	tombstones = commands(4, func(*rawConn) wire.Op {
		prefix := randomKey(40)
		op := txn(250, func(i int) wire.Op { return put(fmt.Sprint(prefix, i), 1) })
		op.Then = append(op.Then, wire.Op{Kind: wire.OpDeleteRange, Key: []byte(prefix), End: []byte(prefix + "z")})
		return op
	})
	// After a minute, this causes compactions of millions of entries.
	shortTombstones = commands(2, func(*rawConn) wire.Op {
		prefix := randomKey(16)
		return txn(1000, func(i int) wire.Op {
			op := put(fmt.Sprint(prefix, i/2), 0)
			if i%2 == 1 {
				op.Kind = wire.OpDelete
			}
			return op
		})
	})
	longTTLs = commands(4, func(*rawConn) wire.Op {
		return txn(16, func(int) wire.Op {
			op := put(randomKey(wire.KeyMax), 1)
			op.Expiry.TTLMillis = 3_600_000
			return op
		})
	})
)

// allShares fills one share of the memory after the other, most of them at the first replica. It needs -nice=0.
var allShares = []flood{
	flood{conns: 1, run: (*attacker).holdSessions}.during(0, 5*time.Second),
	commands(4, func(*rawConn) wire.Op {
		return txn(16, func(int) wire.Op {
			op := put(randomLongKey(), 1900)
			op.Expiry.TTLMillis = 3_600_000
			return op
		})
	}),
	commands(64, func(*rawConn) wire.Op { return put(randomLongKey(), 1900) }).during(6*time.Second, time.Hour),
	longKeepAlives.during(12*time.Second, time.Hour),
	flood{conns: 1, depth: 64, request: longKeyReads.request}.atFirst().during(15*time.Second, time.Hour),
	unread.atFirst().during(18*time.Second, time.Hour),
	flood{conns: 80, run: (*attacker).pingBytewise}.atFirst().during(18*time.Second, time.Hour),
	flood{conns: 1, depth: 1000, request: largeTokens.request}.atFirst().during(20*time.Second, time.Hour),
	stalledChains.atFirst().during(24*time.Second, time.Hour),
}

func putLargeValueAndPin(c *rawConn) {
	putLargeValue(c)
	mustDo(c, snapshotRequest(time.Hour))
}

// holdSessions opens sessions and leases, and makes the replicas load their windows.
func (a *attacker) holdSessions(addr string) {
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		time.Sleep(probeInterval)
		return
	}
	defer c.close()
	const count = 1024
	kind := []wire.SessionOpKind{wire.SessionOpen, wire.SessionGrantLease}[rand.IntN(2)]
	c.send(slices.Repeat([]wire.ClientRequest{sessionOp(epaxos.SessionID{}, kind, time.Hour)}, count)...)
	var checkpoints []wire.ClientRequest
	for range count {
		if response, err := c.receive(); err == nil && response.Code == wire.CodeOK {
			id := orExit(wire.DecodeSessionResult(response.Result)).ID
			checkpoints = append(checkpoints, sessionOp(id, wire.SessionCheckpoint, 0))
		}
	}
	c.send(checkpoints...)
	for range checkpoints {
		c.receive()
	}
}

func mustDo(c *rawConn, requests ...wire.ClientRequest) {
	c.send(requests...)
	for range requests {
		if response, err := c.receive(); err != nil || response.Code != wire.CodeOK {
			log.Fatal("prepare the attack: ", err, response.Detail)
		}
	}
}

// attackerCommand is the first argument with which the test binary runs attackerMain.
const attackerCommand = "attack"

// attacker runs floods, and counts what they achieve.
type attacker struct {
	profile                   profile.Profile
	connects, applied, failed atomic.Int64
}

// attackerMain prints a line when an attack is prepared, runs it until the standard input ends, and prints a summary.
func attackerMain(name, profilePath string) {
	p, err := profile.Load(profilePath)
	if err != nil {
		log.Fatal(err)
	}
	a := attacker{profile: p}
	chosen := attacks[slices.IndexFunc(attacks, func(a attack) bool { return a.name == name })]
	if chosen.prepare != nil {
		c, err := dialRaw(&p, p.Endpoints[0], attackerIP)
		if err != nil {
			log.Fatal(err)
		}
		chosen.prepare(c)
	}
	fmt.Println("prepared")
	for _, f := range chosen.floods {
		for i, addr := range p.Endpoints {
			for n := 0; n < f.conns && (i == 0 || !f.firstOnly); n++ {
				go func() {
					for {
						if f.run != nil {
							f.run(&a, addr)
						} else {
							a.runOnce(f, addr)
						}
					}
				}()
			}
		}
	}
	io.Copy(io.Discard, os.Stdin)
	fmt.Printf("%d connections, %d requests applied, %d failed", a.connects.Load(), a.applied.Load(), a.failed.Load())
}

// runOnce runs a flood on one connection, until that ends.
func (a *attacker) runOnce(f flood, addr string) {
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		return
	}
	defer c.close()
	a.connects.Add(1)
	for count := f.depth; count > 0; count = max(f.depth/4, 1) {
		requests := make([]wire.ClientRequest, count)
		for i := range requests {
			requests[i] = f.request(c)
		}
		if c.send(requests...) != nil {
			return
		}
		if f.unread {
			time.Sleep(probeInterval)
			continue
		}
		for range max(f.depth/4, 1) {
			switch response, err := c.receive(); {
			case err != nil:
				return
			case response.Code == wire.CodeOK:
				a.applied.Add(1)
			default:
				a.failed.Add(1)
			}
		}
	}
}

// keysUnderRanges has thousands of keys that 254 ranges cover. Only its last access conflicts with another copy.
func keysUnderRanges() wire.Op {
	prefix := "a/" + strings.Repeat("p", 60)
	op := txn(3600, func(i int) wire.Op { return get(fmt.Sprintf("%s5%04d", prefix, i)) })
	op.Compares = []wire.Compare{{Target: wire.CompareVersion, Relation: wire.Equal, Version: 9, Key: []byte("a/none")}}
	for i := range 127 {
		from, end := fmt.Appendf(nil, "%s0%03d", prefix, i), []byte(prefix+"9")
		op.Compares = append(op.Compares, wire.Compare{Target: wire.CompareCount, Relation: wire.Less, Key: from, End: end})
		op.Then = append(op.Then, wire.Op{Kind: wire.OpRange, Key: slices.Concat(from, []byte("a")), End: end})
	}
	op.Then = append(op.Then, wire.Op{Kind: wire.OpDeleteRange, Key: []byte("a/z"), End: []byte("a/z0")})
	return op
}

// invalidLargeReads keeps the decoding slots of the user busy, so that its other connections are hardly read.
var invalidLargeReads = flood{conns: 8, depth: 8, firstOnly: true, request: always(read(wire.Stale, wire.Op{
	Kind: wire.OpTxn, Else: []wire.Op{put("a/", 0)},
	Then: txn(3999, func(i int) wire.Op { return get(string([]byte{byte(i * 7919), byte(i >> 3)})) }).Then,
}))}

// pingBytewise fills the read buffer of a connection, and then its receive window with frames of one byte.
func (a *attacker) pingBytewise(addr string) {
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		return
	}
	defer c.close()
	a.connects.Add(1)
	go io.Copy(io.Discard, c.stream)
	ping := clientproto.AppendFrame(nil, func(b []byte) []byte {
		return wire.AppendClientRequest(b, &wire.ClientRequest{ID: 1, Kind: wire.RequestPing})
	})
	_, err = c.stream.Write(bytes.Repeat(ping, 33<<10/len(ping)))
	for i := 0; err == nil; i++ {
		time.Sleep(time.Millisecond)
		_, err = c.stream.Write(ping[i%len(ping):][:1])
	}
}

// randomLongKey returns a key that cannot be compressed, and has no long prefix in common with others.
func randomLongKey() string {
	return randomKey(16) + string(randomValue()[rand.IntN(1<<16):][:wire.KeyMax-16])
}

// outrunExpiries renews leases that are always overdue, so that the service keeps proposing their ends in vain.
func (a *attacker) outrunExpiries(addr string) {
	c := orExit(dialRaw(&a.profile, addr, attackerIP))
	defer c.close()
	var renewals []wire.ClientRequest
	for _, id := range openSessions(c, wire.SessionGrantLease, 32, 20*time.Millisecond) {
		renewals = append(renewals, sessionOp(id, wire.SessionKeepAlive, 0))
	}
	c.send(slices.Repeat(renewals, 8)...)
	for failures := 0; failures < 16 && c.send(renewals...) == nil; {
		failures = 0
		for range renewals {
			if response, err := c.receive(); err != nil || response.Code != wire.CodeOK {
				failures++
			}
		}
		a.applied.Add(int64(len(renewals) - failures))
	}
}

// writeInParallel sends the commands that op returns for 0 to count-1, and spreads them over the replicas.
func writeInParallel(c *rawConn, count int, op func(i int) wire.Op) {
	var next atomic.Int64
	var running sync.WaitGroup
	for _, addr := range c.profile.Endpoints {
		running.Go(func() {
			c := orExit(dialRaw(c.profile, addr, attackerIP))
			defer c.close()
			for i := int(next.Add(1)); i <= count; i = int(next.Add(1)) {
				mustDo(c, command(op(i-1)))
			}
		})
	}
	running.Wait()
}

// deleteManyLongKeys leaves enough tombstones for a collection, of which 16,000 have long keys.
func deleteManyLongKeys(c *rawConn) {
	writeInParallel(c, 1000, func(int) wire.Op {
		op := txn(16, func(int) wire.Op { return put(randomLongKey(), 0) })
		for _, p := range op.Then[:16] {
			op.Then = append(op.Then, wire.Op{Kind: wire.OpDelete, Key: p.Key})
		}
		return op
	})
}

// repeatedDeletes deletes one short key many times, in addition to enough others to start a collection.
var repeatedDeletes = commands(1, func(*rawConn) wire.Op {
	prefix := randomKey(16)
	return txn(4000, func(i int) wire.Op {
		op := put(fmt.Sprint(prefix, min(i/2, 400)), 0)
		if i%2 == 1 {
			op.Kind = wire.OpDelete
		}
		return op
	})
})

// leaveGarbageInValueLog makes the replicas move values with long keys, which rewrites these keys in Badger.
func leaveGarbageInValueLog(c *rawConn) {
	const large = 256
	putLongKeysInValueLog(c)
	writeInParallel(c, large, func(i int) wire.Op { return put(fmt.Sprint("a/v/", i), wire.ValueMax) })
	mustDo(c, command(wire.Op{Kind: wire.OpDeleteRange, Key: []byte("a/v/"), End: []byte("a/v0")}))
}

func putLongKeysInValueLog(c *rawConn) {
	writeInParallel(c, 1000, func(int) wire.Op { return txn(16, func(int) wire.Op { return put(randomLongKey(), 2048) }) })
}

const appendedValues = 64

func putLongKeysAndLargeValues(c *rawConn) {
	putLongKeysInValueLog(c)
	writeInParallel(c, appendedValues, func(i int) wire.Op { return put(fmt.Sprint("a/v/", i), 255<<10) })
}

var (
	// appendsToLargeValues cheaply fills the value log with garbage, so that the long keys are moved again and again.
	appendsToLargeValues = commands(64, func(*rawConn) wire.Op {
		return wire.Op{Kind: wire.OpAppend, Key: fmt.Append(nil, "a/v/", rand.IntN(appendedValues))}
	})
	// longKeyOverwrites makes garbage that is as expensive to examine as the values between it are to move.
	longKeyOverwrites = commands(4, func(*rawConn) wire.Op {
		return txn(16, func(int) wire.Op {
			i := rand.IntN(8000)
			return put(fmt.Sprintf("a/%04d%s", i, randomValue()[i:][:wire.KeyMax-6]), 2048)
		})
	})
)

// slowLargeTxns stay in flight for long: they interfere, and each interruption of their scans repeats their puts.
var slowLargeTxns = commands(1, func(*rawConn) wire.Op {
	op := txn(3300, func(int) wire.Op {
		op := put(randomKey(40), 700)
		op.Expiry.TTLMillis = 3_600_000
		return op
	})
	count := wire.Op{Kind: wire.OpRange, Key: []byte("a/d/"), End: []byte("a/d0"), Options: wire.RangeCount}
	op.Then = append(op.Then, count, count, count, count, put("a/last", 0))
	return op
})

// beginFrame sends the beginning of a frame of nearly 1 MiB, and never the rest.
func (a *attacker) beginFrame(addr string) {
	if c, err := dialRaw(&a.profile, addr, attackerIP); err == nil {
		frame := clientproto.AppendFrame(nil, func(b []byte) []byte { return append(b, make([]byte, 1<<20-64)...) })
		c.stream.Write(frame[:33<<10])
		a.connects.Add(1)
		c.receive()
		c.close()
	}
	time.Sleep(probeInterval)
}

// readSteadily takes the user's share of recent commands as fast as it is released.
func (a *attacker) readSteadily(addr string) {
	c, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil {
		return
	}
	defer c.close()
	go io.Copy(io.Discard, c.stream)
	// Its keys are too long for a query, so it becomes a command (rule Q10).
	request := read(wire.Linearizable, txn(5, func(int) wire.Op { return get(randomKey(wire.KeyMax)) }))
	for ticks := time.Tick(16 * time.Millisecond); c.send(request) == nil; <-ticks {
		a.applied.Add(1)
	}
}

// queuedReads take a place in the window of the victim's key, and then wait for the window of wide commands.
var queuedReads = commands(256, func(c *rawConn) wire.Op {
	return wire.Op{Kind: wire.OpTxn, Else: []wire.Op{
		get("v/" + c.addr), {Kind: wire.OpDeleteRange, Key: []byte("a/x"), End: []byte("a/y")},
	}}
})

// wideDecodes are forbidden reads that take about 4 MiB while they are decoded, for 90 KiB of the share.
var wideDecodes = flood{conns: 100, depth: 2, firstOnly: true, request: always(read(wire.Stale, widestTxn()))}

func widestTxn() wire.Op {
	op := txn(wire.OpsMax, func(i int) wire.Op { return get(string([]byte{byte(i), byte(i >> 8)})) })
	for _, o := range op.Then {
		op.Compares = append(op.Compares, wire.Compare{Key: o.Key, Target: wire.CompareVersion, Relation: wire.Equal})
	}
	op.Else = op.Then
	return op
}
