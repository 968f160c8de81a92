package kv

import "github.com/epaxos/epaxos/internal/wire"

// A claim is a number on a key with which optimistic writers take turns (decision "Claims"). The machine
// only stores and compares it: it never refuses a write because of a claim.

// setClaim executes OpClaim and OpRelease. The key keeps its version, which may be a fencing token, and watches do
// not report the claim. Below format level 3, it is a write like any other.
func (e *executor) setClaim(op *wire.Op) wire.Result {
	rec := e.getHead(op.Key)
	changes, claim := rec.claim == 0 || op.ClaimRank < rec.claim, op.ClaimRank
	if op.Kind == wire.OpRelease {
		changes, claim = rec.claim == op.ClaimRank, 0
	}
	switch {
	case !rec.found || !changes || rec.job.isSet(): // a job has its state in the place of a claim
	case e.growthBytes+rec.valueSize > wire.GrowthBytesMax:
		return wire.Result{Status: wire.OpLimitExceeded, Found: true, Version: rec.version}
	default:
		e.growthBytes += rec.valueSize
		rec = e.get(op.Key)
		rec.claim = claim
		if e.view.FormatLevel() >= wire.FormatOfAtomicWrites {
			e.view.Rewrite(string(op.Key), rec.encode())
		} else {
			rec.version++
			e.view.Put(string(op.Key), rec.encode())
		}
	}
	return wire.Result{Status: wire.OpOK, Found: rec.found, Version: rec.visibleVersion()}
}
