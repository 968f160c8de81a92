package clients

import "github.com/epaxos/epaxos/internal/wire"

// OpClaim asks other writers of a key to wait. It is for optimistic transactions, which read a key and then write it if
// its version has not changed. On a busy key, a client that is farther away than the others would lose every time.
// Client.Update does all of the following for you.
//
// Each writer chooses a rank above 0, such as the time at which it began, and adds the condition Unclaimed. A writer
// that has lost adds OpClaim and OpGet to its Else branch. The key keeps the claim with the lowest rank, so that this
// writer succeeds next. Claims only affect writers that check them.
//
// Every write removes the claim, and so does OpRelease. A claim does not expire: if it stays for too long, its owner
// may have crashed, and others should release it (Result.Claim). A claim keeps the version of the key, and watches do
// not report it. It has no effect on a key that does not exist, or beyond the limit that OpAppend describes.
func OpClaim(key string, rank uint64) Op {
	return Op{wire.Op{Kind: wire.OpClaim, Key: []byte(key), ClaimRank: rank}}
}

// OpRelease removes the claim on a key if it has the given rank.
func OpRelease(key string, rank uint64) Op {
	return Op{wire.Op{Kind: wire.OpRelease, Key: []byte(key), ClaimRank: rank}}
}

// Unclaimed is true unless the key has a claim with a lower rank than the given one.
func Unclaimed(key string, rank uint64) Compare {
	return Compare{wire.Compare{Key: []byte(key), Target: wire.CompareClaim, Relation: wire.GreaterOrEqual, Version: rank}}
}
