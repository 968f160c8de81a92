package replica

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/execution/state"
	"github.com/epaxos/epaxos/internal/wire"
)

// Most reads need no command and no write to a disk. They wait until this replica has executed enough, and then read
// its state. What is enough depends on the consistency: for a stale read, nothing; for a session read, what its client
// has seen before; for a linearizable one, what a majority knows (read_point.go).
//
// A read of a few keys runs within the turn. Larger ones get a pinned state, and run in another goroutine (section Q of
// docs/internals/protocol).

// ErrTooManyReads means that too many reads are waiting.
var ErrTooManyReads = wire.RefuseForNow(wire.CodeOverloaded, "too many reads are under way; try again later")

// Read submits a read. Execute returns its answer, perhaps many turns later. If this replica is no longer able to serve
// the read, the answer is Aborted, and the client can send the read to another replica. The caller must limit the
// number of reads without an answer.
func (n *Node) Read(now time.Duration, r Request) error {
	n.advanceClock(now)
	if r.Consistency != wire.SnapshotConsistency && !r.Footprint.ReadsOnly() {
		return errors.New("a read must not write, and can only read keys of the state machine")
	}
	if r.Consistency == wire.SessionConsistency && n.fromOtherLineage(&r.Token) {
		return fmt.Errorf("the token of the read: %w", ErrOtherLineage)
	}
	if err := n.checkMayServeRead(&r); err != nil {
		return err
	}
	if err := n.checkFormatLevel(&r.Description); err != nil {
		return err
	}
	pending := pendingRead{Request: r, expiry: expiryWait{arrivedAt: n.now}}
	switch r.Consistency {
	case wire.SnapshotConsistency:
		if err := n.setSnapshotReadPoint(n.now, &pending); err != nil {
			return err
		}
	case wire.Linearizable:
		if waits, err := n.requestReadPointOrPropose(&pending); !waits {
			return err
		}
	case wire.Stale:
		n.probeStaleness()
		pending.hasReadPoint = true
	default:
		pending.hasReadPoint = true // the token of a session read says what must be executed first
	}
	n.reads.waiting = append(n.reads.waiting, pending)
	return nil
}

// CancelRead removes a read, so that its result is not returned. It returns false if that is not possible, because the
// read has become a command that is in flight.
func (n *Node) CancelRead(id epaxos.ProposalID) bool {
	if _, proposed := n.reads.proposedAsCommands[id]; !proposed {
		n.reads.cancelled[id] = struct{}{}
		return true
	}
	return n.Cancel(id)
}

// serveReads executes the reads that don't have to wait any more, within the budget of a turn.
func (n *Node) serveReads(answers []Answer) ([]Answer, error) {
	if n.isVoter() && len(n.reads.cancelled) > 0 {
		n.epaxos.CancelReads(n.reads.cancelled)
	}
	n.reads.dropCancelled()
	n.reads.markInvalidated()
	waiting, budget := n.reads.waiting[:0], n.newSharedBudget()
	firstUnchecked := -1 // the index in waiting of the first read for which there was no budget
	for _, r := range n.reads.waiting {
		if !budget.Allows(r.User) {
			if firstUnchecked < 0 {
				firstUnchecked = len(waiting)
			}
			n.workLeft, waiting = true, append(waiting, r)
			continue
		}
		budget.StartStopwatch()
		before, resultBytes := n.state.Work(), 0
		switch answer, next := n.advanceRead(&r); next {
		case readWaits:
			waiting = append(waiting, r)
		case readAborted:
			answers = append(answers, answer)
		case readReady:
			if err := n.executeRead(&r.Request, inlineReadBytesMax, &answer); err != nil {
				return answers, err
			}
			answers, resultBytes = append(answers, answer), len(answer.Result)
		case readNeedsNoAnswer:
		}
		work := float64(n.state.Work()-before) / float64(n.config.TurnWork)
		budget.Spend(r.User, max(work, float64(resultBytes)/turnReadBytesMax))
	}
	clear(n.reads.waiting[len(waiting):])
	if firstUnchecked > 0 { // begin there next turn, or the reads before it could use up each turn
		rotate(waiting, firstUnchecked)
	}
	n.reads.waiting = waiting
	return answers, n.fatalErr
}

// rotate moves the first n elements of s to its end.
func rotate[T any](s []T, n int) {
	slices.Reverse(s[:n])
	slices.Reverse(s[n:])
	slices.Reverse(s)
}

// readProgress is what happens to a waiting read next.
type readProgress uint8

const (
	readWaits         readProgress = iota
	readReady                      // it can be executed now, which completes its answer
	readAborted                    // it cannot be served here, and its answer says so
	readNeedsNoAnswer              // it needs no answer here, because it has become a command or was a probe
)

