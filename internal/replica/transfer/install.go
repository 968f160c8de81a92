package transfer

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/epaxos/epaxos/epaxos"
	"github.com/epaxos/epaxos/internal/replica/epochs"
	"github.com/epaxos/epaxos/internal/wire"
	"github.com/epaxos/epaxos/storage"
)

// The end of a transfer. Much can have changed while it ran, so we check that this replica still needs the state, and
// that the members in it fit. The store then installs it at once, and only if the result has the checksum of the
// source. If it has not, we tell the source, and the next transfer copies the whole state from another one.

// Errors that wrap one of these explain why a received state cannot be used.
var (
	errNotInstallable = errors.New("the received state cannot be installed")
	errWrongCopy      = errors.New("the received state is not the one that its source has described")
)

// Received is a state that has been received completely and has passed the checks.
type Received struct {
	Members     wire.Members
	IsVoter     bool // whether this replica is a voter of Members
	Origin      wire.Origin
	Batch       storage.Batch // turns the state of the store into this one; it lacks the log group
	BeginsEpoch bool          // false if a learner has received changes within its epoch
	HasWrites   bool

	NewestRequestMillis uint64 // see epaxos.StateChunk
}

// Install ends a transfer that HasCompleteState. It checks the state and whether this replica still needs it, and calls
// save, which must write the batch to the store (rule M10). current are the members of this replica's epoch. If the
// state cannot be used, Install aborts the transfer and returns nil. After an error, the transfer remains complete.
func (r *Receiver) Install(now time.Duration, current *wire.Members, save func(*Received) error) (*Received, error) {
	if r.abortIfSourceIsGone(now) { // the last chunk may have come before the next tick
		return nil, nil
	}
	s, err := r.describeReceived(current)
	if err == nil {
		err = r.saveReceived(s, save)
	}
	switch {
	case errors.Is(err, storage.ErrChecksum), errors.Is(err, errWrongCopy):
		r.reportWrongCopy()
		r.needsFullState = true
		fallthrough
	case errors.Is(err, errNotInstallable), errors.Is(err, storage.ErrBatchTooLarge):
		r.abortTransfer(now, err.Error())
		return nil, nil
	case err != nil:
		return nil, err
	}
	r.finishTransfer(now)
	if s.BeginsEpoch {
		r.progressAt = now
	}
	return s, nil
}

// reportWrongCopy tells the source that its state may be damaged (rule S13). The other fields acknowledge the last
// chunk, so the request has no effect on a source that does not know the report.
func (r *Receiver) reportWrongCopy() {
	r.Replica.Send(r.source, epaxos.StateRequest{
		Epoch: r.stateEpoch(), SinceGroup: r.progress.SinceGroup, AtGroup: r.progress.Origin.Group,
		AfterKey: r.progress.LastKey, WrongCopy: true,
	})
}

// describeReceived describes the state of a complete transfer, if it can be installed.
func (r *Receiver) describeReceived(current *wire.Members) (*Received, error) {
	members, err := r.receivedMembers(current)
	if err != nil {
		return nil, err
	}
	if err := r.checkInstallable(&members, current.LineageID); err != nil {
		return nil, err
	}
	_, votes, _ := members.Find(r.Peers.Self)
	full := r.progress.SinceGroup == 0
	batch := storage.Batch{Writes: r.writes, Adopt: full, Merge: r.hasStaged && !full}
	batch.Checksum = &r.progress.Checksum // Save returns storage.ErrChecksum unless the result is the source's state
	return &Received{
		Members: members, IsVoter: votes, Origin: r.progress.Origin, Batch: batch,
		BeginsEpoch: full || members.Epoch != current.Epoch, HasWrites: r.progress.Bytes > 0,
		NewestRequestMillis: r.newestRequestMillis,
	}, nil
}

// receivedMembers returns the members of the received state.
func (r *Receiver) receivedMembers(current *wire.Members) (wire.Members, error) {
	key := epochs.StoredMembersKey()
	var encoded []byte
	if i := slices.IndexFunc(r.writes, func(w storage.Write) bool { return bytes.Equal(w.Key, key) }); i >= 0 {
		encoded = r.writes[i].Value
	}
	if r.hasStaged {
		err := r.Store.ScanStaged(key[:len(key)-1], func(staged, value []byte) error {
			if bytes.Equal(staged, key) {
				encoded = bytes.Clone(value)
			}
			if bytes.Compare(staged, key) >= 0 {
				return errStopIteration
			}
			return nil
		})
		if err != nil && !errors.Is(err, errStopIteration) {
			return wire.Members{}, fmt.Errorf("read the staged state: %w", err)
		}
	}
	if encoded == nil && r.progress.SinceGroup > 0 {
		return *current, nil
	}
	members, err := wire.DecodeMembers(encoded)
	if err == nil {
		err = members.Validate()
	}
	if err != nil {
		return members, fmt.Errorf("%w: its members: %w", errWrongCopy, err)
	}
	return members, nil
}

