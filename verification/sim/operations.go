package sim

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// mix determines the requests of a run.
type mix struct {
	keys    int     // number of shared keys
	skew    float64 // 1 selects shared keys evenly; larger values prefer the first ones
	move    float64 // probability that a client changes its replica
	burst   float64 // probability of several requests at once
	wide    float64 // probability of a footprint that is too wide
	big     float64 // probability of a transaction with many keys
	sums    bool    // most reads are of the key with commuting increments
	weights [actions]int
}

// action is a kind of request.
type action uint8

const (
	put action = iota
	get
	increment  // an increment that returns the sum; the value may not be a number
	add        // an increment that returns nothing and commutes with others; the value may not be a number
	casVersion // a compare-and-set with the last version that the client has seen
	casRandom  // a compare-and-set with a random condition
	putOrDelete
	readMany
	writeMany
	transfer    // a transaction that reads some keys and writes others
	conditional // a transaction with a condition and two branches
	appendValue
	swapOrTake
	readRange
	deleteRange // sometimes with a condition on the number of keys
	actions
)

func drawMix(r *rand.Rand, s *setup) mix {
	m := mix{
		keys: []int{1, 2, 2, 4, 8}[r.IntN(5)], skew: []float64{1, 2, 4}[r.IntN(3)], move: []float64{0.05, 0.5, 1}[r.IntN(3)],
		burst: []float64{0, 0, 0.1, 0.5}[r.IntN(4)], wide: []float64{0, 0, 0.03, 0.1}[r.IntN(4)], big: 0.02,
	}
	if s.profile == recovery {
		m.keys = min(m.keys, 2)
	}
	m.weights = [actions]int{4, 3, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1, 1}
	for range 3 { // so that runs differ
		m.weights[r.IntN(int(actions))] += r.IntN(8)
	}
	if s.reads > 0.5 {
		m.weights[get] += 20
		if m.sums = r.IntN(2) == 0; m.sums {
			m.weights[add] += 10
		}
	}
	return m
}

func (c *client) shared() []byte {
	if c.rush != nil {
		return fmt.Appendf(nil, "rush%d", c.rush.index)
	}
	place := c.rand.Float64()
	for range int(c.sim.mix.skew) - 1 {
		place = min(place, c.rand.Float64())
	}
	return fmt.Appendf(nil, "hot%d", int(place*float64(c.sim.mix.keys)))
}

// key returns a random key, shared or private.
func (c *client) key() []byte {
	if c.rush != nil || c.rand.Float64() < c.sim.setup.sharedKeys {
		return c.shared()
	}
	return fmt.Appendf(nil, "own%d", c.number)
}

// several returns distinct keys.
func (c *client) several() [][]byte {
	count := 2 + c.rand.IntN(4)
	if c.rand.Float64() < c.sim.mix.big {
		count = 17 + c.rand.IntN(8)
	}
	keys := [][]byte{c.shared()}
	for first := c.rand.IntN(6); len(keys) < count; first++ {
		keys = append(keys, fmt.Appendf(nil, "many%d", first%max(6, count)))
	}
	return keys
}

// value returns a unique value, so that we can see which write a read returned.
func (c *client) value() []byte {
	c.values++
	return fmt.Appendf(nil, "v%d.%d", c.number, c.values)
}

func (c *client) put(key []byte) wire.Op {
	return wire.Op{Kind: wire.OpPut, Key: key, Value: c.value()}
}

func getOf(key []byte) wire.Op { return wire.Op{Kind: wire.OpGet, Key: key} }

// draw returns a random request.
func (c *client) draw() wire.Op {
	if c.session.shouldCount() {
		return c.session.increment()
	}
	total := 0
	for _, weight := range c.sim.mix.weights {
		total += weight
	}
	at := c.rand.IntN(total)
	for a, weight := range c.sim.mix.weights {
		if at -= weight; at < 0 {
			return c.withExpiry(c.make(action(a)))
		}
	}
	return wire.Op{}
}

func (c *client) make(a action) wire.Op {
	switch a {
	case put:
		return c.padded(c.put(c.key()))
	case get:
		return getOf(c.readKey())
	case increment:
		key := []byte("count")
		if c.rand.IntN(8) == 0 {
			key = c.key()
		}
		return wire.Op{Kind: wire.OpIncrement, Key: key, Delta: int64(c.rand.IntN(9)) - 4}
	case add:
		key := []byte(sumKey)
		if c.rand.IntN(8) == 0 {
			key = c.key()
		}
		return wire.Op{Kind: wire.OpAdd, Key: key, Delta: 1}
	case casVersion:
		key := c.key()
		return c.compareAndSet(key, wire.Compare{
			Target: wire.CompareVersion, Relation: wire.Equal, Version: c.versions[string(key)],
		})
	case casRandom:
		return c.compareAndSet(c.key(), wire.Compare{
			Target:   wire.CompareTarget(1 + c.rand.IntN(2)),
			Relation: wire.CompareRelation(1 + c.rand.IntN(4)),
			Version:  uint64(c.rand.IntN(30)),
			Value:    fmt.Appendf(nil, "v%d.%d", c.rand.IntN(9), c.rand.IntN(30)),
		})
	case putOrDelete:
		return c.putOrDelete()
	case appendValue:
		op := c.put([]byte("log"))
		op.Kind = wire.OpAppend
		return op
	case swapOrTake:
		return c.swapOrTake()
	case readRange:
		return c.readRange()
	case deleteRange:
		return c.deleteRange()
	default:
		return c.transaction(a)
	}
}

