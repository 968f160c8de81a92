package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// workloadMix determines the requests of a run.
type workloadMix struct {
	sharedKeyCount  int     // number of shared keys
	skew            float64 // 1 selects shared keys evenly; larger values prefer the first ones
	switchRate      float64 // probability that a client changes its replica
	burstRate       float64 // probability of several requests at once
	widenRate       float64 // probability of a footprint that is too wide
	largeTxnRate    float64 // probability of a transaction with many keys
	readsSumKey     bool    // whether most reads are of the key with commuting increments
	listsSharedKeys bool    // whether half of the requests list the shared keys, so that their range gets a home
	weights         [actionCount]int
}

// action is a kind of request.
type action uint8

const (
	actionPut action = iota
	actionGet
	actionIncrement  // an increment that returns the sum; the value may not be a number
	actionAdd        // an increment that returns nothing and commutes with others; the value may not be a number
	actionCASVersion // a compare-and-set with the last version that the client has seen
	actionCASRandom  // a compare-and-set with a random condition
	actionPutOrDelete
	actionReadMany
	actionWriteMany
	actionReadWriteTxn   // a transaction that reads some keys and writes others
	actionConditionalTxn // a transaction with a condition and two branches
	actionAppend
	actionSwapOrTake
	actionReadRange
	actionDeleteRange // sometimes with a condition on the number of keys
	actionTakeTurn    // a claim, a release, or a transaction that respects claims
	actionCount
)

func drawMix(r *rand.Rand, s *setup) workloadMix {
	m := workloadMix{
		sharedKeyCount: []int{1, 2, 2, 4, 8}[r.IntN(5)], skew: []float64{1, 2, 4}[r.IntN(3)],
		switchRate: []float64{0.05, 0.5, 1}[r.IntN(3)], burstRate: []float64{0, 0, 0.1, 0.5}[r.IntN(4)],
		widenRate: []float64{0, 0, 0.03, 0.1}[r.IntN(4)], largeTxnRate: 0.02,
	}
	if s.profile == profileRecovery {
		m.sharedKeyCount = min(m.sharedKeyCount, 2)
	}
	m.weights = [actionCount]int{4, 3, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1}
	for range 3 { // favour some actions, so that runs differ
		m.weights[r.IntN(int(actionCount))] += r.IntN(8)
	}
	if s.readShare > 0.5 {
		m.weights[actionGet] += 20
		m.readsSumKey = r.IntN(2) == 0
		if m.readsSumKey {
			m.weights[actionAdd] += 10
		}
	}
	m.listsSharedKeys = s.withLocalReads && s.limits.Homes > 0 && r.IntN(2) == 0
	if m.listsSharedKeys {
		m.weights[actionPut] += 20
		m.weights[actionReadRange] += 60
	}
	return m
}

func (c *client) sharedKey() []byte {
	if c.conflictBurst != nil {
		return fmt.Appendf(nil, "rush%d", c.conflictBurst.planIndex)
	}
	place := c.rand.Float64()
	for range int(c.sim.mix.skew) - 1 {
		place = min(place, c.rand.Float64())
	}
	return fmt.Appendf(nil, "hot%d", int(place*float64(c.sim.mix.sharedKeyCount)))
}

// randomKey returns a random key, shared or private.
func (c *client) randomKey() []byte {
	if c.conflictBurst != nil || c.rand.Float64() < c.sim.setup.sharedKeyShare {
		return c.sharedKey()
	}
	return fmt.Appendf(nil, "own%d", c.number)
}

// distinctKeys returns the keys of a transaction: a shared one and a few others, or sometimes many.
func (c *client) distinctKeys() [][]byte {
	count := 2 + c.rand.IntN(4)
	if c.rand.Float64() < c.sim.mix.largeTxnRate {
		count = 17 + c.rand.IntN(8)
	}
	keys := [][]byte{c.sharedKey()}
	for first := c.rand.IntN(6); len(keys) < count; first++ {
		keys = append(keys, fmt.Appendf(nil, "many%d", first%max(6, count)))
	}
	return keys
}

// uniqueValue returns a unique value, so that we can see which write a read returned.
func (c *client) uniqueValue() []byte {
	c.valueCount++
	return fmt.Appendf(nil, "v%d.%d", c.number, c.valueCount)
}

func (c *client) put(key []byte) wire.Op {
	return wire.Op{Kind: wire.OpPut, Key: key, Value: c.uniqueValue()}
}

func getOp(key []byte) wire.Op { return wire.Op{Kind: wire.OpGet, Key: key} }

