package replica

import (
	"cmp"
	"errors"

	"github.com/epaxos/epaxos/internal/wire"
)

// What a node may do depends on its mode. Each column of this table is one predicate below. If several rows apply, the
// node only does what all of them allow.
//
//	                                                                           serves reads that are
//	mode                  rule     votes  proposes  saves  maintains  executes  linearizable  session  stale  snapshot
//	voter                          yes    yes       yes    yes        yes       yes           yes      yes    yes
//	joining               M9       no     no        yes    yes        copies    no            no       no     no
//	learner or removed    M11 M12  no     no        yes    yes        copies    no            no       yes    yes
//	on probation          S8 M10   no     no        no     no         yes       no            (1)      yes    yes
//	ending its epoch      M3 M7    no     (2)       yes    no         no        (2)           yes      yes    yes
//	disk full             U10      no     no        tries  no         no        no            yes      yes    no
//	isolated              L16      yes    no        yes    yes        yes       no            (3)      yes    yes
//	catching up           L18      yes    no        yes    yes        yes       no            (3)      yes    (3)
//	in an ended epoch     M8       yes    no        yes    yes        yes       no            (1)      yes    yes
//
//	(1) Only if the token is of an earlier epoch, so that the state certainly covers it.
//	(2) The request waits, and continues in the next epoch (rules M6 and Q3).
//	(3) Only if the read need not wait.
//
// A learner serves no session read, because it cannot create a token for the result. The next read of the session could
// then return an older value.

var (
	// ErrProbation is returned until we can be sure that the replica is allowed to vote.
	ErrProbation = wire.RefuseForNow(wire.CodeUnavailable, "the replica waits for other voters to confirm its log")
	// ErrDiskFull is returned while the disk is almost full.
	ErrDiskFull = wire.RefuseForNow(wire.CodeUnavailable, "the disk of the replica is almost full")
	// ErrDataLost means that a peer has seen records of this replica that are no longer on its disk.
	ErrDataLost = errors.New("the disk has lost data that this replica had saved; replace the replica")
	// ErrNotVoter is returned if the replica is not a voter in this epoch, and thus cannot propose.
	ErrNotVoter = wire.RefuseForNow(wire.CodeUnavailable, "the replica does not vote in this epoch")
	// ErrBehind is returned if the epoch of this replica is over, but it has not caught up with the next one yet.
	ErrBehind = wire.RefuseForNow(wire.CodeUnavailable, "the replica has not yet executed the end of its epoch")
)

// isVoter reports whether the replica has a core and a graph in this epoch.
func (e *epoch) isVoter() bool { return e.core != nil }

// isEpochEnding reports whether the replica has executed the end of its epoch, but has not saved it yet.
func (e *epoch) isEpochEnding() bool { return e.nextMembers != nil }

func (n *Node) onProbation() bool { return !n.probationOver }

func (n *Node) isDiskFull() bool { return n.diskFullErr != nil }

// mayVote reports whether the core takes part in the protocol.
func (n *Node) mayVote() bool { return n.mayPromise() && !n.isDiskFull() }

// mayPromise is like mayVote, but ignores a full disk. It is for inputs that nobody repeats, such as suspicions: what
// the core promises because of them waits until there is space. On probation, it could reuse ballots that the disk has
// lost.
func (n *Node) mayPromise() bool { return n.isVoter() && !n.onProbation() && !n.isEpochEnding() }

// maySave reports whether the log may grow. On probation, it could otherwise reach the position that a peer remembers,
// and hide that it has lost its end. Only a received state is saved then, and the replay restores what is in memory.
func (n *Node) maySave() bool { return !n.onProbation() }

// mayDoMaintenance reports whether the node does work of its own, such as truncating its log.
func (n *Node) mayDoMaintenance() bool { return n.maySave() && !n.isEpochEnding() && !n.isDiskFull() }

// mayExecute reports whether a voter executes further commands.
func (n *Node) mayExecute() bool { return !n.isEpochEnding() && !n.isDiskFull() }

// checkMayPropose returns the reason why the node accepts no command and no watch, or nil.
func (n *Node) checkMayPropose() error {
	switch {
	case !n.isVoter():
		return ErrNotVoter
	case n.IsolatedOrCatchingUpErr() != nil && !n.isDiskFull(): // a full disk also isolates, and is the better reason
		return n.IsolatedOrCatchingUpErr()
	case n.onProbation():
		return ErrProbation
	case n.isDiskFull():
		return ErrDiskFull
	case n.peers.EpochSuperseded():
		return ErrBehind
	default:
		return nil
	}
}

// checkMayServeRead returns the reason why the node does not accept a read, or nil.
func (n *Node) checkMayServeRead(r *Request) error {
	switch {
	case n.role == Joining:
		return ErrNotVoter
	case r.Consistency == wire.Stale:
		return nil
	case r.Consistency == wire.SnapshotConsistency && n.isDiskFull():
		return ErrDiskFull
	case r.Consistency == wire.SnapshotConsistency:
		return nil
	case r.Consistency == wire.Linearizable, !n.isVoter():
		return n.checkMayPropose()
	case n.fromEarlierEpoch(r.Token):
		return nil
	case n.onProbation():
		return cmp.Or(n.IsolatedOrCatchingUpErr(), ErrProbation)
	case n.peers.EpochSuperseded(), r.Token.Epoch > n.members.Epoch, len(r.Token.Deps) != n.membership.N():
		return ErrBehind
	default:
		return nil
	}
}

// IsolatedOrCatchingUpErr returns ErrIsolated or ErrCatchingUp if requests must not wait at this replica, and otherwise
// nil.
func (n *Node) IsolatedOrCatchingUpErr() error {
	switch {
	case n.Isolated():
		return ErrIsolated
	case n.CatchingUp():
		return ErrCatchingUp
	default:
		return nil
	}
}
