package wire

import (
	"crypto/sha256"
	"math"

	"github.com/epaxos/epaxos/epaxos"
)

// KeyedRequestNumber is the number of each request with an idempotency key (rule O11). No session reaches it, because a
// checkpoint only advances by one window.
const KeyedRequestNumber = math.MaxUint64

// IdempotencyKeyHash returns what a request with this idempotency key has in place of a session ID.
func IdempotencyKeyHash(key string) epaxos.SessionID {
	hash := sha256.Sum256([]byte(key))
	return epaxos.SessionID(hash[:])
}

// ShardKey returns the key in epaxos.SpaceSession that stands for the idempotency keys whose hash begins with a byte.
func ShardKey(shard uint8) string { return epaxos.SessionID{}.Key() + string([]byte{shard}) }

// Sweep deletes old records of idempotency keys (rule O13).
type Sweep struct {
	Shard            uint8
	From, End        string // the range of records, after their ShardKey; an empty End is that of the shard
	FloorMillis      uint64 // the new floor of the shard, unless it has a higher one
	WrongFloorMillis uint64 // a higher floor that is replaced all the same, or 0
	LifetimeMillis   uint64 // how much older than FloorMillis a record must be
}

func (c *coder) sweep(s *Sweep) {
	defer c.end(c.begin("sweep"))
	c.uint("shard", &s.Shard)
	c.key(&s.From)
	c.key(&s.End)
	c.uint("floor", &s.FloorMillis)
	c.uint("wrong floor", &s.WrongFloorMillis)
	c.boundedNumber("lifetime", &s.LifetimeMillis, 1, TTLMillisMax)
}
