package clients

import (
	"context"
	"time"

	"github.com/epaxos/epaxos/internal/wire"
)

type withExpiry func() wire.Expiry

func (e withExpiry) applyPut(op *wire.Op) { op.Expiry = e() }

// WithTTL makes the key expire: the cluster deletes it when ttl has passed. This is much cheaper than a lease for each
// key. A later put without this option or KeepTTL removes the expiry. Append, Increment and Add do not change it.
//
// The TTL is rounded up to milliseconds, and is at least 1 ms and at most 100 years. Replicas measure it with their
// monotonic clocks, starting when they execute the write. After its end, no request sees the key, except for stale
// reads, snapshots and watches. These see a normal delete, usually one round trip later. A request that arrives in
// between waits for this delete, also a session read.
//
// Restarts and restores extend the TTL by at most a round trip and the difference between the wall clocks of the
// voters. If no majority of these is within two seconds, the TTL begins again at a restart. One wrong wall clock
// deletes nothing early, unless it is that of the only voter. Result.Expires is on the clock of this process, even if
// that is wrong.
func WithTTL(ttl time.Duration) PutOption {
	return withExpiry(func() wire.Expiry { return expiryAfter(ttl) })
}

// WithExpiry is like WithTTL with the time that is left until at, by the clock of this process.
func WithExpiry(at time.Time) PutOption {
	return withExpiry(func() wire.Expiry { return expiryOf(time.Until(at), at) })
}

// KeepTTL leaves the expiry of the key as it is.
func KeepTTL() PutOption { return withExpiry(func() wire.Expiry { return wire.Expiry{Keep: true} }) }

// Expire sets the TTL of an existing key, see WithTTL. This creates a new version of the key. If the key does not
// exist, Found is false and the error is nil. Result.Expires is the previous expiry.
//
// Replicas write the value again, so the limit of Append applies: for a value of more than 256 KiB, Expire, ExpireAt
// and Persist return ErrLimit. Put such a value again instead.
func (c *Client) Expire(ctx context.Context, key string, ttl time.Duration) (Result, error) {
	return c.applyOp(ctx, OpExpire(key, ttl).op)
}

// ExpireAt is like Expire with the time that is left until at, by the clock of this process.
func (c *Client) ExpireAt(ctx context.Context, key string, at time.Time) (Result, error) {
	return c.applyOp(ctx, OpExpireAt(key, at).op)
}

// Persist removes the expiry of a key, and returns it in Result.Expires. If there is none, nothing is written.
func (c *Client) Persist(ctx context.Context, key string) (Result, error) {
	return c.applyOp(ctx, OpPersist(key).op)
}

// AddWithTTL is like Add, and also sets a TTL if the key has none. Further additions do not postpone the expiry, so
// the key counts the events of one period, as a rate limiter needs it.
//
// Additions have no agreed order. If they specify different TTLs, the longest one applies, starting with the first
// addition that has it.
func (c *Client) AddWithTTL(ctx context.Context, key string, delta int64, ttl time.Duration) (Result, error) {
	return c.applyOp(ctx, OpAddWithTTL(key, delta, ttl).op)
}

// OpExpire sets the TTL of a key, like Client.Expire. In a transaction, the value of the key counts towards the limit
// that OpAppend describes. The same is true for OpExpireAt and OpPersist.
func OpExpire(key string, ttl time.Duration) Op { return expireOp(key, expiryAfter(ttl)) }

// OpExpireAt sets the expiry of a key, like Client.ExpireAt.
func OpExpireAt(key string, at time.Time) Op { return expireOp(key, expiryOf(time.Until(at), at)) }

// OpPersist removes the expiry of a key, like Client.Persist.
func OpPersist(key string) Op { return expireOp(key, wire.Expiry{}) }

// OpAddWithTTL adds to a key and sets a TTL if it has none, like Client.AddWithTTL.
func OpAddWithTTL(key string, delta int64, ttl time.Duration) Op {
	return Op{wire.Op{Kind: wire.OpAdd, Key: []byte(key), Delta: delta, Expiry: expiryAfter(ttl)}}
}

func expireOp(key string, e wire.Expiry) Op {
	return Op{wire.Op{Kind: wire.OpExpire, Key: []byte(key), Expiry: e}}
}

func expiryAfter(ttl time.Duration) wire.Expiry {
	return expiryOf(ttl, time.Now().Add(min(ttl, wire.TTLMillisMax*time.Millisecond)))
}

func expiryOf(ttl time.Duration, at time.Time) wire.Expiry {
	milliseconds := uint64((max(ttl, 1)-1)/time.Millisecond + 1)
	return wire.Expiry{TTLMillis: min(milliseconds, wire.TTLMillisMax), AtUnixMillis: uint64(max(at.UnixMilli(), 1))}
}
