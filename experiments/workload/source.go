package workload

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"math"
	"math/rand/v2"
	"sort"
	"sync"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

const (
	hotKey = "hot"
	// counterSuffix is appended to the keys of adds. They must be separate from other keys, because their values are
	// numbers.
	counterSuffix = "+"
	// keysPerTxn is the number of keys that a transaction puts.
	keysPerTxn = 2
	// scanKeysMax is the maximum length of a scan, as in YCSB.
	scanKeysMax = 100
	// sharedKeysEnd is greater than all shared keys.
	sharedKeysEnd = "key!"
)

// RandomStreams contains the random streams of a Source. They are separate, so that additional draws from one of them
// do not affect the other.
type RandomStreams struct{ Arrivals, Keys *rand.Rand }

// Source generates the requests of one region's clients. It is not safe for concurrent use.
type Source struct {
	spec        *Spec
	region      int
	streams     RandomStreams
	keyCDF      []float64 // cumulative probabilities of the shared keys, by rank; nil if there are none
	sequence    uint64
	insertCount int
	padding     *rand.ChaCha8 // fills values; separate, so that their size does not affect keys and arrivals
}

// NewSource returns the source of a region, counted from 0. The Spec must be valid.
func NewSource(spec *Spec, region int, streams RandomStreams) *Source {
	s := &Source{spec: spec, region: region, streams: streams, padding: rand.NewChaCha8([32]byte{byte(region)})}
	if spec.sharesKeys() {
		s.keyCDF = zipfCDF(spec.ZipfExponent, spec.SharedKeyCount)
	}
	return s
}

// NextInterval returns the time until the next request of an open loop.
func (s *Source) NextInterval() time.Duration {
	return time.Duration(s.streams.Arrivals.ExpFloat64() / s.spec.Load.Rate * float64(time.Second))
}

// StartDelay returns when a client of a closed loop sends its first request. This is a random time within one second.
// Otherwise, all clients would always send at the same time.
func (s *Source) StartDelay() time.Duration {
	return time.Duration(s.streams.Arrivals.Float64() * float64(time.Second))
}

// NextOp returns the next request, which the caller can modify.
//
// There are separate keys for adds, which are chosen in the same way. Thus, adds to the hot key do not interfere with
// each other or with its puts and gets.
func (s *Source) NextOp() wire.Op {
	s.sequence++
	key := s.nextKey()
	kind := s.streams.Keys.Float64() * 100
	switch w := s.spec; {
	case kind >= 100-w.InsertPercent:
		s.insertCount++
		return s.put(s.insertedKey(s.insertCount))
	case kind >= 100-w.InsertPercent-w.ScanPercent:
		limit := 1 + s.streams.Keys.Uint64N(scanKeysMax)
		return wire.Op{Kind: wire.OpRange, Key: key, End: []byte(sharedKeysEnd), Limit: limit}
	case kind < w.WritePercent:
		return s.put(key)
	case kind < w.WritePercent+w.AddPercent:
		return wire.Op{Kind: wire.OpAdd, Key: append(key, counterSuffix...), Delta: 1}
	case kind < w.WritePercent+w.AddPercent+w.TxnPercent:
		op := wire.Op{Kind: wire.OpTxn, Then: []wire.Op{s.put(key)}}
		for len(op.Then) < keysPerTxn {
			op.Then = append(op.Then, s.put(s.nextKey()))
		}
		return op
	}
	return wire.Op{Kind: wire.OpGet, Key: key}
}

func (s *Source) nextKey() []byte {
	r := s.streams.Keys
	switch {
	case s.keyCDF != nil && (s.spec.ConflictPercent == 0 || r.Float64()*100 >= s.spec.ConflictPercent):
		return s.keyOfRank(sort.SearchFloat64s(s.keyCDF, r.Float64()))
	case s.keyCDF != nil || r.Float64()*100 < s.spec.ConflictPercent:
		return []byte(hotKey)
	}
	return fmt.Appendf(nil, "%d-%d", s.region+1, r.IntN(cmp.Or(s.spec.OwnKeyCount, ownKeysDefault)))
}

// keyOfRank returns a shared key. The most popular one has rank 0.
func (s *Source) keyOfRank(rank int) []byte {
	switch {
	case !s.spec.PreferLatest:
		return sharedKey(rank)
	case rank < s.insertCount:
		return s.insertedKey(s.insertCount - rank)
	}
	return sharedKey(rank - s.insertCount)
}

// sharedKey returns a different key for each number. As in YCSB, neighbours in popularity are not neighbours in order.
func sharedKey(number int) []byte {
	const odd = 0x9e3779b1
	return fmt.Appendf(nil, "key %08x", uint32(number+1)*odd)
}

// insertedKey returns the key of an insert of this region, counted from 1.
func (s *Source) insertedKey(number int) []byte {
	return fmt.Appendf(sharedKey(s.spec.SharedKeyCount+number+s.region<<24), "-%d", s.region+1)
}

// put returns an operation with a value that is unique in the run. The value does not compress, so that its size is
// what crosses the network.
func (s *Source) put(key []byte) wire.Op {
	value := make([]byte, max(s.spec.ValueBytes, 16))
	binary.BigEndian.PutUint64(value, uint64(s.region))
	binary.BigEndian.PutUint64(value[8:], s.sequence)
	_, _ = s.padding.Read(value[16:]) // never fails
	return wire.Op{Kind: wire.OpPut, Key: key, Value: value}
}

// zipfCache caches the tables, because they are large and usually needed by many runs.
var zipfCache struct {
	sync.Mutex
	tables map[string][]float64
}

// zipfCDF returns the cumulative distribution of ranks with weights rank^-exponent.
func zipfCDF(exponent float64, keys int) []float64 {
	zipfCache.Lock()
	defer zipfCache.Unlock()
	name := fmt.Sprint(exponent, keys)
	if table := zipfCache.tables[name]; table != nil {
		return table
	}
	table := make([]float64, keys)
	sum := 0.0
	for i := range table {
		sum += math.Pow(float64(i+1), -exponent)
		table[i] = sum
	}
	for i := range table {
		table[i] /= sum
	}
	if zipfCache.tables == nil {
		zipfCache.tables = map[string][]float64{}
	}
	zipfCache.tables[name] = table
	return table
}
