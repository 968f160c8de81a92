package replica

import (
	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// A client can give a write an idempotency key, such as the ID of an order. If it sends the write again within an hour,
// it gets the recorded result, and nothing happens twice. To delete such a record later, we must know its age. So this
// file refuses the write while there is no agreed time, and proposes the deletes (rules O11 to O14 of
// docs/internals/protocol).

// ErrKeyNeedsTime means that a request with an idempotency key could not be dated.
var ErrKeyNeedsTime = wire.RefuseForNow(wire.CodeUnavailable, "an idempotency key needs the time, but the clocks of a "+
	"majority of the voters do not agree: correct them, see \"epaxos check\"")

// checkKeyedIsDated returns an error if a dated request has an idempotency key, and must not be proposed (rule O12).
func (n *Node) checkKeyedIsDated(r *epaxos.Request) error {
	if state.IsKeyed(r) && r.UnixMillis == 0 {
		return ErrKeyNeedsTime
	}
	return nil
}

// sweepIdempotencyKeys proposes to delete the next old records, if it is this replica's turn (rule O13).
func (n *Node) sweepIdempotencyKeys() error {
	if n.peers.LiveVotersBeforeSelf() > 0 || !n.clock.IsFresh(n.now) {
		n.sessions.PauseSweeps(n.now)
		return nil
	}
	earliest, latest, _ := n.clock.Bounds(n.now)
	sweep, err := n.sessions.NextSweep(n.now, earliest, latest)
	if sweep != nil && err == nil {
		n.proposeControl(&wire.Control{Kind: wire.ControlSweep, Sweep: sweep})
	}
	return err
}
