package process

import (
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

// exchange sends requests at once, and waits for all responses.
func (a *attacker) exchange(c *rawConn, requests []wire.ClientRequest) {
	sent := make(chan error)
	go func() { sent <- c.send(requests...) }()
	for range requests {
		if response, err := c.receive(); err == nil && response.Code == wire.CodeOK {
			a.applied.Add(1)
		} else {
			a.failed.Add(1)
		}
	}
	<-sent
}

func requestsOf(count int, request func(i int) wire.ClientRequest) (all []wire.ClientRequest) {
	for i := range count {
		all = append(all, request(i))
	}
	return all
}

// Each command adds walkRanges ranges to walkRegions places of the conflict index. More places make the filling slow.
const walkRanges, walkRegions = 224, 8

const belowRanges, aboveRanges = "a/\x00", "a/\xf0"

// tinyRanges returns a transaction with ranges that it does not execute. Later steps have lower keys, so that no
// range hides another one.
func tinyRanges(step int, leader byte) wire.Op {
	op := wire.Op{Kind: wire.OpTxn}
	op.Compares = []wire.Compare{{Target: wire.CompareVersion, Relation: wire.Equal, Version: 9, Key: []byte("a/")}}
	for i := range walkRanges {
		key := []byte{'a', '/', byte(1 + i%walkRegions), ^byte(step >> 8), ^byte(step), leader, byte(i)}
		if end := slices.Concat(key, []byte{0}); i < walkRanges/2 {
			op.Then = append(op.Then, wire.Op{Kind: wire.OpDeleteRange, Key: key, End: end})
		} else {
			op.Compares = append(op.Compares, wire.Compare{Target: wire.CompareCount, Relation: wire.Less, Key: key, End: end})
		}
	}
	return op
}

// betweenRanges returns a key of a region that no range contains.
func betweenRanges(region, step int) string {
	return string([]byte{'a', '/', byte(1 + region), ^byte(step >> 8), ^byte(step), 9, byte(rand.Uint32()), byte(rand.Uint32())})
}

// rangeWalk fills the conflict index with ranges, and then sends bursts of small requests that conflict with nothing.
type rangeWalk struct {
	steps      int  // transactions with ranges at each leader
	bursts     int  // after each filling
	puts, gets int  // in each burst at each leader
	atOnce     bool // whether a burst follows the filling at once, before the ranges are truncated
}

func (w rangeWalk) flood() flood { return flood{conns: 1, run: w.run} }

func (w rangeWalk) run(a *attacker, addr string) {
	writer, err := dialRaw(&a.profile, addr, attackerIP)
	if err != nil { // the replica is down
		time.Sleep(time.Minute)
		return
	}
	reader, leader := orExit(dialRaw(&a.profile, addr, attackerIP)), byte(slices.Index(a.profile.Endpoints, addr))
	awaitOthers := func() { time.Sleep(time.Until(time.Now().Add(4 * time.Second).Truncate(4 * time.Second))) }
	cheapLoad := command(txn(2100, func(int) wire.Op { return get(belowRanges) }))
	for step := 0; ; step += w.steps {
		fill := requestsOf(w.steps, func(i int) wire.ClientRequest { return command(tinyRanges(step+i, leader)) })
		for burst := range w.bursts {
			puts := requestsOf(w.puts, func(int) wire.ClientRequest { return command(put(aboveRanges+randomKey(16)[4:], 0)) })
			gets := requestsOf(w.gets, func(int) wire.ClientRequest {
				return read(wire.Linearizable, get(betweenRanges(rand.IntN(walkRegions), step+rand.IntN(w.steps))))
			})
			if burst == 0 && !w.atOnce {
				a.exchange(writer, fill)
			}
			// These make the windows grow.
			a.exchange(writer, slices.Repeat([]wire.ClientRequest{cheapLoad}, min(w.puts, 4)))
			a.exchange(reader, slices.Repeat([]wire.ClientRequest{read(wire.Linearizable, get("a/"))}, w.gets))
			if awaitOthers(); w.atOnce {
				a.exchange(writer, fill)
			}
			var running sync.WaitGroup
			running.Go(func() { a.exchange(writer, puts) })
			running.Go(func() { a.exchange(reader, gets) })
			running.Wait()
		}
	}
}