// drawOp returns a random request.
func (c *client) drawOp() wire.Op {
	if c.session.wantsIncrement() {
		return c.session.increment()
	}
	total := 0
	for _, weight := range c.sim.mix.weights {
		total += weight
	}
	at := c.rand.IntN(total)
	for a, weight := range c.sim.mix.weights {
		at -= weight
		if at < 0 {
			return c.maybeWriteAndScan(c.withExpiry(c.newOp(action(a))))
		}
	}
	return wire.Op{}
}

func (c *client) newOp(a action) wire.Op {
	switch a {
	case actionPut:
		return c.maybePad(c.put(c.randomKey()))
	case actionGet:
		return getOp(c.readKey())
	case actionIncrement:
		key := []byte("count")
		if c.rand.IntN(8) == 0 {
			key = c.randomKey()
		}
		return wire.Op{Kind: wire.OpIncrement, Key: key, Delta: int64(c.rand.IntN(9)) - 4}
	case actionAdd:
		key := []byte(sumKey)
		if c.rand.IntN(8) == 0 {
			key = c.randomKey()
		}
		return wire.Op{Kind: wire.OpAdd, Key: key, Delta: 1}
	case actionCASVersion:
		key := c.randomKey()
		return c.compareAndSet(key, wire.Compare{
			Target: wire.CompareVersion, Relation: wire.Equal, Version: c.versions[string(key)],
		})
	case actionCASRandom:
		return c.compareAndSet(c.randomKey(), wire.Compare{
			Target:   wire.CompareTarget(1 + c.rand.IntN(2)),
			Relation: wire.CompareRelation(1 + c.rand.IntN(4)),
			Version:  uint64(c.rand.IntN(30)),
			Value:    fmt.Appendf(nil, "v%d.%d", c.rand.IntN(9), c.rand.IntN(30)),
		})
	case actionPutOrDelete:
		return c.putOrDelete()
	case actionAppend:
		op := c.put([]byte("log"))
		op.Kind = wire.OpAppend
		return op
	case actionSwapOrTake:
		return c.swapOrTake()
	case actionReadRange:
		return c.readRange()
	case actionDeleteRange:
		return c.deleteRange()
	case actionTakeTurn:
		return c.takeTurn()
	default:
		return c.transaction(a)
	}
}

// sumKey is the key with commuting increments.
const sumKey = "sum"

// deletableKey is sometimes deleted, together with other keys that have this prefix.
const deletableKey = "gone"

func (c *client) readKey() []byte {
	if c.sim.mix.readsSumKey && c.rand.IntN(4) > 0 {
		return []byte(sumKey)
	}
	switch c.rand.IntN(8) {
	case 0:
		return []byte(sumKey)
	case 1:
		return []byte(deletableKey)
	default:
		return c.randomKey()
	}
}

func (c *client) putOrDelete() wire.Op {
	if c.rand.IntN(2) == 0 {
		return c.put([]byte(deletableKey))
	}
	return wire.Op{Kind: wire.OpDelete, Key: []byte(deletableKey)}
}

func (c *client) swapOrTake() wire.Op {
	op := c.put([]byte(deletableKey))
	op.Kind = wire.OpSwap
	switch c.rand.IntN(3) {
	case 0:
		op.Key = c.randomKey()
	case 1:
		return wire.Op{Kind: wire.OpTake, Key: op.Key}
	}
	return op
}

// takeTurn returns a request of an optimistic writer.
func (c *client) takeTurn() wire.Op {
	key, rank := []byte("claimed"), uint64(1+c.rand.IntN(3))
	if !c.sim.hasWholeWrites() {
		return c.put(key)
	}
	claim := wire.Op{Kind: wire.OpClaim, Key: key, ClaimRank: rank}
	switch c.rand.IntN(4) {
	case 0:
		return claim
	case 1:
		return wire.Op{Kind: wire.OpRelease, Key: key, ClaimRank: rank}
	}
	return wire.Op{
		Kind: wire.OpTxn, Then: []wire.Op{c.put(key)}, Else: []wire.Op{claim, getOp(key)},
		Compares: []wire.Compare{
			{Key: key, Target: wire.CompareClaim, Relation: wire.GreaterOrEqual, Version: rank},
			{Key: key, Target: wire.CompareSize, Relation: wire.LessOrEqual, Version: uint64(4 + c.rand.IntN(4))},
		},
	}
}

