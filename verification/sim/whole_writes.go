package sim

import (
	"math"
	"slices"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/wire"
)

// Requests that cannot be done as a whole, and the checks of rule X18. The histories then show that nobody sees a part
// of them.

// hasWholeWrites reports whether all new requests execute at a format level with rule X18, which the models describe.
func (sim *simulator) hasWholeWrites() bool {
	return sim.checker.sessions.format >= wire.FormatOfAtomicWrites
}

// maybeAddFailure sometimes inserts a write into a transaction that may fail: for its type, or for an overflow.
func (c *client) maybeAddFailure(branch []wire.Op) []wire.Op {
	if !c.sim.hasWholeWrites() || c.rand.IntN(4) > 0 {
		return branch
	}
	op := wire.Op{Kind: wire.OpIncrement, Key: []byte("own1"), Delta: 1}
	if c.rand.IntN(2) == 0 {
		op.Key, op.Delta = []byte("large"), math.MaxInt64/2*int64(c.rand.IntN(4)-1)
	}
	return slices.Insert(branch, 1+c.rand.IntN(len(branch)), op)
}

// checkWhole checks that a request which reports a failure has written nothing, that a transaction which reports none
// contains none, and that a claim writes no version.
func (c *checker) checkWhole(at requestPosition, payload, encoded []byte, view *recordingView) {
	op, err := wire.DecodeOp(payload)
	if err != nil || view.FormatLevel() < wire.FormatOfAtomicWrites {
		return
	}
	result, _ := wire.DecodeResult(encoded) // clients check that it decodes
	fails := func(r wire.Result) bool {
		return r.Status == wire.OpWrongType || r.Status == wire.OpLimitExceeded || r.Status == wire.OpLeaseGone
	}
	switch {
	case slices.ContainsFunc(result.Results, fails):
		c.failWhole(at.id, "is applied although one of its operations has failed")
	case fails(result) && (!view.undone || len(view.writes) > 0):
		c.failWhole(at.id, "has failed, but is not undone")
	case (op.Kind == wire.OpClaim || op.Kind == wire.OpRelease) && len(view.writes) > 0:
		c.failWhole(at.id, "only changes a claim, but writes a version")
	case view.undone:
		c.sessions.undone[at] = true
	}
}

func (c *checker) failWhole(id epaxos.InstanceID, what string) {
	c.sim.failf("whole", "a request of %v %s", id, what)
}