// advanceRead finds out whether a read must still wait. It starts another attempt if one has failed.
func (n *Node) advanceRead(r *pendingRead) (Answer, readProgress) {
	answer, ready := n.prepareRead(r)
	mayBeRefused := !r.isStalenessProbe && r.Consistency != wire.SnapshotConsistency
	switch {
	case !ready && mayBeRefused && n.IsolatedOrCatchingUpErr() != nil:
		n.CancelRead(r.Proposal) // the next turn ends its query
		return Answer{Proposal: r.Proposal, Aborted: true, Cause: n.IsolatedOrCatchingUpErr()}, readAborted
	case n.hasReadAttemptFailed(r, ready):
		if waits, err := n.requestReadPointOrPropose(r); waits {
			n.workLeft = n.workLeft || n.Saving() // the next turn sends its query
			return Answer{}, readWaits
		} else if err != nil {
			return Answer{Proposal: r.Proposal, Aborted: true, Cause: err}, readAborted
		}
		return Answer{}, readNeedsNoAnswer
	case !ready:
		return Answer{}, readWaits
	case r.isStalenessProbe:
		n.reads.probingStaleness, n.reads.freshAsOf = false, max(r.startedAt, 1)
		return Answer{}, readNeedsNoAnswer
	case r.Consistency == wire.Stale:
		answer.AsOf = n.reads.freshAsOf
	}
	return answer, readReady
}

// prepareRead reports whether a read can be served now. For a snapshot, the answer is already complete.
func (n *Node) prepareRead(r *pendingRead) (answer Answer, ready bool) {
	if r.StaleBackup != 0 {
		return n.prepareStaleBackupRead(r)
	}
	if r.Consistency == wire.SnapshotConsistency {
		return n.prepareSnapshotRead(r)
	}
	needsNoCommands := r.Consistency == wire.Stale || n.fromEarlierEpoch(r.Token)
	ready = r.hasReadPoint && (needsNoCommands || n.graph.ConflictsExecuted(r.Footprint, r.Token.Deps))
	return Answer{Proposal: r.Proposal, Local: r.hasLocalReadPoint}, ready && !n.readAwaitsExpiry(r)
}

// readAwaitsExpiry reports whether a read must wait for overdue keys to be deleted (rule E8). A read that is denied
// shows no keys, and must cause no command (rule U2).
func (n *Node) readAwaitsExpiry(r *pendingRead) bool {
	showsCurrentKeys := r.Consistency != wire.Stale && !r.isStalenessProbe && !r.CheckAdminOnly
	return showsCurrentKeys && !n.hasForbiddenKeys(r) && n.awaitsExpiry(r.Footprint, &r.expiry)
}

// executeRead executes a read of a few single keys. Other reads may take longer. For these, the applied state is added
// to the answer, so that another goroutine can execute them. The same applies to a read that needs more than
// budgetBytes, and for a call, whose function may hang. For a snapshot, the answer already contains the state.
func (n *Node) executeRead(r *Request, budgetBytes int, answer *Answer) (err error) {
	wide := func(a epaxos.Access) bool { return a.Range }
	denied, err := n.deniesRead(r)
	switch {
	case err != nil:
	case denied:
		if answer.Snapshot != nil {
			answer.Snapshot.Close()
		}
		answer.Snapshot = nil
		answer.SnapshotErr = nil
		answer.Status = state.Forbidden
	case answer.Snapshot != nil && len(r.Footprint) == 0: // a part of a backup
		n.snapshots.RenewWriteLimit(r.Snapshot)
	case r.Consistency == wire.SnapshotConsistency || r.CheckAdminOnly:
	case n.config.IsAwaited != nil && !n.config.IsAwaited(answer.Proposal):
		answer.Aborted = true
	case r.Command == "" && len(r.Footprint) <= inlineReadKeysMax && !slices.ContainsFunc(r.Footprint, wide):
		answer.Result, err = n.state.RunWithin(n.config.Machine, r.Footprint, r.Payload, budgetBytes)
		if failure, failed := errors.AsType[*state.Failure](err); failed {
			answer.Status = state.Failed
			answer.Failure = failure
			err = nil
		}
		if !errors.Is(err, state.OverBudget) {
			break
		}
		fallthrough
	default:
		answer.Unsaved = n.state.UnsavedOf(r.Footprint)
		answer.Snapshot, err = n.config.Store.At(n.savedGroup())
	}
	if err != nil {
		n.fatalErr = fmt.Errorf("read: %w", err)
	}
	return n.fatalErr
}