// readRange returns a read of all keys, or of those with a prefix.
func (c *client) readRange() wire.Op {
	prefix := []string{"", "hot", "many", "gone"}[c.rand.IntN(4)]
	if c.sim.mix.listsSharedKeys && prefix != "" {
		prefix = "hot"
	}
	op := wire.Op{Kind: wire.OpRange, Key: []byte(prefix)}
	if s := &c.sim.setup; prefix != "" || s.withTenants || s.withCommands || s.withKeys || s.withJobs {
		// The keys from ~ on are in no history.
		op.End = []byte(prefix + "~")
	}
	if c.rand.IntN(3) == 0 {
		op.Limit = uint64(1 + c.rand.IntN(4))
	}
	if c.rand.IntN(4) == 0 {
		op.Options = wire.RangeOptions(1 + c.rand.IntN(2))
	}
	op.Reverse = c.valueCount%3 == 2
	return op
}

// deleteRange returns a delete of all keys with a prefix, or a put of such a key.
func (c *client) deleteRange() wire.Op {
	from, end := []byte(deletableKey), []byte(deletableKey+"~")
	op := wire.Op{Kind: wire.OpDeleteRange, Key: from, End: end}
	switch c.rand.IntN(6) {
	case 0:
		return op
	case 1: // delete the range only if it has enough keys
		return wire.Op{
			Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpRange, Key: from, End: end}, op},
			Compares: []wire.Compare{{
				Key: from, End: end, Target: wire.CompareCount, Relation: wire.Greater,
				Version: uint64(c.rand.IntN(3)),
			}},
			Else: []wire.Op{c.put(fmt.Appendf(nil, deletableKey+"%d", c.rand.IntN(4)))},
		}
	default:
		return c.put(fmt.Appendf(nil, deletableKey+"%d", c.rand.IntN(4)))
	}
}

func (c *client) compareAndSet(key []byte, condition wire.Compare) wire.Op {
	op := c.put(key)
	op.Kind = wire.OpCompareAndSet
	condition.Key = key
	op.Compares = []wire.Compare{condition}
	return op
}

func (c *client) transaction(a action) wire.Op {
	txn := wire.Op{Kind: wire.OpTxn}
	for i, key := range c.distinctKeys() {
		switch {
		case a == actionReadMany, a == actionReadWriteTxn && i%2 == 0, a == actionConditionalTxn && i > 1:
			txn.Then = append(txn.Then, getOp(key))
		default:
			txn.Then = append(txn.Then, c.put(key))
		}
	}
	if a == actionConditionalTxn {
		key := txn.Then[0].Key
		txn.Compares = []wire.Compare{
			{Key: key, Target: wire.CompareVersion, Relation: wire.Equal, Version: c.versions[string(key)]},
		}
		txn.Else = []wire.Op{getOp(key)}
	}
	if a != actionReadMany {
		txn.Then = c.maybeAddFailure(txn.Then)
	}
	return txn
}

// hasUniqueValue reports whether a request contains a value that no other request contains.
func hasUniqueValue(op *wire.Op) bool {
	switch op.Kind {
	case wire.OpPut, wire.OpCompareAndSet, wire.OpAppend, wire.OpSwap:
		return true
	}
	for i := range op.Then {
		if hasUniqueValue(&op.Then[i]) {
			return true
		}
	}
	return false
}

// widenFootprint sometimes returns a footprint that covers more than what is needed for the request. This is allowed
// (docs/internals/protocol, rule D6), and lets us test the order of ranges and snapshots.
func (c *client) widenFootprint(footprint epaxos.Footprint) epaxos.Footprint {
	if c.rand.Float64() >= c.sim.mix.widenRate {
		return footprint
	}
	widened := &footprint[c.rand.IntN(len(footprint))]
	how := c.rand.IntN(7)
	if widened.Range {
		how = 0
	}
	if how == 5 && footprint.ReadsOnly() && c.sim.setup.budgets.Max == smallBudgetMax {
		return footprint // it could share a command and be deferred, and a replica only expects that of real writes
	}
	switch how {
	case 0:
		return append(footprint, epaxos.Access{Mode: epaxos.Everything})
	case 1: // all keys from this one
		widened.Range = true
	case 2: // an empty range
		return append(footprint, epaxos.Access{Mode: epaxos.Write, Range: true, Key: "b", End: "a"})
	case 3: // all keys with the same prefix
		widened.Range, widened.End = true, strings.TrimRight(widened.Key, "0123456789")+"~"
		widened.Key = strings.TrimRight(widened.Key, "0123456789")
	case 4: // the same access twice
		return append(footprint, *widened)
	case 5: // an unused key of another space
		return append(footprint, epaxos.Access{Mode: epaxos.Write, Space: epaxos.SpaceSession, Key: widened.Key})
	default: // a range with only this key
		widened.Range, widened.End = true, widened.Key+"\x00"
	}
	return footprint
}
