// Package claims makes optimistic writers take turns on busy keys, oldest first (clients.OpClaim). Without it, the
// writer with the shortest round trip would always win. Claims only affect who commits next. So a wrong clock can keep
// a writer from getting its turn, but cannot cause a wrong result.
//
// clients.Client.Update and the batches of the Redis agent are such writers.
package claims

import (
	"context"
	"time"
)

// Writer contains what one writer knows about claims, from its first attempt to its last. Op is clients.Op, which this
// package cannot import.
type Writer[Op any] struct {
	Rank         uint64        // when it has arrived, in Unix microseconds; it only writes keys that are clients.Unclaimed
	ClaimTimeout time.Duration // how long a claim may block an unchanged key before we assume that its owner has crashed

	claim, release      func(key string, rank uint64) Op
	busyKeys            map[string]*busyKey
	possiblyClaimedKeys map[string]bool // the keys that may have our claim
}

// busyKey is a key that has made a commit fail, or that another writer has claimed.
type busyKey struct {
	version, claim      uint64    // as we have seen them last
	unchangedSince      time.Time // when we have first seen both
	blockedByOlderClaim bool      // whether an older claim keeps us from writing the key
	ignoredClaimCount   int       // how often it has changed although there was no older claim
}

// NewWriter returns a writer that gives up after timeout. claim and release are clients.OpClaim and clients.OpRelease.
func NewWriter[Op any](arrivedAt time.Time, timeout time.Duration, claim, release func(string, uint64) Op) Writer[Op] {
	return Writer[Op]{
		Rank:         uint64(max(arrivedAt.UnixMicro(), 1)),
		claim:        claim,
		release:      release,
		ClaimTimeout: timeout / claimTimeoutDivisor,
	}
}

func (w *Writer[Op]) isOlderClaim(claim uint64) bool { return claim != 0 && claim < w.Rank }

// Observe records the version and the claim of a key. changed is set if its version has made a commit fail, and writes
// if the writer writes it. The result is whether an older claim prevents this write.
func (w *Writer[Op]) Observe(key string, version, claim uint64, changed, writes bool) (blocked bool) {
	k := w.busyKeys[key]
	switch {
	case k == nil && !changed && (!writes || claim == 0):
		return false
	case k == nil:
		k = (&busyKey{})
		if w.busyKeys == nil {
			w.busyKeys, w.possiblyClaimedKeys = map[string]*busyKey{}, map[string]bool{}
		}
		w.busyKeys[key] = k
	case changed && !w.isOlderClaim(k.claim) && !w.isOlderClaim(claim):
		k.ignoredClaimCount++
	}
	if k.version != version || k.claim != claim {
		k.version, k.unchangedSince = version, time.Now()
	}
	k.claim, k.blockedByOlderClaim = claim, writes && w.isOlderClaim(claim)
	return k.blockedByOlderClaim
}

// HasBusyKeys reports whether OpsForFailedCommit may return anything.
func (w *Writer[Op]) HasBusyKeys() bool { return len(w.busyKeys) > 0 }

// OpsForFailedCommit returns what a failed commit does with those of its keys that are busy: it removes an abandoned
// claim, or else claims the key if mayClaim is set. It also returns the keys that it claims, for NoteClaimed.
func (w *Writer[Op]) OpsForFailedCommit(keys []string, mayClaim bool) (ops []Op, claimed []string) {
	for _, key := range keys {
		switch k := w.busyKeys[key]; {
		case k == nil:
		case k.blockedByOlderClaim && time.Since(k.unchangedSince) > w.ClaimTimeout:
			ops = append(ops, w.release(key, k.claim))
		case mayClaim:
			ops, claimed = append(ops, w.claim(key, w.Rank)), append(claimed, key)
		}
	}
	return ops, claimed
}

// NoteClaimed records that the claims of OpsForFailedCommit may have taken effect.
func (w *Writer[Op]) NoteClaimed(claimed []string) {
	for _, key := range claimed {
		w.possiblyClaimedKeys[key] = true
	}
}

// ReleaseOps returns the operations that remove all claims of the writer. They have no effect on other keys.
func (w *Writer[Op]) ReleaseOps() (ops []Op) {
	for key := range w.possiblyClaimedKeys {
		ops = append(ops, w.release(key, w.Rank))
	}
	return ops
}

// NoteReleased records that ReleaseOps have taken effect.
func (w *Writer[Op]) NoteReleased() { clear(w.possiblyClaimedKeys) }

// AreClaimsIgnored reports whether claims do not protect one of the keys, as when additions or plain puts keep writing
// it.
func (w *Writer[Op]) AreClaimsIgnored() bool {
	for _, k := range w.busyKeys {
		if k.ignoredClaimCount >= ignoredClaimsMax {
			return true
		}
	}
	return false
}

// WaitBeforeRetry waits for a quarter of the time for which the same claim has blocked us. So if its owner is far away
// or has crashed, we ask less and less often.
func (w *Writer[Op]) WaitBeforeRetry(ctx context.Context) {
	var blockedFor time.Duration
	for _, k := range w.busyKeys {
		if k.blockedByOlderClaim {
			blockedFor = max(blockedFor, time.Since(k.unchangedSince))
		}
	}
	select {
	case <-time.After(min(blockedFor, w.ClaimTimeout) / 4):
	case <-ctx.Done():
	}
}