// sumKey is the key with commuting increments.
const sumKey = "sum"

// deletedKey is sometimes deleted, together with other keys that have this prefix.
const deletedKey = "gone"

func (c *client) readKey() []byte {
	if c.sim.mix.sums && c.rand.IntN(4) > 0 {
		return []byte(sumKey)
	}
	switch c.rand.IntN(8) {
	case 0:
		return []byte(sumKey)
	case 1:
		return []byte(deletedKey)
	default:
		return c.key()
	}
}

func (c *client) putOrDelete() wire.Op {
	if c.rand.IntN(2) == 0 {
		return c.put([]byte(deletedKey))
	}
	return wire.Op{Kind: wire.OpDelete, Key: []byte(deletedKey)}
}

func (c *client) swapOrTake() wire.Op {
	op := c.put([]byte(deletedKey))
	op.Kind = wire.OpSwap
	switch c.rand.IntN(3) {
	case 0:
		op.Key = c.key()
	case 1:
		return wire.Op{Kind: wire.OpTake, Key: op.Key}
	}
	return op
}

// readRange returns a read of all keys, or of those with a prefix.
func (c *client) readRange() wire.Op {
	prefix := []string{"", "hot", "many", "gone"}[c.rand.IntN(4)]
	op := wire.Op{Kind: wire.OpRange, Key: []byte(prefix)}
	if prefix != "" || c.sim.setup.tenants { // the histories do not contain the keys of tenants
		op.End = []byte(prefix + "~")
	}
	if c.rand.IntN(3) == 0 {
		op.Limit = uint64(1 + c.rand.IntN(4))
	}
	if c.rand.IntN(4) == 0 {
		op.Options = wire.RangeOptions(1 + c.rand.IntN(2))
	}
	return op
}

// deleteRange returns a delete of all keys with a prefix, or a put of such a key.
func (c *client) deleteRange() wire.Op {
	from, end := []byte(deletedKey), []byte(deletedKey+"~")
	op := wire.Op{Kind: wire.OpDeleteRange, Key: from, End: end}
	switch c.rand.IntN(6) {
	case 0:
		return op
	case 1: // only if there are enough keys
		return wire.Op{
			Kind: wire.OpTxn, Then: []wire.Op{{Kind: wire.OpRange, Key: from, End: end}, op},
			Compares: []wire.Compare{{
				Key: from, End: end, Target: wire.CompareCount, Relation: wire.Greater,
				Version: uint64(c.rand.IntN(3)),
			}},
			Else: []wire.Op{c.put(fmt.Appendf(nil, deletedKey+"%d", c.rand.IntN(4)))},
		}
	default:
		return c.put(fmt.Appendf(nil, deletedKey+"%d", c.rand.IntN(4)))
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
	for i, key := range c.several() {
		switch {
		case a == readMany, a == transfer && i%2 == 0, a == conditional && i > 1:
			txn.Then = append(txn.Then, getOf(key))
		default:
			txn.Then = append(txn.Then, c.put(key))
		}
	}
	if a == conditional {
		key := txn.Then[0].Key
		txn.Compares = []wire.Compare{
			{Key: key, Target: wire.CompareVersion, Relation: wire.Equal, Version: c.versions[string(key)]},
		}
		txn.Else = []wire.Op{getOf(key)}
	}
	return txn
}

// unique reports whether a request contains a value that no other request contains.
func unique(op *wire.Op) bool {
	switch op.Kind {
	case wire.OpPut, wire.OpCompareAndSet, wire.OpAppend, wire.OpSwap:
		return true
	}
	for i := range op.Then {
		if unique(&op.Then[i]) {
			return true
		}
	}
	return false
}

// widen sometimes returns a footprint that covers more than what is needed for the request. This is allowed
// (docs/protocol.md, rule D6), and lets us test the order of ranges and snapshots.
func (c *client) widen(footprint epaxos.Footprint) epaxos.Footprint {
	if c.rand.Float64() >= c.sim.mix.wide {
		return footprint
	}
	widened := &footprint[c.rand.IntN(len(footprint))]
	how := c.rand.IntN(7)
	if widened.Range {
		how = 0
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
