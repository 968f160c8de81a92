package redis

import (
	"context"
	"time"

	"github.com/epaxos/epaxos/clients"
)

// ignoredClaimsMax is how often a batch loses a key to writers without a claim before it stops relying on its own.
const ignoredClaimsMax = 5

// claims makes the batches of all agents take turns on busy keys, oldest first (clients.OpClaim). Without it, the batch
// with the shortest round trip would always win. Claims only affect who commits next. So a wrong clock can keep an
// agent from getting its turn, but cannot cause a wrong result.
type claims struct {
	rank     uint64        // when the batch has arrived, in Unix microseconds
	patience time.Duration // how long a claim may block an unchanged key before we assume that its owner has crashed
	busy     map[string]*busyKey
	held     keySet // the keys that may have our claim
}

// busyKey is a key that has made a commit fail, or that another batch has claimed.
type busyKey struct {
	version, claim uint64    // as we have seen them last
	seenAt         time.Time // when we have first seen this version
	blocked        bool      // whether an older claim keeps us from writing the key
	ignoredCount   int       // how often it has changed although there was no older claim
}

func newClaims(arrivedAt time.Time, timeout time.Duration) claims {
	return claims{rank: uint64(max(arrivedAt.UnixMicro(), 1)), patience: timeout / 5, held: keySet{}}
}

func (c *claims) isOlder(claim uint64) bool { return claim != 0 && claim < c.rank }

// condition returns the condition for writing a key.
func (c *claims) condition(key string) clients.Compare { return clients.Unclaimed(key, c.rank) }

// observe records the state of a key. changed is set if its version has made a commit fail, and writes if the batch
// writes it. The result is whether an older claim prevents this write.
func (c *claims) observe(key string, state clients.Result, changed, writes bool) (blocked bool) {
	k := c.busy[key]
	switch {
	case k == nil && !changed && (!writes || state.Claim == 0):
		return false
	case k == nil:
		if k = (&busyKey{}); c.busy == nil {
			c.busy = map[string]*busyKey{}
		}
		c.busy[key] = k
	case changed && !c.isOlder(k.claim) && !c.isOlder(state.Claim):
		k.ignoredCount++
	}
	if k.version != state.Version {
		k.version, k.seenAt = state.Version, time.Now()
	}
	k.claim, k.blocked = state.Claim, writes && c.isOlder(state.Claim)
	return k.blocked
}

// ops returns what a failed commit does with those of its keys that are busy: it removes an abandoned claim, or else
// claims the key if mayClaim is set. It also returns the keys that it claims.
func (c *claims) ops(keys []string, mayClaim bool) (ops []clients.Op, claimed []string) {
	for _, key := range keys {
		switch k := c.busy[key]; {
		case k == nil:
		case k.blocked && time.Since(k.seenAt) > c.patience:
			ops = append(ops, clients.OpRelease(key, k.claim))
		case mayClaim:
			ops, claimed = append(ops, clients.OpClaim(key, c.rank)), append(claimed, key)
		}
	}
	return ops, claimed
}

// areIgnored reports whether claims do not protect one of the keys, as when EPAXOS.ADD or a Go client keeps writing it.
func (c *claims) areIgnored() bool {
	for _, k := range c.busy {
		if k.ignoredCount >= ignoredClaimsMax {
			return true
		}
	}
	return false
}

// pause waits for a quarter of the time for which the same claim has blocked us. So if its owner is far away or has
// crashed, we ask less and less often.
func (c *claims) pause(ctx context.Context) {
	var blockedFor time.Duration
	for _, k := range c.busy {
		if k.blocked {
			blockedFor = max(blockedFor, time.Since(k.seenAt))
		}
	}
	select {
	case <-time.After(min(blockedFor, c.patience) / 4):
	case <-ctx.Done():
	}
}

// releaseOps returns the operations that remove all claims of the batch. They have no effect on other keys.
func (c *claims) releaseOps() (ops []clients.Op) {
	for key := range c.held {
		ops = append(ops, clients.OpRelease(key, c.rank))
	}
	return ops
}

// releaseAll removes the claims that no commit has removed. It must precede the replies, because a release is a new
// version, which would fail the client's next WATCH.
func (c *claims) releaseAll(ctx context.Context, client *clients.Client) {
	if len(c.held) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, c.patience)
	defer cancel()
	_, _ = client.Txn(ctx).Then(c.releaseOps()...).Commit() // if it fails, others release the claims
}