// checkInstallable returns an error if this replica does not need the received state, or if the replica isn't the
// member that the state describes.
func (r *Receiver) checkInstallable(members *wire.Members, lineage epaxos.LineageID) error {
	self, votes, found := members.Find(r.Peers.Self)
	learns := r.Replica.Role() == epochs.Learner && r.Replica.ProbationOver() && !votes
	switch {
	case members.LineageID != lineage: // it was staged before an earlier program forced a new lineage
		return fmt.Errorf("%w: it belongs to lineage %v, and this replica to lineage %v",
			errNotInstallable, members.LineageID, lineage)
	case members.Epoch != r.progress.Epoch:
		return fmt.Errorf("%w: it must belong to epoch %d, but belongs to epoch %d",
			errWrongCopy, r.progress.Epoch, members.Epoch)
	case members.Epoch < r.stateEpoch(), members.Epoch == r.stateEpoch() && !learns:
		return fmt.Errorf("%w: its epoch is %d, and this replica is in epoch %d",
			errNotInstallable, members.Epoch, r.stateEpoch())
	case !found && r.Replica.Role() == epochs.Joining:
		return fmt.Errorf("%w: replica %d is not a member of epoch %d", errNotInstallable, r.Peers.Self, members.Epoch)
	case found && self.Incarnation != r.incarnation:
		return fmt.Errorf("%w: epoch %d contains incarnation %x of replica %d, but this directory has %x", errNotInstallable,
			members.Epoch, self.Incarnation, r.Peers.Self, r.incarnation)
	case votes && !r.progress.EpochStart:
		return fmt.Errorf("%w: this replica votes in epoch %d, so it needs the state at the beginning of the epoch",
			errNotInstallable, members.Epoch)
	default:
		return r.checkIncludesOwnState()
	}
}

// checkIncludesOwnState returns an error if the received state may lack a command that this replica has (rule M20). The
// first chunk must have arrived.
func (r *Receiver) checkIncludesOwnState() error {
	own, next := r.origin, &r.progress.Origin
	switch {
	case r.progress.Epoch != r.stateEpoch(): // a later epoch includes all earlier ones
	case own == nil: // a learner whose state is no copy has executed the end of the previous epoch, and nothing since
	case own.Replica == next.Replica && own.Incarnation == next.Incarnation && own.Group <= next.Group:
	case next.Executed.Covers(own.Executed):
	default:
		return fmt.Errorf("%w: replica %d may lack writes that this learner has copied from replica %d",
			errNotInstallable, next.Replica, own.Replica)
	}
	return nil
}

// saveReceived calls save, unless the store already contains the state.
func (r *Receiver) saveReceived(s *Received, save func(*Received) error) error {
	isSameGroup := r.hasStateOf(r.source) && r.progress.SinceGroup == r.progress.Origin.Group
	// A source that was upgraded tells us the executed slots of a state that we already have, and we must save them.
	hasSameOrigin := isSameGroup && r.origin.Executed.IsKnown() == s.Origin.Executed.IsKnown()
	if hasSameOrigin && r.Store.Checksum() == r.progress.Checksum {
		return nil // the source has saved nothing since the last round of this learner
	}
	if err := save(s); err != nil {
		return err
	}
	if s.Batch.Merge {
		r.bases.writtenBytes += r.progress.Bytes
	}
	origin := s.Origin
	origin.OnProbation = false
	r.origin = &origin
	return nil
}

// finishTransfer resets the receiver after a successful transfer.
func (r *Receiver) finishTransfer(now time.Duration) {
	r.freshAsOf, r.nextTransferAt = r.startedAt, now
	// A learner pauses between rounds, unless a peer is already in a later epoch.
	if r.Replica.Role() == epochs.Learner && r.Peers.NewestEpoch() <= r.progress.Epoch {
		r.nextTransferAt += learnerRoundInterval
	}
	r.needsFullState = false
	r.failedSource = 0
	r.lastError = ""
	r.completedRounds++
	r.endTransfer(now)
}
